/**
 * Nodes, and an SDK and its coordinator, work together only if theirs are equal. Raise it in every release that changes
 * a message or a route that the SDKs call. `npm version` copies it into the Python package.
 */
export const PROTOCOL_VERSION = 2

/** Names the side that has to upgrade. */
export function versionMismatch(other: string, theirs: number, own = PROTOCOL_VERSION): string {
  const outdated = theirs < own ? other : 'this machine'
  return `${other} speaks protocol version ${theirs}, this machine ${own}: upgrade Nightshift on ${outdated}`
}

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
