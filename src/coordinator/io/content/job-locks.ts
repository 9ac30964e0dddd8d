import type { BlobRef, BorrowingStore, Clock, PutOptions } from '../../../model/services.ts'
import { ContentLocks } from '../../../storage/content-locks.ts'
import { GivenContent } from '../../../storage/given-content.ts'
import type { HashSet } from '../../../util/hash-set.ts'
import { UnacceptedFiles } from './unaccepted-files.ts'

/**
 * Content stays this long after it was uploaded, made or asked about, milliseconds: the record that names it may still
 * be on its way to the store.
 */
export const LOCK_MS = 600_000
/** Timed locks kept per job, and for uploads. */
const MAX_LOCKS = 100_000
/** Old locks go when so many new ones have come: each look for the oldest passes all that were removed lately. */
const LOCKS_PER_LOOK = 1000
/** Those of all jobs are looked at this often: one that waits would keep megabytes of them for good. */
const SWEEP_MS = LOCK_MS / 2
const UPLOADS = ''

/** Keeps content that no stored record names yet from being removed. */
export class JobContentLocks {
  /** they count against their senders until they are deleted here */
  readonly unaccepted = new UnacceptedFiles()
  /** by job: files of results whose bytes a worker has sent */
  readonly given = new GivenContent()
  readonly #clock: Clock
  /** when the lock of each hash ends, by job */
  readonly #until = new Map<string, Map<string, number>>()
  readonly #steps = new Map<string, Set<StepContent>>()
  /** content of the steps that run */
  readonly #locks = new ContentLocks()
  /** see `noting` */
  readonly #notes = new Set<HashSet>()
  #sweptAt = 0
  /** when content last came, or locks ended */
  #changedAt = -Infinity
  #isQuiet = false

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /**
   * Locks content for a while, for a job or as an upload. Resolves when no deletion of it is in progress: ask only then
   * whether it is here.
   */
  async lock(sha256: string, jobId = UPLOADS): Promise<void> {
    this.#lockForAWhile(sha256, jobId)
    await this.#locks.deletionEnded(sha256)
  }

  /** Locks content for as long as a step of a job works with it. */
  openStep(jobId: string, blobs: BorrowingStore): StepContent {
    const steps = this.#steps.get(jobId) ?? new Set()
    this.#steps.set(jobId, steps)
    const step: StepContent = new StepContent(blobs, this.#locks, handedOn => {
      const hashes = handedOn ?? this.#locks.lockedBy(step)
      // a job that has ended needs nothing any more
      if (steps.has(step)) for (const sha256 of hashes) this.#lockForAWhile(sha256, jobId)
      this.#locks.unlock(step, hashes)
      this.#noteChange()
      if (handedOn === undefined) steps.delete(step)
    })
    steps.add(step)
    return step
  }

  /** Ends all locks of a job that has ended. */
  releaseJob(jobId: string): void {
    this.#noteChange()
    const steps = this.#steps.get(jobId) ?? new Set()
    for (const used of this.#notes) {
      for (const step of steps) for (const sha256 of this.#locks.lockedBy(step)) used.add(sha256)
      for (const sha256 of this.#until.get(jobId)?.keys() ?? []) used.add(sha256)
    }
    for (const step of steps) this.#locks.unlock(step)
    steps.clear()
    this.#steps.delete(jobId)
    this.#until.delete(jobId)
  }

  /**
   * Adds to `used` what is locked, or ceases to be, while a pass deletes by that set. Its records may come after the
   * pass has looked: a stranger can name the output of another job in a long list of files, and let that job end then.
   */
  async noting(used: HashSet, pass: () => Promise<void>): Promise<void> {
    this.#notes.add(used)
    try {
      await pass()
    } finally {
      this.#notes.delete(used)
    }
  }

  /** True when there can be no leftovers: since the last ones went, no content has come and no job has ended. */
  isQuiet(): boolean {
    return this.#isQuiet
  }

  /** @param since when the pass began; it has spared what was locked then */
  noteLeftoversGone(since: number): void {
    this.#isQuiet = since - this.#changedAt > LOCK_MS
  }

  isLocked(sha256: string): boolean {
    if (this.#locks.isLocked(sha256)) return true
    const now = this.#clock.now()
    for (const ends of this.#until.values()) if ((ends.get(sha256) ?? 0) > now) return true
    return false
  }

  /**
   * Deletes content unless it is locked.
   * @param used what stays, also where it is only borrowed from this content so far
   */
  async delete(sha256: string, blobs: Pick<BorrowingStore, 'delete'>, used?: HashSet): Promise<void> {
    if (this.isLocked(sha256)) return
    await this.#locks.delete(sha256, async it => {
      await blobs.delete(it, part => used?.has(part) === true || this.isLocked(part))
      this.unaccepted.forget(it)
    })
  }

  #noteChange(): void {
    this.#changedAt = this.#clock.now()
    this.#isQuiet = false
  }

  #lockForAWhile(sha256: string, jobId: string): void {
    for (const used of this.#notes) used.add(sha256)
    const now = this.#clock.now()
    this.#noteChange()
    const ends = this.#until.get(jobId) ?? new Map<string, number>()
    this.#until.set(jobId, ends)
    const isKnown = ends.delete(sha256)
    ends.set(sha256, now + LOCK_MS)
    if (!isKnown && ends.size % LOCKS_PER_LOOK === 0) dropOld(ends, now)
    if (Math.abs(now - this.#sweptAt) < SWEEP_MS) return
    this.#sweptAt = now
    for (const ofJob of this.#until.values()) dropOld(ofJob, now)
  }
}

function dropOld(ends: Map<string, number>, now: number): void {
  for (const [oldest, until] of ends) {
    if (until > now && ends.size <= MAX_LOCKS) break
    ends.delete(oldest)
  }
}

/** Content that one step of a job fetches or makes. It stays locked while the step runs, and for a while after it. */
export class StepContent {
  readonly #blobs: BorrowingStore
  readonly #locks: ContentLocks
  readonly #release: (handedOn?: readonly string[]) => void
  #isClosed = false

  /** @param release ends these locks of the step; by default all, and the step */
  constructor(blobs: BorrowingStore, locks: ContentLocks, release: (handedOn?: readonly string[]) => void) {
    this.#blobs = blobs
    this.#locks = locks
    this.#release = release
  }

  /** Locks content and returns whether it is here. */
  async has(sha256: string): Promise<boolean> {
    await this.#lock(sha256)
    return await this.#blobs.has(sha256)
  }

  /** Locks content and returns its size, if it is here. */
  async size(sha256: string): Promise<number | undefined> {
    await this.#lock(sha256)
    return await this.#blobs.size(sha256)
  }

  /** Stores content and locks it. */
  async put(data: AsyncIterable<Uint8Array> | Uint8Array, options: Omit<PutOptions, 'lock'> = {}): Promise<BlobRef> {
    return await this.#blobs.put(data, Object.assign({}, options, { lock: (sha256: string) => this.#lock(sha256) }))
  }

  /** Resolves when no deletion of it is in progress: what is stored from then on stays. */
  async #lock(sha256: string): Promise<void> {
    // A step that fails does not wait for all that it was storing: a lock that came after its end would never go.
    // So it only says that there is a leftover.
    if (this.#isClosed) this.#release([])
    else await this.#locks.lock(this, sha256)
  }

  /** The step has posted an event that names this content; a timed lock is enough from here on. */
  handOn(content: readonly BlobRef[]): void {
    this.#release(content.map(({ sha256 }) => sha256))
  }

  close(): void {
    this.#isClosed = true
    this.#release()
  }
}
