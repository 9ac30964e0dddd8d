import { Readable } from 'node:stream'
import { type ErrorCode, NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { checkRelativePath, comparePaths } from '../../model/paths.ts'
import { Breaks } from '../../util/breaks.ts'
import { pathPattern } from '../../fs/path-pattern.ts'
import { nameOfPlace, type Place } from './locations.ts'
import type { RemoteFile, RemoteStore } from './store-types.ts'

export interface StoredObject {
  readonly key: string
  /** undefined where the service decompresses it on the way */
  readonly size: number | undefined
  /** what its service calls this content of it */
  readonly version: string | undefined
}

/** What the library of a storage service does here. It throws errors as the service gave them. */
export interface Bucket {
  readonly find: (key: string, signal: AbortSignal) => Promise<StoredObject | undefined>
  /** As the service gives them, page by page. */
  readonly list: (prefix: string, signal: AbortSignal) => AsyncIterable<readonly StoredObject[]>
  /** The content from byte `start` on, if it is still the same version. */
  readonly read: (object: StoredObject, start: number, signal: AbortSignal) => Promise<AsyncIterable<Uint8Array>>
  /** Writes an object, which appears when it is whole. When `data` fails, nothing is left of it. */
  readonly write: (key: string, data: Readable, size: number, signal: AbortSignal) => Promise<void>
  /** Why the service refused something, and what to do. Undefined for errors that may go away. */
  readonly refusalOf: (error: unknown) => BucketRefusal | undefined
}

export type BucketRefusal = readonly [why: string, remedy: string]

/** Most files of one input, and characters in their whole names and their versions. */
const MAX_FILES = LIMITS.inputFiles
const MAX_CHARS = 32 * 1024 * 1024
/** A list with more than this part of either is long. */
const LONG_SHARE = 0.05
/** Most pages of a list that bring no file of it: a service could send them without end. Full ones have 500 or more. */
const MAX_VAIN_PAGES = 1000

/** A place in a bucket: a file, a folder, or all that match a pattern. */
export function bucketStore(place: Exclude<Place, { readonly kind: 'http' }>, bucket: Bucket): RemoteStore {
  const name = nameOfPlace(place)
  const told = (code: ErrorCode, error: unknown): unknown => {
    const [why, remedy] = bucket.refusalOf(error) ?? []
    return why === undefined ? error : new NightshiftError(code, `${name}: ${why}`, { remedy, cause: error })
  }

  const remoteFile = (object: StoredObject, path: string): RemoteFile => ({
    // a copy: what was cut out of a name keeps all of it in memory, and a job keeps its paths after its end
    path: structuredClone(checkRelativePath(path)),
    size: object.size,
    open: async function* (start, signal) {
      if (start >= (object.size ?? Infinity)) return
      try {
        yield* await bucket.read(object, start, signal)
      } catch (error) {
        throw told('NS_E_INPUT_UNREADABLE', error)
      }
    }
  })

  async function listFiles(signal: AbortSignal, whileLong?: () => Promise<void>): Promise<readonly RemoteFile[]> {
    const { folder, prefix, matches, maybeFile } = folderPattern(place.path)
    const file = maybeFile ? await bucket.find(place.path, signal) : undefined
    if (file !== undefined) return [remoteFile(file, file.key.slice(file.key.lastIndexOf('/') + 1))]
    const files: RemoteFile[] = []
    const breaks = new Breaks()
    let [vainPages, chars] = [0, 0]
    for await (const page of bucket.list(prefix, signal)) {
      const before = files.length
      for (const object of page) {
        await breaks.take()
        signal.throwIfAborted()
        const path = object.key.slice(folder.length)
        // tools mark empty folders with an object whose name ends with a slash
        if (path === '' || path.endsWith('/') || !matches(path)) continue
        files.push(remoteFile(object, path))
        chars += object.key.length + (object.version?.length ?? 0)
      }
      if (files.length > MAX_FILES || chars > MAX_CHARS)
        throw new NightshiftError('NS_E_TOO_LARGE', `${name} has more than ${MAX_FILES} files, or too long names`, {
          remedy: 'name fewer of them, or run several jobs'
        })
      if (Math.max(files.length / MAX_FILES, chars / MAX_CHARS) > LONG_SHARE) await whileLong?.()
      if (files.length === before && ++vainPages > MAX_VAIN_PAGES)
        throw new NightshiftError('NS_E_TOO_LARGE', `${name}: ${MAX_VAIN_PAGES} pages of its list have no such file`, {
          remedy: 'name a folder that has little else, or check the endpoint'
        })
    }
    // services have orders of their own
    return files.sort((a, b) => comparePaths(a.path, b.path))
  }

  return {
    list: async (signal, whileLong) =>
      await listFiles(signal, whileLong).catch((error: unknown) => {
        throw told('NS_E_INPUT_UNREADABLE', error)
      }),
    write: async (path, data, size, signal) => {
      // a stream that is made too late fails before anybody listens, which would end the process
      signal.throwIfAborted()
      const body = Readable.from(data, { objectMode: false, signal })
      try {
        await bucket.write(folderName(place.path) + checkRelativePath(path), body, size, signal)
      } catch (error) {
        throw told('NS_E_OUTPUT_UNWRITABLE', error)
      } finally {
        body.destroy()
      }
    }
  }
}

/** What to ask a bucket for: it lists by the beginning of names, and the rest is matched here. */
interface FolderPattern {
  /** files get their paths from here on; empty or with a `/` at its end */
  readonly folder: string
  /** how the names of all wanted files begin */
  readonly prefix: string
  /** whether a file below the folder is wanted, by its path there */
  readonly matches: (path: string) => boolean
  /** whether the path may also be the name of one file */
  readonly maybeFile: boolean
}

/** Reads a path in a bucket: a file, a folder, or a pattern such as `logs/2026-*.gz`. */
function folderPattern(path: string): FolderPattern {
  const special = path.search(/[*?[{]/)
  if (special === -1) {
    const folder = folderName(path)
    return { folder, prefix: folder, matches: () => true, maybeFile: folder !== path }
  }
  const folder = path.slice(0, path.lastIndexOf('/', special) + 1)
  const matches = pathPattern(path.slice(folder.length), { hidden: false })
  return { folder, prefix: path.slice(0, special), matches, maybeFile: !path.includes('*') }
}

/** A path as the beginning of the names of all files below it. */
const folderName = (path: string): string => (path === '' || path.endsWith('/') ? path : `${path}/`)
