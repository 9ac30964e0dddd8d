import type { JobOutputFile } from './block.ts'
import type { ResultFileRef } from './files.ts'

/** The first and the last of consecutive chunks. */
export type ChunkRange = readonly [first: number, last: number]

/** What a job has finished so far. */
export interface PartialResult<File = ResultFileRef & JobOutputFile> {
  readonly files: readonly File[]
  /** if false, the files of each chunk are in a directory named by its number */
  readonly isAssembled: boolean
  readonly chunks: { readonly total: number; readonly done: number }
  readonly missing: readonly ChunkRange[]
  readonly warnings: readonly string[]
}

/** @param first the number of the first chunk */
export function coverageOf(
  done: ReadonlySet<number>,
  total: number,
  first = 0
): Pick<PartialResult, 'chunks' | 'missing'> {
  function* missing(): Generator<number> {
    for (let index = first; index < first + total; index++) if (!done.has(index)) yield index
  }
  return { chunks: { total, done: done.size }, missing: chunkRangesOf(missing()) }
}

export function chunkRangesOf(ascending: Iterable<number>): readonly ChunkRange[] {
  const ranges: [number, number][] = []
  for (const index of ascending) {
    const last = ranges.at(-1)
    if (last?.[1] === index - 1) last[1] = index
    else ranges.push([index, index])
  }
  return ranges
}

const MAX_SHOWN_RANGES = 50

/** "3, 8-19" */
export function rangesText(ranges: readonly ChunkRange[]): string {
  const shown = ranges.slice(0, MAX_SHOWN_RANGES).map(([first, last]) => (first === last ? first : `${first}-${last}`))
  return shown.join(', ') + (ranges.length > shown.length ? ` and ${ranges.length - shown.length} more ranges` : '')
}
