import { type AllocatedWorker, type AllocatorAction, PoolAllocator } from '../../coordinator/pools/allocator.ts'
import { DemandEstimator, type GroupWorker, type JobDemand } from '../../coordinator/pools/demand.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { createSemaphore } from '../../util/limits/semaphore.ts'
import { errorMessage } from '../../model/errors.ts'
import type { PoolView } from '../../model/pool.ts'
import type { Clock } from '../../model/services.ts'
import type { Logger } from '../../util/logger.ts'
import type { JoinTokens } from '../join-tokens.ts'
import { poolFile, type PoolRecord, releaseAllocations, writePool } from './pool-file.ts'
import { SlurmClient, SlurmError } from './slurm.ts'
import { PoolWorkDirectory } from './work-directory.ts'

/** At shutdown a running sbatch gets this long, so that its job is in the queue before everything is cancelled. */
const CLOSE_GRACE_MS = 5000

export interface PoolContext {
  readonly dataDir: string
  readonly tokens: JoinTokens
  readonly clock: Clock
  readonly log: Logger
}

export type EphemeralWorkerView = GroupWorker & AllocatedWorker & { readonly name: string }

/** Performs the actions of one pool's allocator, one at a time. */
export class SlurmPool {
  readonly record: PoolRecord
  isDeleted = false
  readonly #context: PoolContext
  readonly #allocator: PoolAllocator
  readonly #slurm: SlurmClient
  readonly #directory: PoolWorkDirectory
  readonly #exclusive = createSemaphore(1)
  readonly #abort = new AbortController()
  #estimator = new DemandEstimator()
  #wanted = 0
  #saved = ''
  /** why the last step failed, such as a full disk */
  #fault: string | undefined
  #isStepping = false
  #isClosed = false

  constructor(context: PoolContext, record: PoolRecord) {
    this.record = record
    this.#context = context
    this.#allocator = new PoolAllocator(record.settings, record.allocator, context.clock.now())
    this.#slurm = new SlurmClient(record, this.#abort.signal)
    this.#directory = new PoolWorkDirectory(context.dataDir, record)
  }

  get view(): PoolView {
    const { status, size, allocations, lastError } = this.record.allocator
    return {
      ...this.record.settings,
      status,
      workersWanted: this.#wanted,
      workerSize: size,
      allocations: allocations.map(({ id, state, reason }) => ({ id, state, reason })),
      lastError: status === 'paused' ? lastError : (this.#fault ?? this.#allocator.outage ?? lastError),
      logDir: this.#directory.path
    }
  }

  canRun(job: JobDemand): boolean {
    return this.#estimator.canRun(job, this.record.allocator.size ?? {})
  }

  /** Takes in the current demand, and starts the next action unless one is running. */
  tick(jobs: readonly JobDemand[], workers: readonly EphemeralWorkerView[]): void {
    const { settings, allocator } = this.record
    const size = allocator.size ?? workers.find(worker => worker.size !== undefined)?.size ?? {}
    this.#wanted = this.#estimator.estimate(jobs, workers, size).workersWanted
    const byId = new Map(workers.map(worker => [worker.name.slice(settings.name.length + 1), worker]))
    this.#allocator.observe(this.#wanted, byId, this.#context.clock.now())
    if (this.#isStepping) return
    this.#isStepping = true
    void this.#exclusive(async () => await this.#step())
      .then(() => undefined, errorMessage)
      .then(fault => {
        if (fault !== undefined && fault !== this.#fault) this.#warn(fault)
        this.#fault = fault
        this.#isStepping = false
      })
  }

  async resume(): Promise<void> {
    await this.#exclusive(async () => {
      const { record } = this
      const { tokens } = this.#context
      if (record.allocator.status === 'removing') return
      if (tokens.tokenOf(record.tokenId) === undefined) record.tokenId = (await tokens.create(record.jobName)).id
      this.#estimator = new DemandEstimator()
      this.#allocator.resume()
      await this.#save()
    })
  }

  /** If Slurm cannot confirm at once that nothing is left, later ticks finish the removal. */
  async remove(): Promise<void> {
    await this.#exclusive(async () => {
      this.#allocator.remove(this.#context.clock.now())
      while (await this.#step());
    })
  }

  async close(): Promise<void> {
    this.#isClosed = true
    const timer = setTimeout(() => this.#abort.abort(), CLOSE_GRACE_MS)
    await this.#exclusive(async () => {
      clearTimeout(timer)
      await releaseAllocations(this.#context.dataDir, this.record)
    }).catch((error: unknown) => this.#warn(errorMessage(error)))
  }

  /** False if there was nothing to do. */
  async #step(): Promise<boolean> {
    if (this.#isClosed || this.isDeleted) return false
    const { tokens, clock } = this.#context
    const { tokenId, allocator } = this.record
    const token = tokens.tokenOf(tokenId)
    if (token === undefined) this.#allocator.pause('its join token was revoked')
    const action = this.#allocator.next(clock.now())
    // only a submission has to be durable first: a full disk must not keep allocations from being cancelled
    await this.#save().catch((error: unknown) => {
      if (action === undefined || action.kind === 'submit') throw error
    })
    if (allocator.status === 'removing' && token !== undefined) await tokens.revoke(tokenId)
    if (action === undefined) return false
    await this.#perform(action, token)
    await this.#save()
    return true
  }

  async #perform(action: AllocatorAction, token: string | undefined): Promise<void> {
    // the poll that follows a cancellation shows whether it worked
    const warn = (error: unknown): void => this.#warn(errorMessage(error))
    switch (action.kind) {
      case 'submit':
        return await this.#submit(token)
      case 'poll':
        // queued allocations need the current addresses after a restart
        if (this.record.allocator.status !== 'removing') await this.#prepareDirectory(token).catch(warn)
        return await this.#poll()
      case 'cancel':
        return await this.#slurm.cancel(action.ids, action.onlyIfQueued).catch(warn)
      case 'cancel-all':
        return await this.#slurm.cancelAll().catch(warn)
      case 'delete-pool':
        await this.#directory.remove().catch(warn)
        await removeFile(poolFile(this.#context.dataDir, this.record))
        this.isDeleted = true
    }
  }

  async #prepareDirectory(token: string | undefined): Promise<void> {
    if (token !== undefined) await this.#directory.writeToken(token)
    await this.#directory.pruneLogs(this.record.allocator.allocations.map(({ id }) => id))
  }

  async #submit(token: string | undefined): Promise<void> {
    const { clock, log } = this.#context
    try {
      await this.#prepareDirectory(token)
      const id = await this.#slurm.submit(this.#directory.job)
      this.#allocator.submitted(id, clock.now())
      log.info({ pool: this.record.settings.name, id }, 'submitted a Slurm job')
    } catch (error) {
      const message = errorMessage(error)
      this.#warn(message)
      if (error instanceof SlurmError && error.isInDoubt) this.#allocator.submissionInDoubt(message, clock.now())
      else this.#allocator.submissionRejected(message, clock.now())
    }
  }

  async #poll(): Promise<void> {
    const { clock } = this.#context
    const queue = await this.#slurm.list().catch(errorMessage)
    if (typeof queue === 'string') return this.#allocator.pollFailed(queue, clock.now())
    const failure = this.#allocator.polled(queue, clock.now())
    if (failure === undefined || this.record.allocator.status === 'removing') return
    const message = `Slurm job ${failure.id} ${failure.cause}: ${await this.#directory.describeLog(failure.id)}`
    this.#warn(message)
    this.#allocator.allocationFailed(message, clock.now())
  }

  async #save(): Promise<void> {
    const text = JSON.stringify([this.record.tokenId, this.record.allocator])
    if (text !== this.#saved && !this.isDeleted) await writePool(this.#context.dataDir, this.record)
    this.#saved = text
  }

  #warn(message: string): void {
    this.#context.log.warn({ pool: this.record.settings.name }, message)
  }
}
