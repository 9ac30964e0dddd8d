import { setTimeout as delay } from 'node:timers/promises'
import { NightshiftError } from '../../model/errors.ts'
import type { JobView } from '../../model/job-view.ts'
import { jobEnded } from '../../model/states.ts'
import type { ApiClient } from './api-client.ts'
import type { ResultPage } from '../../model/open-job.ts'
import { checkRelativePath } from '../../model/paths.ts'
import { LIST_BUDGET_BYTES } from './response-budget.ts'

/** How to reconnect to a coordinator that may restart, each time at a new address. */
export interface ReconnectOptions<Client extends ApiClient = ApiClient> {
  /** throws NS_E_NO_COORDINATOR during an outage */
  readonly connect: () => Promise<Client>
  readonly signal?: AbortSignal | undefined
  /** called once per outage, with the cause */
  readonly onAway?: (error: NightshiftError) => void
  /** called when the coordinator responds again */
  readonly onBack?: () => void
}

const RETRY_MS = 500

/** Yields the job after every change, until it ends or the signal aborts. */
export async function* followJob(id: string, following: ReconnectOptions): AsyncGenerator<JobView> {
  yield* streamWithReconnect(following, async function* (client) {
    let last: JobView | undefined
    for await (last of client.events(id, following.signal)) yield last
    if (last === undefined || !jobEnded(last.state))
      throw new NightshiftError('NS_E_NO_COORDINATOR', 'the coordinator closed the event stream before the job ended')
  })
}

interface WatchOptions extends ReconnectOptions {
  readonly onChange?: (job: JobView) => void
  /** `onStallTimeout` is called when the job stays stalled for this long */
  readonly stallTimeoutS?: number | undefined
  readonly onStallTimeout?: () => void
}

/** Waits until the job ends, successfully or not, and returns its final state. */
export async function watchJob(id: string, options: WatchOptions): Promise<JobView> {
  const { onChange, stallTimeoutS, onStallTimeout } = options
  let last: JobView | undefined
  let timer: NodeJS.Timeout | undefined
  try {
    for await (last of followJob(id, options)) {
      onChange?.(last)
      if (last.state !== 'STALLED' || last.isPaused === true) {
        clearTimeout(timer)
        timer = undefined
      } else if (stallTimeoutS !== undefined) timer ??= setTimeout(() => onStallTimeout?.(), stallTimeoutS * 1000)
    }
  } finally {
    clearTimeout(timer)
  }
  if (last === undefined) throw new NightshiftError('NS_E_INTERNAL', 'an event stream ended without a job')
  return last
}

/** Yields each log line of a job exactly once, until it ends or the signal aborts. */
export async function* followLogs<T>(path: string, following: ReconnectOptions): AsyncGenerator<T> {
  let seen = 0
  yield* streamWithReconnect(following, async function* (client) {
    let known = seen
    for await (const line of client.lines<T>(path, following.signal)) {
      if (known-- > 0) continue
      seen++
      yield line
    }
  })
}

/** Yields the items of a streaming response. A reconnect restarts the stream, so items may repeat. */
export async function* followItems<T>(path: string, following: ReconnectOptions): AsyncGenerator<T> {
  yield* streamWithReconnect(following, client => client.lines<T>(path, following.signal))
}

const RESULT_WAIT_S = 15

/**
 * Yields each page of a job's feed once.
 * @param after default: from its oldest event
 * @param waits for new events, until the job has ended
 */
export async function* followResults(
  id: string,
  after: number | undefined,
  following: ReconnectOptions,
  waits = true
): AsyncGenerator<ResultPage> {
  const { signal } = following
  const route = `/v1/computing/jobs/${encodeURIComponent(id)}/result-events?wait=${waits ? RESULT_WAIT_S : 0}`
  for (let cursor = after; ;) {
    const path = cursor === undefined ? route : `${route}&after=${cursor}`
    const page = await requestWithReconnect(following, async client => {
      const bound = signal === undefined ? client : client.within(signal)
      return await bound.get<ResultPage>(path, bound.room(LIST_BUDGET_BYTES))
    })
    // callers use the names as paths, and the coordinator may be untrusted
    for (const { files } of page.events) for (const file of files) checkRelativePath(file.path)
    yield page
    if (page.isLast || (!waits && page.events.length === 0)) return
    cursor = page.cursor
  }
}

/** Retries a request across outages. The request must be idempotent. */
export async function requestWithReconnect<T, Client extends ApiClient>(
  following: ReconnectOptions<Client>,
  send: (client: Client) => Promise<T>
): Promise<T> {
  const responses = streamWithReconnect(following, async function* (client) {
    yield await send(client)
  })
  for await (const first of responses) return first
  throw new NightshiftError('NS_E_INTERNAL', 'a request ended without a response')
}

/** Reads a stream to its end, reconnecting after each outage. Other errors propagate. */
async function* streamWithReconnect<T, Client extends ApiClient>(
  { connect, signal, onAway, onBack }: ReconnectOptions<Client>,
  read: (client: Client) => AsyncIterable<T>
): AsyncGenerator<T> {
  let isDisconnected = false
  for (;;) {
    try {
      for await (const item of read(await connect())) {
        if (isDisconnected) onBack?.()
        isDisconnected = false
        yield item
      }
      return
    } catch (error) {
      signal?.throwIfAborted()
      if (!(error instanceof NightshiftError) || !OUTAGE_CODES.has(error.code)) throw error
      if (!isDisconnected) onAway?.(error)
      isDisconnected = true
      await delay(RETRY_MS, undefined, signal === undefined ? {} : { signal })
    }
  }
}

/** NS_E_UNAUTHORIZED comes from a restarted node on the same port that has not written its new endpoint yet. */
const OUTAGE_CODES: ReadonlySet<string> = new Set(['NS_E_NO_COORDINATOR', 'NS_E_UNAUTHORIZED'])
