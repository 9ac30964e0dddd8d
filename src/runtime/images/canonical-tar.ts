import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { createReadStream, createWriteStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import { Transform, type Writable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { type Pack, pack } from 'tar-stream'
import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { TimeSlicer } from '../../util/time-slicing.ts'
import type { ImageTree } from './image-tree.ts'
import type { ChargeImageEntry } from './memory-budget.ts'
import { contentFile } from './unpack-layer.ts'

/** tar-stream writes seconds as a signed 32-bit integer. */
const MAX_MTIME_MS = (2 ** 31 - 1) * 1000

export interface CanonicalTar {
  readonly path: string
  readonly size: number
  readonly diffId: string
  readonly entries: number
}

/**
 * Writes a tree as a layer that every engine extracts alike: each path appears once, after its parent directory and
 * never behind a symlink. Root owns everything, and there are no whiteouts, devices or extended attributes.
 * @throws NS_E_IMAGE past the limits on paths
 */
export async function writeCanonicalTar(
  tree: ImageTree,
  path: string,
  keep: ChargeImageEntry,
  signal: AbortSignal
): Promise<CanonicalTar> {
  const file = createWriteStream(path, { mode: 0o600, highWaterMark: 1024 ** 2, signal })
  const hash = createHash('sha256')
  const tar = pack()
  const hashing = new Transform({
    transform: (bytes: Uint8Array, _, next) => {
      hash.update(bytes)
      next(null, bytes)
    }
  })
  const written = pipeline(tar, hashing, file)
  try {
    const [entries] = await Promise.all([addEntries(tree, tar, file, keep), written])
    return { path, entries, size: file.bytesWritten, diffId: `sha256:${hash.digest('hex')}` }
  } finally {
    tar.destroy()
  }
}

async function addEntries(tree: ImageTree, tar: Pack, output: Writable, keep: ChargeImageEntry): Promise<number> {
  const add = async (header: Parameters<Pack['entry']>[0]): Promise<void> =>
    await new Promise((resolve, reject) => {
      tar.entry({ mtime: new Date(0), ...header }, error => (error ? reject(error) : resolve())).on('error', reject)
    })
  const breaks = new TimeSlicer()
  const firstNames = new Map<object, string>()
  let [entries, squaredDepths] = [0, 0]
  for (const [name, node] of tree.entries()) {
    entries++
    squaredDepths += name.split('/').length ** 2
    if (squaredDepths > LIMITS.engineSquaredDepths) throw overLimit('too many deeply nested files')
    if (Buffer.byteLength(name) > LIMITS.enginePathBytes)
      throw overLimit(`a path longer than ${LIMITS.enginePathBytes} bytes`)
    const firstName = firstNames.get(node)
    if (node.kind === 'folder') await add({ name: `${name}/`, type: 'directory', mode: node.mode | 0o700 })
    else if (node.kind === 'link') {
      if (node.to.split('/').length > LIMITS.engineSymlinkComponents)
        throw overLimit(`a symlink target with more than ${LIMITS.engineSymlinkComponents} components`)
      await add({ name, type: 'symlink', linkname: node.to })
    } else {
      const file = contentFile(node.dir, node.content)
      const { size, mode, mtimeMs } = await stat(file)
      // engines apply a hard link's mode and mtime to the shared inode
      const header = { name, mode, mtime: new Date(Math.max(0, Math.min(mtimeMs, MAX_MTIME_MS))) }
      if (firstName !== undefined) await add({ ...header, type: 'link', linkname: firstName })
      else {
        keep(name.length)
        firstNames.set(node, name)
        const entry = tar.entry({ ...header, size })
        await pipeline(createReadStream(file), entry)
      }
    }
    // tar-stream applies backpressure to file content only
    if (output.writableNeedDrain) await once(output, 'drain')
    await breaks.yieldIfDue()
  }
  tar.finalize()
  return entries
}

function overLimit(what: string): NightshiftError {
  return new NightshiftError('NS_E_IMAGE', `the image has ${what}`, { remedy: 'rebuild the image with shorter paths' })
}
