// Before March 2026, V8 hashed integer-like strings to their value (CVE-2026-21717). That allows hash flooding: 2 MB
// of JSON or a list of file names can stall a process for minutes.

export const HASH_FLOODING = {
  hole: `Node ${process.versions.node} lets any peer stall a node for minutes with one message (CVE-2026-21717)`,
  remedy: 'install the latest Node of its series: 20.20.2, 22.22.2 and 24.14.1 are the first with the fix'
} as const

const TEXTS = 2000
/** Larger than the set's bucket count, so that multiples collide. */
const STEP = 4096
/** A vulnerable version is about 100 times slower. */
const SLOWDOWN_THRESHOLD = 10
/** Take the best of several runs, in case the machine is busy. */
const TRIES = 5

/** The first fixed release of each series. */
const FIXED: Readonly<Record<number, string>> = { 20: '20.20.2', 22: '22.22.2', 24: '24.14.1' }
const FIRST_UNAFFECTED_MAJOR = 26

function isFixedVersion(version: string): boolean {
  const major = Number.parseInt(version)
  const ordinal = (text: string): number =>
    text.split('.', 3).reduce((sum, part) => sum * 1000 + Number.parseInt(part), 0)
  const fixed = FIXED[major]
  return fixed === undefined ? major >= FIRST_UNAFFECTED_MAJOR : ordinal(version) >= ordinal(fixed)
}

/** Whether this Node is vulnerable. Older versions are measured, because distributions backport the fix. */
export function isVulnerableToHashFlooding(): boolean {
  if (isFixedVersion(process.versions.node)) return false
  const minMs = (step: number): number => Math.min(...Array.from({ length: TRIES }, () => msForSet(step)))
  return minMs(STEP) > SLOWDOWN_THRESHOLD * minMs(1)
}

function msForSet(step: number): number {
  const texts = Array.from({ length: TEXTS }, (_, i) => String(i * step))
  const set = new Set<string>()
  const start = performance.now()
  for (const text of texts) set.add(text)
  return performance.now() - start
}
