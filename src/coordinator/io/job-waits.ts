// Waits out faults on the coordinator's side that pass by themselves: a full disk, or a server that is away.
import { delay, type IdleTimer, idleTimer } from '#timers'
import { watchOutages } from '../../data/sources/outages.ts'
import { admittedBytes } from '../../fs/disk-reserve.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import { jobEnded } from '../../model/states.ts'
import { MIB } from '../../model/units.ts'
import { COORDINATOR_DISK_FULL } from '../scheduling/filters.ts'
import type { OpenedLocation, StorageIo } from './storage-io.ts'
import { asNightshiftError } from '../../model/errors.ts'

const MAX_WAIT_MS = 24 * 3_600_000
const POLL_MS = { min: 2000, max: 60_000 }
/** A wait that nothing has renewed for this long has lost its step. */
const ABANDONED_MS = 5 * POLL_MS.max
/** With more than this above the reserve, a step that fills the disk is too large, and waiting cannot help. */
const LOW_SPACE_BYTES = 64 * MIB
const DISK = 'disk'

type Services = Pick<StorageIo, 'state' | 'clock' | 'reserve' | 'post'>

interface Wait {
  readonly since: number
  readonly why: Reason
  readonly abandoned: IdleTimer
}

export function lackedSpace(step: PromiseSettledResult<unknown>): boolean {
  return step.status === 'rejected' && asNightshiftError(step.reason).code === 'NS_E_DISK'
}

/** Tells the core why a job waits, so that it leases nothing and blames nobody meanwhile. */
export class JobWaits {
  readonly #services: Services
  /** by job and cause */
  readonly #waits = new Map<string, Map<string, Wait>>()
  /** by job's record: the places that have answered it */
  readonly #answered = new WeakMap<object, Set<string>>()
  /** jobs that got past their first requests before this process started */
  readonly #resumed: ReadonlySet<string>

  constructor(services: Services) {
    this.#services = services
    const started = [...services.state.unfinishedJobs].filter(({ record }) => record.state !== 'SUBMITTED')
    this.#resumed = new Set(started.map(({ record }) => record.id))
  }

  /** Makes the requests to a place wait while its server is away. One that has never answered may be mistyped. */
  watching(jobId: string, { store, name }: OpenedLocation): OpenedLocation {
    const record = this.#services.state.jobs.get(jobId)?.record
    if (record === undefined) return { store, name }
    const answered = this.#answered.getOrInsertComputed(record, () => new Set())
    const watched = watchOutages(store, {
      onAnswer: () => {
        answered.add(name)
        this.#end(jobId, name)
      },
      waitOut: async (fault, signal) => {
        if (!answered.has(name) && !this.#resumed.has(jobId)) return false
        const text = `${name} is unavailable (${fault}); the job waits for up to a day, and resumes automatically`
        return await this.#pause(jobId, name, reason('STORAGE_UNAVAILABLE', text), signal)
      }
    })
    return { store: watched, name }
  }

  /**
   * Runs a step once the disk has space, and again if it fails because the disk is full.
   * @param lackedSpace tells that from its outcome; without it, the step runs once
   */
  async withDiskSpace<T>(
    jobId: string,
    signal: AbortSignal,
    step: () => Promise<T>,
    lackedSpace?: (outcome: PromiseSettledResult<T>) => boolean
  ): Promise<T> {
    const pause = async (): Promise<boolean> => await this.#pause(jobId, DISK, COORDINATOR_DISK_FULL, signal)
    try {
      for (;;) {
        let mayWait = true
        while (mayWait && this.#services.state.isFull === true) mayWait = await pause()
        if (lackedSpace === undefined) this.#end(jobId, DISK)
        const [outcome] = await Promise.allSettled([step()])
        const isPassing = lackedSpace?.(outcome) === true && (await this.#spareBytes()) < LOW_SPACE_BYTES
        if (isPassing && (await pause())) continue
        if (outcome.status === 'rejected') throw outcome.reason
        return outcome.value
      }
    } finally {
      this.#end(jobId, DISK)
    }
  }

  /**
   * For the writes of a step whose output stays with its job, so that it cannot start again. They wait if other
   * programs have taken space since this call. Otherwise the job is too large, and waiting would keep the disk full.
   */
  async spaceWaiter(jobId: string, signal: AbortSignal): Promise<() => Promise<boolean>> {
    const spareButForUs = async (): Promise<number> => (await this.#spareBytes()) + admittedBytes()
    const atStart = await spareButForUs()
    return async () => {
      let mayWait = atStart - (await spareButForUs()) > LOW_SPACE_BYTES
      while (mayWait) {
        mayWait = await this.#pause(jobId, DISK, COORDINATOR_DISK_FULL, signal)
        if ((await this.#spareBytes()) > LOW_SPACE_BYTES) break
      }
      this.#end(jobId, DISK)
      return mayWait
    }
  }

  async #spareBytes(): Promise<number> {
    return await this.#services.reserve.spareBytes().catch(() => Infinity)
  }

  /** Sleeps until the next try. False if the job has ended, or has waited too long. */
  async #pause(jobId: string, cause: string, why: Reason, signal: AbortSignal): Promise<boolean> {
    const { state, clock } = this.#services
    const wait = this.#waits.get(jobId)?.get(cause)
    const waitedMs = clock.now() - (wait?.since ?? clock.now())
    if (jobEnded(state.jobs.get(jobId)?.record.state ?? 'CANCELLED') || waitedMs >= MAX_WAIT_MS) {
      this.#end(jobId, cause)
      return false
    }
    if (wait === undefined) {
      const abandoned = idleTimer(() => this.#end(jobId, cause), ABANDONED_MS)
      const waits = this.#waits.get(jobId) ?? new Map<string, Wait>()
      this.#waits.set(jobId, waits.set(cause, { since: clock.now(), why, abandoned }))
      this.#report(jobId)
    } else wait.abandoned.restart()
    await delay(Math.min(POLL_MS.max, Math.max(POLL_MS.min, waitedMs / 10)), signal)
    return true
  }

  #end(jobId: string, cause: string): void {
    const waits = this.#waits.get(jobId)
    const wait = waits?.get(cause)
    if (waits === undefined || wait === undefined) return
    wait.abandoned.cancel()
    waits.delete(cause)
    if (waits.size === 0) this.#waits.delete(jobId)
    this.#report(jobId)
  }

  #report(jobId: string): void {
    const [first] = this.#waits.get(jobId)?.values() ?? []
    this.#services.post({ kind: 'job-waits', jobId, why: first?.why })
  }
}
