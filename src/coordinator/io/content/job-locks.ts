import type { BlobRef, BorrowingStore, ChunkStore, Clock, PutOptions } from '../../../model/services.ts'
import { ContentLocks } from '../../../storage/content-locks.ts'
import { ContentProvenance } from '../../../storage/content-provenance.ts'
import type { HashSet } from '../../../util/hash-set.ts'
import { UnacceptedFiles } from './unaccepted-files.ts'

/**
 * Grace period after a blob is uploaded, produced or queried, during which the record that references it may not be
 * stored yet.
 */
export const LOCK_MS = 600_000
/** Timed locks kept per job, and for uploads. */
const MAX_LOCKS = 100_000
/** New locks between evictions. Batched because finding a Map's oldest entry scans recently deleted ones. */
const LOCKS_PER_EVICTION = 1000
/** Interval of the sweep over all jobs; an idle job would otherwise retain megabytes of expired locks. */
const SWEEP_MS = LOCK_MS / 2
const UPLOADS = ''

/** Protects blobs from garbage collection until a stored record references them. */
export class JobContentLocks {
  /** charged to their senders until deleted here */
  readonly unaccepted = new UnacceptedFiles()
  /** result files that a worker actually transferred, by job */
  readonly given = new ContentProvenance()
  readonly #clock: Clock
  /** lock expiry, by job and hash */
  readonly #expiries = new Map<string, Map<string, number>>()
  readonly #steps = new Map<string, Set<StepContent>>()
  /** locks of running steps */
  readonly #locks = new ContentLocks()
  /** see `withWriteBarrier` */
  readonly #liveSets = new Set<HashSet>()
  #sweptAt = 0
  /** when a blob was last added or a lock released */
  #changedAt = -Infinity
  #isQuiet = false

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /**
   * Takes a timed lock for a job or upload. Resolves once any deletion in progress is done; check for existence only
   * after that.
   */
  async lock(sha256: string, jobId = UPLOADS): Promise<void> {
    this.#takeTimedLock(sha256, jobId)
    await this.#locks.deletionEnded(sha256)
  }

  /** Locks blobs for the duration of a job step. */
  openStep(jobId: string, blobs: ChunkStore): StepContent {
    const steps = this.#steps.getOrInsertComputed(jobId, () => new Set())
    const step: StepContent = new StepContent(blobs, this.#locks, handedOn => {
      const hashes = handedOn ?? this.#locks.lockedBy(step)
      // no grace period if the job has ended
      if (steps.has(step)) for (const sha256 of hashes) this.#takeTimedLock(sha256, jobId)
      this.#locks.unlock(step, hashes)
      this.#noteChange()
      if (handedOn === undefined) steps.delete(step)
    })
    steps.add(step)
    return step
  }

  async withStep<T>(jobId: string, blobs: ChunkStore, work: (content: StepContent) => Promise<T>): Promise<T> {
    const content = this.openStep(jobId, blobs)
    return await work(content).finally(() => content.close())
  }

  releaseJob(jobId: string): void {
    this.#noteChange()
    const steps = this.#steps.get(jobId) ?? new Set()
    for (const used of this.#liveSets) {
      for (const step of steps) for (const sha256 of this.#locks.lockedBy(step)) used.add(sha256)
      for (const sha256 of this.#expiries.get(jobId)?.keys() ?? []) used.add(sha256)
    }
    for (const step of steps) this.#locks.unlock(step)
    steps.clear()
    this.#steps.delete(jobId)
    this.#expiries.delete(jobId)
  }

  /**
   * Write barrier: adds to `used` every blob locked or released during a deletion pass, as its records may be stored
   * after the mark phase. Otherwise an untrusted worker could get another job's output deleted by listing it in a long
   * result and ending that job.
   */
  async withWriteBarrier(used: HashSet, pass: () => Promise<void>): Promise<void> {
    this.#liveSets.add(used)
    try {
      await pass()
    } finally {
      this.#liveSets.delete(used)
    }
  }

  /** True if there can be no orphans: no blob has arrived and no job has ended since the last sweep. */
  isQuiet(): boolean {
    return this.#isQuiet
  }

  /** @param since start of the sweep, which skipped the blobs locked then */
  recordSweep(since: number): void {
    this.#isQuiet = since - this.#changedAt > LOCK_MS
  }

  isLocked(sha256: string): boolean {
    if (this.#locks.isLocked(sha256)) return true
    const now = this.#clock.now()
    for (const expiries of this.#expiries.values()) if ((expiries.get(sha256) ?? 0) > now) return true
    return false
  }

  /**
   * Deletes a blob unless it is locked.
   * @param used blobs to preserve, including those that borrow their bytes from this one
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

  #takeTimedLock(sha256: string, jobId: string): void {
    for (const used of this.#liveSets) used.add(sha256)
    const now = this.#clock.now()
    this.#noteChange()
    const expiries = this.#expiries.getOrInsertComputed(jobId, () => new Map<string, number>())
    const isKnown = expiries.delete(sha256)
    expiries.set(sha256, now + LOCK_MS)
    if (!isKnown && expiries.size % LOCKS_PER_EVICTION === 0) evictLocks(expiries, now)
    if (Math.abs(now - this.#sweptAt) < SWEEP_MS) return
    this.#sweptAt = now
    for (const ofJob of this.#expiries.values()) evictLocks(ofJob, now)
  }
}

function evictLocks(expiries: Map<string, number>, now: number): void {
  for (const [oldest, until] of expiries) {
    if (until > now && expiries.size <= MAX_LOCKS) break
    expiries.delete(oldest)
  }
}

/** Blobs that a job step fetches or produces. They stay locked during the step and a grace period. */
export class StepContent {
  readonly store: ChunkStore
  /** for a step that outlasts a full disk; see `JobWaits.spaceWaiter` */
  waitForSpace: PutOptions['waitForSpace']
  readonly #locks: ContentLocks
  readonly #release: (handedOn?: readonly string[]) => void
  #isClosed = false

  /** @param release releases the given locks; by default, releases all and closes the step */
  constructor(blobs: ChunkStore, locks: ContentLocks, release: (handedOn?: readonly string[]) => void) {
    this.store = blobs
    this.#locks = locks
    this.#release = release
  }

  /** Locks a blob and returns whether it exists. */
  async has(sha256: string): Promise<boolean> {
    await this.#lock(sha256)
    return await this.store.has(sha256)
  }

  /** Locks a blob and returns its size, if it exists. */
  async size(sha256: string): Promise<number | undefined> {
    await this.#lock(sha256)
    return await this.store.size(sha256)
  }

  /** Stores content and locks it. */
  async put(data: AsyncIterable<Uint8Array> | Uint8Array, options: Omit<PutOptions, 'lock'> = {}): Promise<BlobRef> {
    const own = { lock: (sha256: string) => this.#lock(sha256), waitForSpace: this.waitForSpace }
    return await this.store.put(data, Object.assign({}, options, own))
  }

  /** Resolves once any deletion in progress is done, so later writes are safe. */
  async #lock(sha256: string): Promise<void> {
    // A failed step does not await its writes, and a lock taken after closing would leak. Only flag a possible orphan.
    if (this.#isClosed) this.#release([])
    else await this.#locks.lock(this, sha256)
  }

  /** Downgrades to a timed lock, once the step has posted an event that references these blobs. */
  handOff(content: readonly BlobRef[]): void {
    this.#release(content.map(({ sha256 }) => sha256))
  }

  close(): void {
    this.#isClosed = true
    this.#release()
  }
}
