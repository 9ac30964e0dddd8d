// Before March 2026 V8 took a text of digits for its own hash (CVE-2026-21717). Others can then choose texts that all
// want one place in a table: two megabytes of JSON keep a process busy for minutes, and so does a list of file names.

export const NUMBER_HASHES = {
  hole: `Node ${process.versions.node} lets any stranger stop a node for minutes with one message (CVE-2026-21717)`,
  remedy: 'install the latest Node of its series: 20.20.2, 22.22.2 and 24.14.1 are the first without that hole'
} as const

const TEXTS = 2000
/** More than a set of so many has places. */
const STEP = 4096
/** It is about a hundred times with the hole. */
const SLOWER = 10
/** A busy machine can hold up any single one. */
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
export function numberHashesAreKnown(): boolean {
  if (isFixedVersion(process.versions.node)) return false
  const leastMs = (step: number): number => Math.min(...Array.from({ length: TRIES }, () => msForSet(step)))
  return leastMs(STEP) > SLOWER * leastMs(1)
}

function msForSet(step: number): number {
  const texts = Array.from({ length: TEXTS }, (_, i) => String(i * step))
  const set = new Set<string>()
  const start = performance.now()
  for (const text of texts) set.add(text)
  return performance.now() - start
}
