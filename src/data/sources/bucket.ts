import { randomBytes } from 'node:crypto'
import { Readable } from 'node:stream'
import { type ErrorCode, NightshiftError } from '../../model/errors.ts'
import { type SignedWriters, STAGING_DIR } from '../../model/direct.ts'
import { inParallel } from '../../util/in-parallel.ts'
import { LIMITS } from '../../model/limits.ts'
import { checkRelativePath, comparePaths } from '../../model/paths.ts'
import { TimeSlicer } from '../../util/time-slicing.ts'
import { filePathOf, withHashOfKey } from '../../fs/key-path.ts'
import { pathPattern } from '../../fs/path-pattern.ts'
import { remoteLocationName, type ResolvedLocation } from './locations.ts'
import {
  AccessDenied,
  bareVersion,
  type BucketObjects,
  ObjectChanged,
  type RemoteFile,
  type RemoteStore,
  type RequestSigner,
  type StoredObject
} from './store-types.ts'

export interface ServedContent {
  readonly data: AsyncIterable<Uint8Array>
  /** what the response says that it holds, since a compatible server may ignore the condition of a request */
  readonly version: string | undefined
  /** closes the response instead of reading `data` */
  readonly discard: () => unknown
}

/** Adapter for a storage SDK. Errors are thrown unchanged. */
export interface Bucket {
  readonly find: (key: string, signal: AbortSignal) => Promise<StoredObject | undefined>
  /** Yields pages in the service's order. */
  readonly list: (prefix: string, signal: AbortSignal) => AsyncIterable<readonly StoredObject[]>
  /** Asks for the content of that version from byte `start` on. */
  readonly read: (object: StoredObject, start: number, signal: AbortSignal) => Promise<ServedContent>
  /** Writes an object atomically. Nothing remains if `data` fails. */
  readonly write: (key: string, data: Readable, size: number, signal: AbortSignal, sha256?: string) => Promise<void>
  readonly copy: BucketObjects['copy']
  /** Succeeds if there is no such object. */
  readonly remove: BucketObjects['remove']
  /** Sends a write that the server authorizes and then discards. Returns true if it has stored the object after all. */
  readonly tryWrite: (key: string, signal: AbortSignal) => Promise<boolean>
  readonly signer?: RequestSigner
  /** @param prefix of the keys that it may write */
  readonly probeWriters?: (prefix: string, signal: AbortSignal) => Promise<SignedWriters>
  /** The reason and remedy for a permanent error; undefined for a transient one. */
  readonly refusalOf: (error: unknown) => BucketRefusal | undefined
}

export type BucketRefusal = readonly [why: string, remedy: string, Kind?: typeof NightshiftError]

export const accessDenied = (remedy: string): BucketRefusal => ['access is denied', remedy, AccessDenied]
export const CHANGED: BucketRefusal = [
  'the file was changed while it was read, or deleted',
  'run the job again when nothing writes there',
  ObjectChanged
]
export const ARCHIVED: BucketRefusal = [
  'it is archived, and cannot be read until it is restored',
  'restore the archived objects, or leave them out of the input with a pattern'
]
const UNVERSIONED: BucketRefusal = [
  'the connection was lost, and its server cannot say whether the file has changed meanwhile',
  'run the job again'
]
const DELETE_CONCURRENCY = 8

/** Limits per input: file count, and total characters of keys and versions. */
const MAX_FILES = LIMITS.inputFiles
const MAX_CHARS = 32 * 1024 * 1024
/** A listing counts as large above this fraction of either limit. */
const LARGE_LISTING_RATIO = 0.05
/** Limit on pages without a match, since a server could paginate forever. Full pages have at least 500 entries. */
const MAX_UNMATCHED_PAGES = 1000

/** A store for a file, directory or glob pattern in a bucket. */
export function bucketStore(
  location: Exclude<ResolvedLocation, { readonly kind: 'http' }>,
  bucket: Bucket
): RemoteStore {
  const name = remoteLocationName(location)
  const translateError = (code: ErrorCode, error: unknown, subject = name): unknown => {
    const [why, remedy, Kind = NightshiftError] = bucket.refusalOf(error) ?? []
    return why === undefined ? error : new Kind(code, `${subject}: ${why}`, { remedy, cause: error })
  }
  const unwritable = (error: unknown): never => {
    throw translateError('NS_E_OUTPUT_UNWRITABLE', error)
  }
  const base = dirPrefix(location.path)
  const keyOf = (path: string): string => base + checkRelativePath(path)

  const remoteFile = (object: StoredObject, path: string): RemoteFile => ({
    // copied: a substring retains the whole key, and paths outlive the job
    path: structuredClone(filePathOf(path)),
    size: object.size,
    object,
    // each generator function has a prototype of its own, and there may be 100,000 files
    open: (start, signal) => read(object, start, signal)
  })

  async function* read(object: StoredObject, start: number, signal: AbortSignal): AsyncGenerator<Uint8Array> {
    if (start >= (object.size ?? Infinity)) return
    try {
      const served = await bucket.read(object, start, signal)
      if (!isSameContent(object.version, served.version, start > 0)) {
        await served.discard()
        const [why, remedy] = object.version === undefined ? UNVERSIONED : CHANGED
        throw new ObjectChanged('NS_E_INPUT_UNREADABLE', `${name}: ${object.key}: ${why}`, { remedy })
      }
      yield* served.data
    } catch (error) {
      throw translateError('NS_E_INPUT_UNREADABLE', error, `${name}: ${object.key}`)
    }
  }

  async function listFiles(signal: AbortSignal, onLargeListing?: () => Promise<void>): Promise<readonly RemoteFile[]> {
    const pattern = parseKeyPattern(location.path)
    const file = pattern.maybeFile ? await bucket.find(location.path, signal) : undefined
    if (file !== undefined) return [remoteFile(file, file.key.slice(file.key.lastIndexOf('/') + 1))]
    const files = await listMatches(pattern, signal, onLargeListing)
    if (files.length > 0 || pattern.dir === base || location.path.includes('*')) return files
    // a directory such as run[1]/
    return await listMatches({ dir: base, prefix: base, matches: () => true }, signal, onLargeListing)
  }

  async function listMatches(
    { dir, prefix, matches }: Omit<KeyPattern, 'maybeFile'>,
    signal: AbortSignal,
    onLargeListing?: () => Promise<void>
  ): Promise<readonly RemoteFile[]> {
    const files: RemoteFile[] = []
    const breaks = new TimeSlicer()
    let [unmatchedPages, chars] = [0, 0]
    for await (const page of bucket.list(prefix, signal)) {
      const before = files.length
      for (const object of page) {
        await breaks.yieldIfDue()
        signal.throwIfAborted()
        const path = object.key.slice(dir.length)
        if (!isFile(path) || !matches(path)) continue
        files.push(remoteFile(object, path))
        chars += object.key.length + (object.version?.length ?? 0)
      }
      if (files.length > MAX_FILES || chars > MAX_CHARS)
        throw new NightshiftError('NS_E_TOO_LARGE', `${name} has more than ${MAX_FILES} files, or too long names`, {
          remedy: 'name fewer of them, or run several jobs'
        })
      if (Math.max(files.length / MAX_FILES, chars / MAX_CHARS) > LARGE_LISTING_RATIO) await onLargeListing?.()
      if (files.length === before && ++unmatchedPages > MAX_UNMATCHED_PAGES)
        throw new NightshiftError(
          'NS_E_TOO_LARGE',
          `${name}: ${MAX_UNMATCHED_PAGES} pages of its list have no such file`,
          { remedy: 'name a directory that has little else, or check the endpoint' }
        )
    }
    // listing order varies by service
    return withDistinctPaths(files, dir).sort((a, b) => comparePaths(a.path, b.path))
  }

  async function removeDirectory(path: string, signal: AbortSignal): Promise<void> {
    const prefix = `${keyOf(path)}/`
    for await (const page of bucket.list(prefix, signal)) {
      // some services ignore the prefix
      const keys = page.map(({ key }) => key).filter(key => key.startsWith(prefix))
      await inParallel(keys, DELETE_CONCURRENCY, signal, bucket.remove)
      if (keys.length === 0 && page.length > 0) return
    }
  }

  async function listPaths(max: number, signal: AbortSignal): Promise<readonly string[]> {
    const paths: string[] = []
    let pages = 0
    for await (const page of bucket.list(base, signal)) {
      signal.throwIfAborted()
      const below = page.filter(({ key }) => key.startsWith(base)).map(({ key }) => key.slice(base.length))
      paths.push(...below.filter(isFile))
      if (paths.length >= max || ++pages > MAX_UNMATCHED_PAGES) break
    }
    return paths
  }

  const objects: BucketObjects = {
    bucket: location.kind === 'azure' ? location.container : location.bucket,
    service: serviceOf(location),
    prefix: base,
    paths: async (max, signal) => await listPaths(max, signal).catch(unwritable),
    keyOf,
    file: object => ({ ...remoteFile(object, 'object'), path: object.key }),
    signer: bucket.signer,
    checkWrite: async signal => {
      const key = keyOf(`.nightshift-probe-${randomBytes(8).toString('hex')}`)
      try {
        if (await bucket.tryWrite(key, signal).catch(unwritable))
          await bucket.remove(key, signal).catch(() => undefined)
        return true
      } catch (error) {
        // the rights of an account key or a SAS do not depend on a name's ending
        if (error instanceof AccessDenied && location.kind !== 'azure') return false
        throw error
      }
    },
    find: async (key, signal) => await bucket.find(key, signal).catch(unwritable),
    copy: async (object, key, signal) => await bucket.copy(object, key, signal).catch(unwritable),
    remove: async (key, signal) => await bucket.remove(key, signal).catch(unwritable),
    removeDirectory: async (path, signal) => await removeDirectory(path, signal).catch(unwritable),
    probeWriters: async (path, signal) =>
      (await bucket.probeWriters?.(`${keyOf(path)}/`, signal).catch(unwritable)) ?? 'none'
  }

  return {
    objects,
    list: async (signal, onLargeListing) =>
      await listFiles(signal, onLargeListing).catch((error: unknown) => {
        throw translateError('NS_E_INPUT_UNREADABLE', error)
      }),
    write: async (path, data, size, signal, sha256) => {
      // a stream created after the abort would emit an unhandled error and crash the process
      signal.throwIfAborted()
      const body = Readable.from(data, { objectMode: false, signal })
      try {
        await bucket.write(keyOf(path), body, size, signal, sha256)
      } catch (error) {
        throw translateError('NS_E_OUTPUT_UNWRITABLE', error)
      } finally {
        body.destroy()
      }
    }
  }
}

/** A read from the start is one version whatever the server says. A resumed one needs a version to ask for. */
function isSameContent(wanted: string | undefined, served: string | undefined, isResumed: boolean): boolean {
  if (wanted === undefined) return !isResumed
  return served === undefined || bareVersion(served) === bareVersion(wanted)
}

/** Keys that differ only in their escapes or Unicode form have one path. The key that is spelled so keeps it. */
function withDistinctPaths(files: readonly RemoteFile[], dir: string): RemoteFile[] {
  const isVerbatim = ({ object, path }: RemoteFile): boolean => object?.key === dir + path
  const taken = new Set(files.filter(isVerbatim).map(({ path }) => path))
  return files.map(file => {
    if (isVerbatim(file)) return file
    const path = taken.has(file.path) ? withHashOfKey(file.path, file.object?.key ?? '') : file.path
    taken.add(path)
    return { ...file, path }
  })
}

/** A key with a trailing slash is a directory marker. */
const isFile = (path: string): boolean => path !== '' && !path.endsWith('/') && !`/${path}`.includes(`/${STAGING_DIR}/`)

function serviceOf(location: Exclude<ResolvedLocation, { readonly kind: 'http' }>): string {
  if (location.kind === 's3') return location.endpoint ?? 'aws'
  return JSON.stringify([location.kind, location.login?.accessKey, location.login?.params['endpoint']])
}

/** Buckets list by prefix only; the rest of the pattern is matched locally. */
interface KeyPattern {
  /** base of the relative paths; empty or with a trailing `/` */
  readonly dir: string
  /** common prefix of all matching keys */
  readonly prefix: string
  /** tests a path relative to the base */
  readonly matches: (path: string) => boolean
  /** whether the path may also be the name of one file */
  readonly maybeFile: boolean
}

/** Parses a bucket path: a file, a directory, or a pattern such as `logs/2026-*.gz`. */
function parseKeyPattern(path: string): KeyPattern {
  const special = path.search(/\\?[*?[{]/)
  if (special === -1) {
    const dir = dirPrefix(path)
    return { dir, prefix: dir, matches: () => true, maybeFile: dir !== path }
  }
  const dir = path.slice(0, path.lastIndexOf('/', special) + 1)
  const matches = pathPattern(path.slice(dir.length), { hidden: false })
  return { dir, prefix: path.slice(0, special), matches, maybeFile: !path.includes('*') }
}

/** The key prefix of a directory. */
const dirPrefix = (path: string): string => (path === '' || path.endsWith('/') ? path : `${path}/`)
