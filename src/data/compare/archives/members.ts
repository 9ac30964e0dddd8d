import { Readable } from 'node:stream'
import type { Gunzip, InflateRaw } from 'node:zlib'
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
  requireSame(
    'members',
    both(sorted, list => list.map(({ name, attributes }) => `${name} (${attributes})`))
  )
  return sorted[0].map((member, i) => [member, sorted[1][i] as T])
}

/** Decompresses a region, which must hold nothing but the compressed stream. */
export async function* inflateMember(region: Region, decoder: Gunzip | InflateRaw): AsyncGenerator<Uint8Array> {
  const source = Readable.from(region.blocks(), { objectMode: false })
  source.on('error', error => decoder.destroy(error))
  try {
    yield* source.pipe(decoder) as AsyncIterable<Uint8Array>
  } catch (error) {
    const { code = '', message } = error as NodeJS.ErrnoException
    throw code.startsWith('Z_') ? new Malformed(message) : error
  } finally {
    source.destroy()
  }
  expect(decoder.bytesWritten === region.size, 'bytes follow the compressed data')
}
