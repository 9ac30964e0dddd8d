import { lstat, opendir, readlink } from 'node:fs/promises'
import { join, posix } from 'node:path'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import type Docker from 'dockerode'
import type { Header } from 'tar-stream'
import { BoundedMap } from '../../util/bounded-map.ts'
import { tarReader } from '../../fs/tar-reader.ts'
import { SharedLoad } from '../../util/shared-load.ts'
import { APP_DIR } from '../task-layout.ts'
import { type ImageEntry, MAX_APP_MOUNTS } from './app-overlay.ts'
import { statusOf } from './engine.ts'

// Lists what an image has under /app.

const FILE: ImageEntry = { kind: 'file' }

/** Lists /app in an unpacked image. Reads directories on demand and never follows symlinks. */
export async function unpackedAppDir(root: string): Promise<ImageEntry> {
  return await entryAt(join(root, APP_DIR))
}

async function entryAt(path: string): Promise<ImageEntry> {
  const stats = await lstat(path)
  if (stats.isSymbolicLink()) return { kind: 'symlink', to: await readlink(path) }
  if (!stats.isDirectory()) return FILE
  const entries = async (): Promise<ReadonlyMap<string, ImageEntry> | undefined> => {
    const found = new Map<string, ImageEntry>()
    for await (const { name } of await opendir(path)) {
      if (found.size === MAX_APP_MOUNTS) return undefined
      found.set(name, await entryAt(join(path, name)))
    }
    return found
  }
  return { kind: 'directory', mode: stats.mode, entries }
}

const MAX_LISTINGS = 16
/** Memory for one listing. Beyond it, subdirectories count as too large to merge. */
const MAX_LISTING_BYTES = 16 * 1024 * 1024
const ENTRY_OVERHEAD_BYTES = 100

type Listing = ImageEntry | undefined

/** Listings by image id. Engines list a directory only by streaming all of its content, so that is done once. */
export class EngineAppDirs {
  readonly #loads = new BoundedMap<string, SharedLoad<Listing>>(MAX_LISTINGS)

  async get(id: string, read: (signal: AbortSignal) => Promise<Listing>, signal: AbortSignal): Promise<Listing> {
    const known = this.#loads.get(id)
    const load = known?.abandoned === false ? known : new SharedLoad(read)
    this.#loads.set(id, load)
    try {
      return await load.wait(signal)
    } catch (error) {
      if (!signal.aborted) this.#loads.delete(id)
      // the probe container must be removed before the last task finishes
      if (load.abandoned) await load.ended
      throw error
    }
  }
}

/** @param container has nothing mounted at /app, and need not run */
export async function containerAppDir(container: Docker.Container, signal: AbortSignal): Promise<Listing> {
  const listing = new TarListing()
  const reader = tarReader().on('entry', (header, content, next) => {
    listing.add(header)
    // the pipeline reports errors
    content.on('error', () => undefined)
    content.on('end', next).resume()
  })
  let archive: Readable | undefined
  try {
    archive = (await container.getArchive({ path: APP_DIR })) as Readable
    // In Node 26, an aborted pipeline from an HTTP response straight into tar-stream never settles.
    await pipeline(Readable.from(archive), reader, { signal })
  } catch (error) {
    if (statusOf(error) !== 404) throw error
  } finally {
    archive?.destroy()
  }
  return listing.at(APP_DIR)
}

/** The tree of a tar in which each directory precedes its content. */
class TarListing {
  /** entries by the path of their directory; without directories that are too large */
  readonly #directories = new Map([['/', new Map<string, ImageEntry>()]])
  #bytes = 0

  at(name: string): Listing {
    const { parent, base } = split(name)
    return this.#directories.get(parent)?.get(base)
  }

  add(header: Header): void {
    const { path, parent, base } = split(header.name)
    const siblings = this.#directories.get(parent)
    if (siblings === undefined) return
    this.#bytes += ENTRY_OVERHEAD_BYTES + path.length + (header.linkname?.length ?? 0)
    if (siblings.size === MAX_APP_MOUNTS || (this.#bytes > MAX_LISTING_BYTES && parent !== APP_DIR))
      this.#directories.delete(parent)
    else siblings.set(base, this.#entryOf(path, header))
  }

  #entryOf(path: string, { type, mode = 0, linkname }: Header): ImageEntry {
    const symlink = { kind: 'symlink', to: linkname ?? '' } as const
    if (type === 'symlink') return symlink
    // a hard link can name a symlink, so an unknown target counts as one
    if (type === 'link') return this.at(symlink.to) ?? symlink
    if (type !== 'directory') return FILE
    this.#directories.set(path, new Map())
    return { kind: 'directory', mode, entries: () => Promise.resolve(this.#directories.get(path)) }
  }
}

function split(name: string): { path: string; parent: string; base: string } {
  const path = posix.resolve('/', name)
  return { path, parent: posix.dirname(path), base: posix.basename(path) }
}
