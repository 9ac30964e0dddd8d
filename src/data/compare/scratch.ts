import { appendFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { MIB } from '../../model/units.ts'
import { type Both, both, Mismatch } from './pair.ts'
import { Region } from './region.ts'

type Stream = AsyncGenerator<Uint8Array> | Generator<Uint8Array>

/** Equal content is never this much longer. A decompression bomb therefore costs little more than the honest file. */
const maxLength = (other: number): number => 4 * other + MIB

/** Writes two streams to temporary files in lockstep, and removes these after `use`. */
export async function withUnpacked(
  streams: Both<Stream>,
  use: (regions: Both<Region>) => Promise<void>
): Promise<void> {
  const dir = mkdtempSync(join(tmpdir(), 'compare-'))
  let count = 0
  const [a, b] = both(streams, stream => ({ stream, path: join(dir, String(count++)), size: 0, isDone: false }))
  try {
    for (const { path } of [a, b]) writeFileSync(path, '')
    while (!a.isDone || !b.isDone) {
      const [behind, other] = b.isDone || (!a.isDone && a.size <= b.size) ? [a, b] : [b, a]
      const next = await behind.stream.next()
      if (next.done === true) behind.isDone = true
      else {
        appendFileSync(behind.path, next.value)
        behind.size += next.value.length
      }
      if (other.isDone && behind.size > maxLength(other.size))
        throw new Mismatch('unpacked size', ...both([a, b], it => `${it.isDone ? '' : 'over '}${it.size} bytes`))
    }
    await withFiles([a.path, b.path], use)
  } finally {
    for (const stream of streams) await stream.return(undefined)
    rmSync(dir, { recursive: true, force: true })
  }
}

export async function withFiles([a, b]: Both<string>, use: (regions: Both<Region>) => Promise<void>): Promise<void> {
  await Region.withFile(a, async first => await Region.withFile(b, async second => await use([first, second])))
}

/** For tools that need whole files: members of an archive are copied out first. */
export async function withPaths(regions: Both<Region>, use: (paths: Both<string>) => Promise<void>): Promise<void> {
  const [a, b] = regions
  if (a.path !== undefined && b.path !== undefined) await use([a.path, b.path])
  else await withUnpacked([a.blocks(), b.blocks()], async copies => await withPaths(copies, use))
}
