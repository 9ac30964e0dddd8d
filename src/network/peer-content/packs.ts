import { appendFileSync, readFileSync, writeFileSync } from 'node:fs'
import { NightshiftError } from '../../model/errors.ts'
import { totalSize } from '../../model/files.ts'
import { LIMITS } from '../../model/limits.ts'
import type { BlobRef, FileContent } from '../../model/services.ts'
import { MIB } from '../../model/units.ts'
import type { PackEntry } from '../../protocol/tracker.ts'
import { yieldIfBusy } from '../../util/yield.ts'
import { hashStream } from '../../util/stream-hash.ts'

/** Creating a file takes about as long as transferring this much. */
export const FILE_COST_BYTES = 8 * 1024
const MEAN_PACK_BYTES = 2 * MIB
/** A pack of several files is served from memory. */
const MAX_PACK_BYTES = 8 * MIB

/**
 * Groups files for transfer between workers; those in no pack are not worth it. A large file is a pack of its own.
 * Boundaries between small ones depend on their keys, as in content-defined chunking, so workers whose lists differ in
 * a few files still agree on most packs.
 */
export function groupIntoPacks<T extends PackEntry>(files: readonly T[]): T[][] {
  const packs = files.filter(({ size }) => size >= LIMITS.peerContentBytes).map(file => [file])
  const small = files.filter(({ size }) => size > 0 && size < LIMITS.peerContentBytes)
  if (totalSize(small) < LIMITS.peerContentBytes) return packs
  let bytes = 0
  for (const file of small) {
    if (bytes === 0) packs.push([])
    packs.at(-1)?.push(file)
    const cost = file.size + FILE_COST_BYTES
    const isBoundary = parseInt(file.key.slice(0, 8), 16) / 2 ** 32 < cost / MEAN_PACK_BYTES
    bytes = isBoundary || bytes + cost >= MAX_PACK_BYTES ? 0 : bytes + cost
  }
  return packs
}

export async function readPack(paths: readonly string[]): Promise<FileContent> {
  if (paths.length === 1 && paths[0] !== undefined) return { hostPath: paths[0] }
  const parts: Buffer[] = []
  for (const path of paths) {
    parts.push(readFileSync(path))
    await yieldIfBusy()
  }
  return Buffer.concat(parts)
}

/**
 * Splits a pack into its files, replacing their content. They must not be used unless this resolves.
 * @throws NS_E_BLOB_CORRUPT
 */
export async function writePack(
  data: AsyncIterable<Uint8Array> | Uint8Array,
  files: readonly { readonly path: string; readonly size: number }[],
  expected: string | undefined
): Promise<BlobRef> {
  let [index, offset] = [0, 0]
  const sha256 = await hashStream(async add => {
    for await (let bytes of data instanceof Uint8Array ? [data] : data) {
      await add(bytes)
      for (let file = files[index]; file !== undefined && bytes.length > 0; file = files[index]) {
        const part = bytes.subarray(0, file.size - offset)
        if (offset === 0) writeFileSync(file.path, part)
        else appendFileSync(file.path, part)
        bytes = bytes.subarray(part.length)
        offset = (offset + part.length) % file.size
        if (offset === 0) index++
        await yieldIfBusy()
      }
    }
  })
  if (sha256 !== expected)
    throw new NightshiftError('NS_E_BLOB_CORRUPT', `the files have SHA-256 ${sha256}, not the coordinator's`, {
      remedy: 'fetch them from another source'
    })
  return { sha256, size: totalSize(files) }
}
