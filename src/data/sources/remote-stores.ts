import { setTimeout as sleep } from 'node:timers/promises'
import { type ErrorCode, errorMessage, NightshiftError } from '../../model/errors.ts'
import { type Backoff, backoff } from '../../util/backoff.ts'
import { retryAfterMs } from '../../util/http/retry-after.ts'
import { openHttp } from './http.ts'
import type { ResolvedLocation } from './locations.ts'
import type { Connections } from '../../network/network-guard.ts'
import type { RemoteFile, RemoteStore } from './store-types.ts'
import { Outage } from './outages.ts'

/** Opens a remote store, loading its SDK lazily. Add new services here. */
export async function openRemoteStore(location: ResolvedLocation, connections: Connections): Promise<RemoteStore> {
  switch (location.kind) {
    case 's3':
      return (await import('./s3.ts')).openS3(location, connections)
    case 'http':
      return openHttp(location, connections)
    case 'gcs':
      return (await import('./google-storage.ts')).openGoogleStorage(location, connections)
    case 'azure':
      return (await import('./azure-storage.ts')).openAzureStorage(location, connections)
  }
}

/** Consecutive failures before giving up, unless the store's watcher waits longer. */
const MAX_TRIES = 6
const RETRY_BACKOFF: Backoff = { firstMs: 250, maxMs: 10_000 }
const MAX_RETRY_AFTER_MS = 15 * 60_000

/** Errors carry the response that caused them: as `$response` in the AWS library, else as `response`. */
type ResponseError = Partial<Record<'response' | '$response', { readonly headers?: object }>>

/**
 * Streams a remote file, resuming at the current offset after a connection failure.
 * @throws NS_E_INPUT_UNREADABLE when retries are exhausted or the error is permanent
 */
export async function* readRemoteFile(file: RemoteFile, signal: AbortSignal): AsyncGenerator<Uint8Array> {
  let at = 0
  for (let failures = 0; ;) {
    try {
      for await (const bytes of file.open(at, signal)) {
        at += bytes.length
        failures = 0
        yield bytes
      }
      if (file.size === undefined || at === file.size) return
      if (at > file.size)
        throw new NightshiftError('NS_E_INPUT_UNREADABLE', `${file.path} has grown since it was listed`, {
          remedy: 'run the job again when nothing writes there'
        })
      throw new Error(`it broke off after ${at} of ${file.size} bytes`)
    } catch (error) {
      failures++
      const what = `${file.path} could not be read`
      await backOffOrThrow({ code: 'NS_E_INPUT_UNREADABLE', what, signal }, failures, error)
    }
  }
}

interface RetryContext {
  /** error code once retries are exhausted */
  readonly code: ErrorCode
  /** prefix of the error message */
  readonly what: string
  readonly signal: AbortSignal
}

/** Runs a remote operation, retrying transient failures. */
export async function withRemoteRetries<T>(work: () => Promise<T>, context: RetryContext): Promise<T> {
  for (let failures = 1; ; failures++) {
    try {
      return await work()
    } catch (error) {
      await backOffOrThrow(context, failures, error)
    }
  }
}

/** Backs off, or throws if the error is permanent or retries are exhausted. */
async function backOffOrThrow({ code, what, signal }: RetryContext, failures: number, error: unknown): Promise<void> {
  if (signal.aborted || error instanceof NightshiftError) throw error
  if (failures >= MAX_TRIES && !(error instanceof Outage && (await error.waitOut(signal))))
    throw new NightshiftError(code, `${what}: ${errorMessage(error)}`, {
      remedy: 'check that its server is up and reached from here, then "nightshift job retry"',
      cause: error
    })
  const { response, $response } = ((error instanceof Outage ? error.cause : error) ?? {}) as ResponseError
  const askedMs = retryAfterMs((response ?? $response)?.headers)
  if (askedMs > MAX_RETRY_AFTER_MS)
    throw new NightshiftError(code, `${what}: its server asks to wait ${Math.ceil(askedMs / 60_000)} minutes`, {
      remedy: 'run "nightshift job retry" after that time',
      cause: error
    })
  const backoffMs = failures < MAX_TRIES ? backoff(RETRY_BACKOFF, failures, Math.random()) : 0
  await sleep(Math.max(askedMs, backoffMs), undefined, { signal })
}
