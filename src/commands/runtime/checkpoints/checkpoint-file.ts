import { createHash } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { mkdir, open, rename, writeFile } from 'node:fs/promises'
import { packCheckpoint, unpackCheckpoint } from '../../../runtime/checkpoints/archive.ts'
import type { PackOptions } from '../../../runtime/checkpoints/records.ts'
import { removeFile } from '../../../fs/remove-tree.ts'

// A command's checkpoint is one file that can be checked by itself: the archive, then a trailer with the archive's hash
// and the running time that it stands for.

const HASH_CHARS = 64
const TIME_CHARS = 16
const TRAILER_BYTES = HASH_CHARS + TIME_CHARS

export interface CheckpointFile {
  readonly path: string
  readonly archiveBytes: number
  readonly sha256: string
  readonly ranMs: number
}

/** Replaces the file at `path` atomically and durably. */
export async function writeCheckpointFile(
  path: string,
  root: string,
  options: PackOptions & { readonly ranMs: number }
): Promise<void> {
  async function* withTrailer(): AsyncGenerator<Uint8Array> {
    const hash = createHash('sha256')
    for await (const bytes of packCheckpoint(root, options)) {
      hash.update(bytes)
      yield bytes
    }
    yield Buffer.from(hash.digest('hex') + String(Math.round(options.ranMs)).padStart(TIME_CHARS))
  }
  const partial = `${path}.${process.pid}`
  try {
    const file = await open(partial, 'w', 0o600)
    try {
      await writeFile(file, withTrailer())
      await file.sync()
    } finally {
      await file.close()
    }
    await rename(partial, path)
  } finally {
    await removeFile(partial)
  }
}

/** Undefined if there is no such file. A damaged one fails only in `extractCheckpointFile`. */
export async function findCheckpointFile(path: string): Promise<CheckpointFile | undefined> {
  const file = await open(path).catch(() => undefined)
  if (file === undefined) return undefined
  try {
    const archiveBytes = Math.max(1, (await file.stat()).size - TRAILER_BYTES)
    const { buffer } = await file.read(Buffer.alloc(TRAILER_BYTES), 0, TRAILER_BYTES, archiveBytes)
    const trailer = buffer.toString('latin1')
    const ranMs = Number(/^ *(\d+)$/.exec(trailer.slice(HASH_CHARS))?.[1] ?? 0)
    return { path, archiveBytes, sha256: trailer.slice(0, HASH_CHARS), ranMs }
  } finally {
    await file.close()
  }
}

/** @throws NS_E_BLOB_CORRUPT if it is torn, altered or of another command */
export async function extractCheckpointFile(file: CheckpointFile, root: string, identity: string): Promise<void> {
  await mkdir(root)
  const archive = createReadStream(file.path, { end: file.archiveBytes - 1 })
  await unpackCheckpoint(archive, root, { identity, sha256: file.sha256 })
}
