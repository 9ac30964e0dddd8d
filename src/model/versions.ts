/** The release in the agent string of a peer's Hello; undefined for anything else. */
export function versionOfAgent(agent: string): string | undefined {
  return /^nightshift\/(\d{1,9}\.\d{1,9}\.\d{1,9}[\w.+-]{0,40})$/.exec(agent)?.[1]
}

export function isNewer(one: string, other: string): boolean {
  const [a = [], b = []] = [one, other].map(version => version.split(/[.-]/).slice(0, 3).map(Number))
  for (const [i, part] of a.entries()) if (part !== b[i]) return part > (b[i] ?? 0)
  return false
}

export function versionText({
  version = '',
  outdated
}: {
  readonly version?: string
  readonly outdated?: boolean
}): string {
  return outdated === true ? `${version} (outdated)` : version
}
