// Lets the owner of a store decide how long its requests wait for a server that is away.
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import type { BucketObjects, RemoteFile, RemoteStore } from './store-types.ts'

export interface OutageWatcher {
  readonly onAnswer: () => void
  /** Sleeps until the next try. Returns false to give up. */
  readonly waitOut: (fault: string, signal: AbortSignal) => Promise<boolean>
}

/** A retryable error of a watched store. The retries of remote-stores.ts ask it before they give up. */
export class Outage extends Error {
  readonly waitOut: (signal: AbortSignal) => Promise<boolean>

  constructor(cause: unknown, watcher: OutageWatcher) {
    super(errorMessage(cause), { cause })
    this.waitOut = async signal => await watcher.waitOut(this.message, signal)
  }
}

/** Where the libraries of S3, Azure and Google put the HTTP status. */
interface StatusError {
  readonly $metadata?: { readonly httpStatusCode?: number }
  readonly statusCode?: number
  readonly code?: unknown
  readonly name?: string
}

function mayPass(error: unknown): boolean {
  const { $metadata, statusCode, code, name } = (error ?? {}) as StatusError
  const status = $metadata?.httpStatusCode ?? statusCode ?? (typeof code === 'number' ? code : 0)
  const isRefusal = status >= 300 && status < 500 && status !== 408 && status !== 429
  return !isRefusal && name !== 'AbortError' && !(error instanceof NightshiftError)
}

export function watchOutages(store: RemoteStore, watcher: OutageWatcher): RemoteStore {
  const marked = (error: unknown): unknown => (mayPass(error) ? new Outage(error, watcher) : error)
  const watched =
    <Args extends unknown[], T>(request: (...args: Args) => Promise<T>) =>
    async (...args: Args): Promise<T> => {
      const answer = await request(...args).catch((error: unknown) => {
        throw marked(error)
      })
      watcher.onAnswer()
      return answer
    }
  const watchedFile = (file: RemoteFile): RemoteFile => ({
    ...file,
    async *open(start, signal) {
      try {
        for await (const bytes of file.open(start, signal)) {
          watcher.onAnswer()
          yield bytes
        }
        watcher.onAnswer()
      } catch (error) {
        throw marked(error)
      }
    }
  })
  const watchedObjects = (objects: BucketObjects): BucketObjects => ({
    ...objects,
    paths: watched(objects.paths),
    find: watched(objects.find),
    copy: watched(objects.copy),
    remove: watched(objects.remove),
    removeDirectory: watched(objects.removeDirectory),
    probeWriters: watched(objects.probeWriters),
    checkWrite: watched(objects.checkWrite),
    file: object => watchedFile(objects.file(object)),
    ...(objects.signer && { signer: { ...objects.signer, inspect: watched(objects.signer.inspect) } })
  })
  return {
    ...store,
    list: async (...args) => (await watched(store.list)(...args)).map(watchedFile),
    write: watched(store.write),
    ...(store.objects && { objects: watchedObjects(store.objects) })
  }
}
