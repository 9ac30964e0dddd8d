import { Buffer } from '#buffer'
import { withBigints } from '../kernel/collection.ts'
import { stored } from '../kernel/stored.ts'
import type { CheckpointSettings } from '../model/checkpoint.ts'
import type { FileRef } from '../model/files.ts'
import { LIMITS } from '../model/limits.ts'
import type { Reason } from '../model/reasons.ts'
import type { BlobRef } from '../model/services.ts'
import { type AttemptId, attemptKey, type ProvenanceHashes, type Usage } from '../model/task.ts'
import type { Requirements } from '../protocol/control.ts'

/** The announced requirements that the worker enforces on the job's tasks. */
export type AnnouncedRequirements = Pick<
  Requirements,
  'platform' | 'network' | 'minCores' | 'minMemoryMiB' | 'minDiskMiB' | 'gpus' | 'gpuCount'
>

export interface LeasedTask {
  readonly coordinator: string
  readonly id: AttemptId
  readonly spec: BlobRef
  readonly input: BlobRef
  readonly leasedAtMs: number
  readonly chunkSeed: string
  /** commitment to the audit draw, from the lease; hex */
  readonly lotHash: string
  /** maximum pay, units */
  readonly price: bigint
  /** run time that `price` covers */
  readonly mostMs?: number
  /**
   * the member whose job it is; absent for the owner's. To keep a member from damaging the coordinator's standing, the
   * task is killed when its paid time ends. See `noteFault` and `creditFor`
   */
  readonly member?: string
  /** whose persistent cache it gets, see `cacheUserOf` */
  readonly cacheUser?: string | undefined
  /** exceeds the coordinator's credit limit, see `lendsExtraRun` */
  readonly isExtra?: true
  /** the task may use only what was announced */
  readonly announced: AnnouncedRequirements
  /** announced app name */
  readonly app?: string
  /** fair-share key that its run time is charged to, see `chargedFor` */
  readonly charged: string
  /** this worker is trusted, so it reveals without committing first */
  readonly showAtOnce?: true
  /** the coordinator allows a warm process */
  readonly warm?: true
  /** see `Task` */
  readonly cpus?: number
  /** the app gets no chunk number or count */
  readonly hidesPosition?: true
  /** of its job; set only by the owner's coordinators */
  readonly priority?: number
  /** set if the app saves checkpoints. `earlier` is another attempt's, to start from */
  readonly checkpoints?: CheckpointTerms & { readonly earlier?: BlobRef }
  /** the latest that this attempt has saved; see checkpoints.ts */
  readonly checkpoint?: SavedCheckpoint
}

interface CheckpointTerms extends CheckpointSettings {
  /** the coordinator collects them for its other own workers */
  readonly isMovable: boolean
}

interface SavedCheckpoint {
  readonly content: BlobRef
  /** this attempt's run time up to it */
  readonly ranMs: number
  readonly savedAtMs: number
}

/** What is persisted of an unfinished task. */
export interface CheckpointedTask extends Omit<LeasedTask, 'checkpoints'> {
  readonly checkpoints: CheckpointTerms
  readonly checkpoint: SavedCheckpoint
}

interface UnfinishedTask extends LeasedTask {
  /** the coordinator has fetched `checkpoint` */
  readonly isHandedOver?: true
}

export interface QueuedAttempt extends UnfinishedTask {
  readonly state: 'QUEUED'
  /** set if it was interrupted, and continues from its checkpoint */
  readonly parked?: { readonly why: Reason; readonly untilMs: number }
}

/** Dispatched to the sandbox. Like a queued attempt, it is persisted only with a checkpoint. */
export interface StartedAttempt extends UnfinishedTask {
  readonly state: 'RUNNING'
  readonly begunAtMs: number
  /** run time charged in advance */
  readonly chargedMs: number
  readonly contentWait?: ContentWait
  /** the owner's rules have frozen it */
  readonly isPaused?: boolean
}

/**
 * How long a task has waited for its content. After a `moment` it no longer blocks coordinators with lower usage; once
 * `late` it blocks nobody.
 */
export type ContentWait = 'moment' | 'late'

/** Kept until the coordinator pays for or rejects the result. An accepted one awaits its receipt. */
export interface FinishedAttempt extends Omit<
  LeasedTask,
  | 'mostMs'
  | 'announced'
  | 'app'
  | 'showAtOnce'
  | 'warm'
  | 'cpus'
  | 'hidesPosition'
  | 'cacheUser'
  | 'priority'
  | 'checkpoints'
  | 'checkpoint'
> {
  /** pay for the actual run time; once accepted, the amount owed */
  price: bigint
  state: 'COMMITTED' | 'REVEALED' | 'ACCEPTED'
  readonly outcome: Outcome
  /** approximate memory size of the file list */
  readonly listBytes: number
  readonly finishedAtMs: number
  /** the coordinator has the commitment */
  acknowledged: boolean
  /** when the commitment was last sent */
  commitSentAtMs?: number
  /** number of reveals since this process started; see `Attempts.markRevealed` */
  shown?: number
  /** time of the last reveal */
  shownAtMs?: number
  /** not persisted, see `isBrief` */
  isUnstored?: true
  /** when the coordinator, having accepted the result, first reported the attempt as unknown */
  closedAtMs?: number
}

export type WorkerAttempt = QueuedAttempt | StartedAttempt | FinishedAttempt

/** A finished task's result. */
export interface Outcome {
  /** hex, see `resultHash` */
  readonly value: string
  /** hex, 32 bytes */
  readonly nonce: string
  readonly files: readonly FileRef[]
  readonly ran: ProvenanceHashes
  /** the file list as a blob, if too long for a message */
  readonly fileList?: BlobRef
  readonly usage: Usage
}

/** Larger file lists are sent as a blob. */
const MESSAGE_FILE_BYTES = 64 * 1024
/** Message bytes per file, excluding the path. */
const FILE_ENTRY_BYTES = 64

export function isLongList(files: readonly FileRef[]): boolean {
  return files.reduce((sum, { path }) => sum + Buffer.byteLength(path) + FILE_ENTRY_BYTES, 0) > MESSAGE_FILE_BYTES
}

const BRIEF_MS = 1000

/**
 * Whether a run is cheaper to repeat than to persist. Own workers keep such results in memory only; after a crash the
 * chunk reruns.
 */
export function isBrief({ wallMs }: Usage): boolean {
  return wallMs < BRIEF_MS
}

/** Finished attempts, by the same keys as in `WorkerState.attempts`. */
export const ATTEMPTS = stored('attempt').collection<FinishedAttempt>(withBigints('price'))

/** A stored record can have these flags too, which nothing reads. */
type StoredCheckpointedTask = CheckpointedTask & { readonly mayPause?: true; readonly hasEarlierRules?: true }

/** Unfinished attempts that have a checkpoint, by the same keys. */
export const CHECKPOINTED_TASKS = stored('checkpointed').collection<CheckpointedTask, StoredCheckpointedTask>(
  withBigints('price')
)

/** Includes the coordinator, because attempt ids are only unique per coordinator. */
export function localKey(coordinator: string, id: AttemptId): string {
  return `${coordinator}/${attemptKey(id)}`
}

export function isFinished(attempt: WorkerAttempt): attempt is FinishedAttempt {
  return attempt.state !== 'QUEUED' && attempt.state !== 'RUNNING'
}

/**
 * The blobs that an attempt pins. The spec and empty inputs are excluded: a lease can name any hash for them, and
 * could pin large blobs outside every quota.
 */
export function attemptContent(attempt: WorkerAttempt): readonly BlobRef[] {
  return attempt.input.size === 0 ? resultContent(attempt) : [attempt.input, ...resultContent(attempt)]
}

/**
 * Queued leases of untrusted coordinators pin only inline input. They could otherwise stay queued forever, pinning
 * large blobs delivered by other means.
 */
function pinsNoContent(attempt: WorkerAttempt): boolean {
  const { charged, coordinator, input } = attempt
  return (
    attempt.state === 'QUEUED' &&
    attempt.checkpoint === undefined &&
    charged !== coordinator &&
    input.size > LIMITS.inlineBytes
  )
}

/** What the task has produced so far. */
function resultContent(attempt: WorkerAttempt): readonly BlobRef[] {
  if (!isFinished(attempt)) return attempt.checkpoint === undefined ? [] : [attempt.checkpoint.content]
  const { files, fileList } = attempt.outcome
  return fileList === undefined ? files : [...files, fileList]
}

/** Totals of unsettled results, per coordinator, fair-share key and member. */
export interface UnsettledTotals {
  readonly coordinator: string
  /** see `chargedFor` */
  readonly charged: string
  readonly member: string | undefined
  results: number
  resultBytes: number
  /** memory size of their file lists */
  listBytes: number
  /** total price, units */
  exposure: bigint
  /** runs beyond the credit limit */
  extraRuns: number
  /** their share of `exposure`, units */
  extraExposure: bigint
}

export function emptyUnsettledTotals({
  coordinator,
  charged,
  member
}: UnsettledTotals | WorkerAttempt): UnsettledTotals {
  const none = { results: 0, resultBytes: 0, listBytes: 0, exposure: 0n, extraRuns: 0, extraExposure: 0n }
  return { coordinator, charged, member, ...none }
}

/** @param by 1 to add the result, -1 to remove it */
export function countResult(kept: UnsettledTotals, attempt: FinishedAttempt, by: 1 | -1): void {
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
 * Attempts by `localKey`, in lease order. Content is reference-counted incrementally, because coordinators request
 * files one at a time, from thousands of results or from one with 100,000 files.
 */
export class Attempts extends Map<string, WorkerAttempt> {
  /** called on every insertion and removal, to update the turn's totals */
  onCount: ((attempt: WorkerAttempt, by: 1 | -1) => void) | undefined
  /** separate index, so that turns do not scan the thousands of results an untrusted peer can leave */
  readonly unfinished = new Map<string, QueuedAttempt | StartedAttempt>()
  readonly kept = new Map<string, UnsettledTotals>()
  /** reference counts of finished attempts' inputs and outputs, by hash */
  readonly #needed = new Map<string, number>()
  /** reference counts of unfinished attempts' inputs, by hash and size */
  readonly #awaited = new Map<string, number>()
  /** reference counts of revealed outputs, by coordinator and hash */
  readonly #revealed = new Map<string, Map<string, number>>()
  /** finished attempts' inputs per fair-share key: reference counts and deduplicated bytes */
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

  /** Records a reveal, which authorizes the coordinator to fetch the result's content. */
  markRevealed(attempt: FinishedAttempt, now: number): void {
    if (attempt.shown === undefined) this.#countRevealed(attempt, 1)
    attempt.shown = (attempt.shown ?? 0) + 1
    attempt.shownAtMs = now
  }

  /**
   * Whether any attempt references this blob.
   * @param size its actual size. A lease must match it, or it could pin a large blob while declaring one byte
   */
  isReferenced(sha256: string, size?: number): boolean {
    return this.#needed.has(sha256) || (size !== undefined && this.#awaited.has(sizedKey({ sha256, size })))
  }

  /**
   * Whether a blob belongs to a result revealed to this coordinator. Nothing else is served: an app can leak its
   * result's hash, letting the coordinator fetch it without requesting or paying for it.
   */
  isRevealedTo(coordinator: string, sha256: string): boolean {
    return this.#revealed.get(coordinator)?.has(sha256) === true
  }

  /** Deduplicated size of the inputs pinned by one fair-share key's results. */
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
    if (pinsNoContent(attempt)) return
    if (!isFinished(attempt)) return add(this.#awaited, attemptContent(attempt), by, sizedKey)
    add(this.#needed, attemptContent(attempt), by)
    this.#countInput(attempt, by)
    if (attempt.shown !== undefined) this.#countRevealed(attempt, by)
  }

  #sum(attempt: WorkerAttempt, by: 1 | -1): void {
    this.onCount?.(attempt, by)
    if (!isFinished(attempt)) return
    const key = `${attempt.coordinator} ${attempt.charged}${attempt.member === undefined ? '' : `\0${attempt.member}`}`
    const kept = this.kept.get(key) ?? emptyUnsettledTotals(attempt)
    countResult(kept, attempt, by)
    if (kept.results > 0) this.kept.set(key, kept)
    else this.kept.delete(key)
  }

  #countRevealed(attempt: FinishedAttempt, by: 1 | -1): void {
    const shown = this.#revealed.get(attempt.coordinator) ?? new Map<string, number>()
    add(shown, resultContent(attempt), by)
    if (shown.size > 0) this.#revealed.set(attempt.coordinator, shown)
    else this.#revealed.delete(attempt.coordinator)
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
