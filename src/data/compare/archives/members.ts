import { Readable } from 'node:stream'
import type { Gunzip, Inflate, InflateRaw } from 'node:zlib'
import { type Both, both, requireSame } from '../pair.ts'
import { expect, Malformed, type Region } from '../region.ts'

export const MAX_MEMBERS = 100_000

export interface Member {
  readonly name: string
  /** what must be equal besides the content, such as type and mode */
  readonly attributes: string
}

/** Pairs the members of two archives by name, since the order of a directory listing varies between machines. */
export function pairMembers<T extends Member>(lists: Both<readonly T[]>): readonly Both<T>[] {
  const byName = (a: T, b: T): number => (a.name === b.name ? 0 : a.name < b.name ? -1 : 1)
  const sorted = both(lists, list => list.toSorted(byName))
  const described = both(sorted, list => list.map(({ name, attributes }) => `${name} (${attributes})`))
  requireSame('members', described)
  return sorted[0].map((member, i) => [member, sorted[1][i] as T])
}

/** Decompresses regions, which together must hold nothing but the compressed stream. */
export async function* inflate(
  regions: readonly Region[],
  decoder: Gunzip | Inflate | InflateRaw
): AsyncGenerator<Uint8Array> {
  const size = regions.reduce((sum, region) => sum + region.size, 0)
  function* blocks(): Generator<Buffer> {
    for (const region of regions) yield* region.blocks()
  }
  const source = Readable.from(blocks(), { objectMode: false })
  source.on('error', error => decoder.destroy(error))
  try {
    yield* source.pipe(decoder) as AsyncIterable<Uint8Array>
  } catch (error) {
    const { code = '', message } = error as NodeJS.ErrnoException
    throw code.startsWith('Z_') ? new Malformed(message) : error
  } finally {
    source.destroy()
  }
  expect(decoder.bytesWritten === size, 'bytes follow the compressed data')
}
