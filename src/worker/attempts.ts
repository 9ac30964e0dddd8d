import { withBigints } from '../kernel/collection.ts'
import { stored } from '../kernel/stored.ts'
import type { FileRef } from '../model/files.ts'
import { LIMITS } from '../model/limits.ts'
import type { BlobRef } from '../model/services.ts'
import { type AttemptId, attemptKey, type Ran, type Usage } from '../model/task.ts'
import type { Requirements } from '../protocol/control.ts'

/** The part of an announcement that a worker holds its coordinator to. */
export type Announced = Pick<
  Requirements,
  'platform' | 'network' | 'minCores' | 'minMemoryMiB' | 'minDiskMiB' | 'gpus' | 'gpuCount'
>

/** A chunk that a coordinator leased to this worker. */
export interface LeasedTask {
  readonly coordinator: string
  readonly id: AttemptId
  readonly spec: BlobRef
  readonly input: BlobRef
  /** when its lease came */
  readonly leasedAtMs: number
  readonly chunkSeed: string
  /** hex, from its lease */
  readonly lotHash: string
  /** the most it is paid, units */
  readonly price: bigint
  /** the time for which it is paid that much, milliseconds */
  readonly mostMs?: number
  /**
   * whose job it is, unless it is the owner's. A member must not harm the coordinator here: the task ends when its pay
   * does; see `noteFault` and `creditFor`
   */
  readonly member?: string
  /** whose persistent cache it gets, see `cacheUserOf` */
  readonly cacheUser?: string | undefined
  /** it is beyond the credit of its coordinator, see `lendsExtraRun` */
  readonly isExtra?: true
  /** what the job was announced to need: its task may use nothing else */
  readonly announced: Announced
  /** the name under which its app was announced */
  readonly app?: string
  /** whom its machine time is charged to, see `chargedFor` */
  readonly charged: string
  /** the coordinator believes this worker: the result goes there without a commitment before */
  readonly showAtOnce?: true
  /** the coordinator allows a warm process */
  readonly warm?: true
}

export interface QueuedAttempt extends LeasedTask {
  readonly state: 'QUEUED'
}

/** The sandbox has it. Like a queued attempt it is lost when the process ends. */
export interface StartedAttempt extends LeasedTask {
  readonly state: 'RUNNING'
  readonly begunAtMs: number
  /** machine time charged to its coordinator in advance */
  readonly chargedMs: number
  readonly contentWait?: ContentWait
}

/**
 * How long a task has waited for what it needs. After a `moment` it takes no place from those who had less of the
 * machine, and once it is `late` from nobody.
 */
export type ContentWait = 'moment' | 'late'

/** It has a result, which is kept until the coordinator pays or rejects it. An accepted one waits for its receipt. */
export interface FinishedAttempt extends Omit<
  LeasedTask,
  'mostMs' | 'announced' | 'app' | 'showAtOnce' | 'warm' | 'cacheUser'
> {
  /** pay for the time it took; once it is accepted, what the coordinator owes for it */
  price: bigint
  state: 'COMMITTED' | 'REVEALED' | 'ACCEPTED'
  readonly outcome: Outcome
  /** what its list of files takes in memory, roughly */
  readonly listBytes: number
  readonly finishedAtMs: number
  /** the coordinator has the commitment */
  acknowledged: boolean
  /** when the commitment was last sent */
  commitSentAtMs?: number
  /** times the result was shown, since the start of this process; see `Attempts.show` */
  shown?: number
  /** when it was shown last, milliseconds */
  shownAtMs?: number
  /** only memory has it, see `isBrief` */
  isUnstored?: true
  /** since when the coordinator, which accepted the result, no longer knows the attempt */
  closedAtMs?: number
}

export type WorkerAttempt = QueuedAttempt | StartedAttempt | FinishedAttempt

/** What came of a task that has a result. */
export interface Outcome {
  /** hex, see `resultHash` */
  readonly value: string
  /** hex, 32 bytes */
  readonly nonce: string
  readonly files: readonly FileRef[]
  readonly ran: Ran
  /** the list of files as a blob, where it is too long for a message */
  readonly fileList?: BlobRef
  readonly usage: Usage
}

const BRIEF_MS = 1000

/**
 * True for a run that costs less to repeat than to keep. An own machine stores no such result while it is on its way:
 * should the machine stop right then, the chunk runs again.
 */
export function isBrief({ wallMs }: Usage): boolean {
  return wallMs < BRIEF_MS
}

/** Finished attempts, by the same keys as in `WorkerState.attempts`. */
export const ATTEMPTS = stored('attempt').collection<FinishedAttempt>(withBigints('price'))

/** The key of an attempt here. Two coordinators may use the same ids, so the coordinator is part of it. */
export function localKey(coordinator: string, id: AttemptId): string {
  return `${coordinator}/${attemptKey(id)}`
}

export function isFinished(attempt: WorkerAttempt): attempt is FinishedAttempt {
  return attempt.state !== 'QUEUED' && attempt.state !== 'RUNNING'
}

/**
 * What stays for an attempt, and is let go with it. A lease can name any hash as its specification or as an empty
 * input: these keep nothing, or large content could stay that no limit counts.
 */
export function attemptContent(attempt: WorkerAttempt): readonly BlobRef[] {
  return attempt.input.size === 0 ? resultContent(attempt) : [attempt.input, ...resultContent(attempt)]
}

/**
 * A stranger can have leases wait for good, and send their inputs in other ways. So these keep only what has come
 * inside of them.
 */
function keepsNothing({ state, charged, coordinator, input }: WorkerAttempt): boolean {
  return state === 'QUEUED' && charged !== coordinator && input.size > LIMITS.inlineBytes
}

function resultContent(attempt: WorkerAttempt): readonly BlobRef[] {
  if (!isFinished(attempt)) return []
  const { files, fileList } = attempt.outcome
  return fileList === undefined ? files : [...files, fileList]
}

/** Finished results that are neither paid nor rejected, of one coordinator as far as they are charged alike. */
export interface KeptResults {
  readonly coordinator: string
  /** see `chargedFor` */
  readonly charged: string
  readonly member: string | undefined
  results: number
  resultBytes: number
  /** what the lists of their files take in memory */
  listBytes: number
  /** their price, units */
  exposure: bigint
  /** those beyond the credit */
  extraRuns: number
  /** the part of the exposure that is for these, units */
  extraExposure: bigint
}

export function noResultsOf({ coordinator, charged, member }: KeptResults | WorkerAttempt): KeptResults {
  const none = { results: 0, resultBytes: 0, listBytes: 0, exposure: 0n, extraRuns: 0, extraExposure: 0n }
  return { coordinator, charged, member, ...none }
}

/** @param by 1 for a result that comes, -1 for one that goes */
export function countResult(kept: KeptResults, attempt: FinishedAttempt, by: 1 | -1): void {
  const price = BigInt(by) * attempt.price
  kept.results += by
  kept.resultBytes += by * (attempt.outcome.usage.outputBytes ?? 0)
  kept.listBytes += by * attempt.listBytes
  kept.exposure += price
  if (attempt.isExtra !== true) return
  kept.extraRuns += by
  kept.extraExposure += price
}

/**
 * Attempts by `localKey`, in the order of their leases. Their content is counted as they come and go: coordinators ask
 * for one file at a time, of thousands of results or of one with a hundred thousand files.
 */
export class Attempts extends Map<string, WorkerAttempt> {
  /** told of each attempt that comes or goes, for the sums of a turn */
  onCount: ((attempt: WorkerAttempt, by: 1 | -1) => void) | undefined
  /** what each turn needs, apart: a stranger can leave thousands of results here */
  readonly unfinished = new Map<string, QueuedAttempt | StartedAttempt>()
  readonly kept = new Map<string, KeptResults>()
  /** finished ones by the hash of what they were given or have made */
  readonly #needed = new Map<string, number>()
  /** the others by the hash and size of their input */
  readonly #awaited = new Map<string, number>()
  /** those whose result was shown by the hash of what they made, by coordinator */
  readonly #shown = new Map<string, Map<string, number>>()
  /** finished ones by whom they are charged to and by their input, and the bytes of these inputs for each of those */
  readonly #inputs = new Map<string, number>()
  readonly #inputBytes = new Map<string, number>()

  override set(key: string, attempt: WorkerAttempt): this {
    this.#count(attempt, 1)
    this.#count(this.get(key), -1)
    if (isFinished(attempt)) this.unfinished.delete(key)
    else this.unfinished.set(key, attempt)
    return super.set(key, attempt)
  }

  override delete(key: string): boolean {
    this.#count(this.get(key), -1)
    this.unfinished.delete(key)
    return super.delete(key)
  }

  setPrice(attempt: FinishedAttempt, price: bigint): void {
    this.#sum(attempt, -1)
    attempt.price = price
    this.#sum(attempt, 1)
  }

  /** Notes that a result is shown to its coordinator, which can fetch the content from then on. */
  show(attempt: FinishedAttempt, now: number): void {
    if (attempt.shown === undefined) this.#countShown(attempt, 1)
    attempt.shown = (attempt.shown ?? 0) + 1
    attempt.shownAtMs = now
  }

  /**
   * True for content that an attempt here needs, or has made.
   * @param size its true one. Leases count only with it: they could keep large content, and reserve a byte for it
   */
  need(sha256: string, size?: number): boolean {
    return this.#needed.has(sha256) || (size !== undefined && this.#awaited.has(sizedKey({ sha256, size })))
  }

  /**
   * True for content of results that a coordinator was shown. No peer is given anything else: an app can tell it the
   * hash of a result, and with the files it would need neither to ask for the result nor to pay for it.
   */
  shownTo(coordinator: string, sha256: string): boolean {
    return this.#shown.get(coordinator)?.has(sha256) === true
  }

  /** Bytes of the inputs that stay for results which are charged alike, each once. */
  keptInputBytes(charged: string): number {
    return this.#inputBytes.get(charged) ?? 0
  }

  #countInput({ charged, input }: FinishedAttempt, by: 1 | -1): void {
    const key = `${charged} ${sizedKey(input)}`
    const wasKept = this.#inputs.has(key)
    add(this.#inputs, [input], by, () => key)
    if (wasKept === this.#inputs.has(key)) return
    const bytes = this.keptInputBytes(charged) + by * input.size
    if (bytes > 0) this.#inputBytes.set(charged, bytes)
    else this.#inputBytes.delete(charged)
  }

  #count(attempt: WorkerAttempt | undefined, by: 1 | -1): void {
    if (attempt === undefined) return
    this.#sum(attempt, by)
    if (keepsNothing(attempt)) return
    if (!isFinished(attempt)) return add(this.#awaited, attemptContent(attempt), by, sizedKey)
    add(this.#needed, attemptContent(attempt), by)
    this.#countInput(attempt, by)
    if (attempt.shown !== undefined) this.#countShown(attempt, by)
  }

  #sum(attempt: WorkerAttempt, by: 1 | -1): void {
    this.onCount?.(attempt, by)
    if (!isFinished(attempt)) return
    const key = JSON.stringify([attempt.coordinator, attempt.charged, attempt.member])
    const kept = this.kept.get(key) ?? noResultsOf(attempt)
    countResult(kept, attempt, by)
    if (kept.results > 0) this.kept.set(key, kept)
    else this.kept.delete(key)
  }

  #countShown(attempt: FinishedAttempt, by: 1 | -1): void {
    const shown = this.#shown.get(attempt.coordinator) ?? new Map<string, number>()
    add(shown, resultContent(attempt), by)
    if (shown.size > 0) this.#shown.set(attempt.coordinator, shown)
    else this.#shown.delete(attempt.coordinator)
  }
}

const hashKey = ({ sha256 }: BlobRef): string => sha256
const sizedKey = ({ sha256, size }: BlobRef): string => `${sha256} ${size}`

function add(counts: Map<string, number>, content: readonly BlobRef[], by: 1 | -1, keyOf = hashKey): void {
  for (const ref of content) {
    const key = keyOf(ref)
    const count = (counts.get(key) ?? 0) + by
    if (count === 0) counts.delete(key)
    else counts.set(key, count)
  }
}
