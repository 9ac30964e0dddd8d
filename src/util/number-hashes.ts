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

/** Whether this Node has that hole. It is tried, as Linux distributions mend old versions and keep their numbers. */
export function numberHashesAreKnown(): boolean {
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
