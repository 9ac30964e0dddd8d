import { setTimeout as delay } from 'node:timers/promises'
import { NightshiftError } from '../../model/errors.ts'
import type { JobView } from '../../model/job.ts'
import { jobEnded } from '../../model/states.ts'
import type { ApiClient } from './api-client.ts'

/** How to reach a coordinator that may go away and come back, with another address each time. */
export interface Following<Client extends ApiClient = ApiClient> {
  /** throws NS_E_NO_COORDINATOR while it is away */
  readonly connect: () => Promise<Client>
  readonly signal?: AbortSignal | undefined
  /** called once each time the coordinator goes away, with the reason */
  readonly onAway?: (error: NightshiftError) => void
  /** called when it answers again */
  readonly onBack?: () => void
}

const RETRY_MS = 500

/** The job after every change, until it has ended or the signal aborts. */
export async function* followJob(id: string, following: Following): AsyncGenerator<JobView> {
  yield* whateverHappens(following, async function* (client) {
    let last: JobView | undefined
    for await (last of client.events(id, following.signal)) yield last
    if (last === undefined || !jobEnded(last.state))
      throw new NightshiftError('NS_E_NO_COORDINATOR', 'the coordinator ended its answer before the job had ended')
  })
}

/** Log lines of a job, each one once, until the job has ended or the signal aborts. */
export async function* followLogs<T>(path: string, following: Following): AsyncGenerator<T> {
  let seen = 0
  yield* whateverHappens(following, async function* (client) {
    let known = seen
    for await (const line of client.lines<T>(path, following.signal)) {
      if (known-- > 0) continue
      seen++
      yield line
    }
  })
}

/** Items of a lasting answer. After a break it begins again, and items that came before come again. */
export async function* followItems<T>(path: string, following: Following): AsyncGenerator<T> {
  yield* whateverHappens(following, client => client.lines<T>(path, following.signal))
}

/** Asks until there is an answer. The question must be one that may be asked twice. */
export async function askLasting<T, Client extends ApiClient>(
  following: Following<Client>,
  ask: (client: Client) => Promise<T>
): Promise<T> {
  const answers = whateverHappens(following, async function* (client) {
    yield await ask(client)
  })
  for await (const answer of answers) return answer
  throw new NightshiftError('NS_E_INTERNAL', 'a question ended without an answer')
}

/** Reads to the end, from another connection whenever one breaks. Only other errors than that end it. */
async function* whateverHappens<T, Client extends ApiClient>(
  { connect, signal, onAway, onBack }: Following<Client>,
  read: (client: Client) => AsyncIterable<T>
): AsyncGenerator<T> {
  let isAway = false
  for (;;) {
    try {
      for await (const item of read(await connect())) {
        if (isAway) onBack?.()
        isAway = false
        yield item
      }
      return
    } catch (error) {
      signal?.throwIfAborted()
      if (!(error instanceof NightshiftError) || !AWAY.has(error.code)) throw error
      if (!isAway) onAway?.(error)
      isAway = true
      await delay(RETRY_MS, undefined, signal === undefined ? {} : { signal })
    }
  }
}

/** The second one comes from a later node on the same port, while the new address is not written yet. */
const AWAY: ReadonlySet<string> = new Set(['NS_E_NO_COORDINATOR', 'NS_E_UNAUTHORIZED'])
