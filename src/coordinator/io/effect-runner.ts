import { expectManyListeners } from '#timers'
import { createSemaphore, type Semaphore } from '../../util/limits/semaphore.ts'
import { asNightshiftError, errorMessage, errorView, NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import type { ChunkStore } from '../../model/services.ts'
import { jobFinal } from '../../model/states.ts'
import { attemptKey } from '../../model/task.ts'
import type { Message } from '../../protocol/control.ts'
import { RateLimitedLog } from '../../util/rate-limited-log.ts'
import type { CoordinatorEffect } from '../effects.ts'
import type { Job } from '../job-state.ts'
import type { Turn } from '../turn.ts'
import { assembleJob } from './assemble.ts'
import { removeStagingAreas } from './buckets/staging.ts'
import { CheckpointTransfers } from './checkpoint-transfers.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import { removeJobContent, collectContentGarbage } from './content/job-content.ts'
import { ingestJob } from './ingest.ts'
import { storeReceipt } from './job-receipt.ts'
import { partitionJob } from './partition.ts'
import { platformOfEngine } from './run-engine.ts'
import { runReference, runResultChecker } from './reference-run.ts'
import { deliverOutputs } from './deliver.ts'
import { fetchInput } from './fetch-input.ts'
import { fetchResultFiles, readPaidChunks } from './result-files.ts'
import { acquireUserPermit } from './user-permits.ts'
import { checkClaim, logIgnoredFiles } from './compare-results.ts'
import { rest } from '../../util/time-slicing.ts'
import { readConsumed } from './consumed-events.ts'
import { GROWTH_USER } from '../memory-growth.ts'
import { resolveSettings } from './submit.ts'
import { lackedSpace } from './job-waits.ts'

/** Concurrent steps per user and kind. Each holds data in memory while it waits for a slow server or a sandbox. */
const STEP_CONCURRENCY = { 'fetch-input': 16, deliver: 16, partition: 8, ingest: 8, assemble: 8 } as const

type Step = (job: Job, signal: AbortSignal) => Promise<void>

function fetchKey({ jobId, chunk, value }: Extract<CoordinatorEffect, { readonly value: string }>): string {
  return `${jobId}/${chunk}/${value}`
}

/** Executes the output of turns: sends messages and runs job steps. */
export class EffectRunner {
  readonly #io: CoordinatorIo
  readonly #notes: RateLimitedLog
  /** aborts a job's running steps */
  readonly #steps = new Map<string, AbortController>()
  /** running result fetches and their keys */
  readonly #fetches = new Map<AbortController, string>()
  /** open jobs whose consumed events are being read, and whether another read was requested since */
  readonly #releasing = new Map<string, boolean>()
  readonly #checkpoints: CheckpointTransfers
  readonly #work = new Set<Promise<void>>()
  readonly #closing = new AbortController()
  /** jobs awaiting content cleanup; ids only, so that removed jobs can be freed */
  readonly #ended: string[] = []
  readonly #cleanupQueue = createSemaphore(1)
  /** serialized, as passes modify the same, possibly large, lists */
  readonly #gcQueue = createSemaphore(1)
  readonly #stagingQueue = createSemaphore(1)
  /** the queues in which a pass waits to begin */
  readonly #withPassQueued = new Set<Semaphore>()

  constructor(io: CoordinatorIo) {
    this.#io = io
    this.#checkpoints = new CheckpointTransfers(io)
    this.#notes = new RateLimitedLog(io.log)
    // each queued receipt adds a listener
    expectManyListeners(this.#closing.signal)
  }

  /** Call once the turn's writes are durable. */
  async run(turn: Turn): Promise<void> {
    await Promise.all(turn.sends.map(async ({ peer, message }) => await this.#inlineInput(peer, message)))
    for (const { peer, message } of turn.sends) this.#io.transport.send(peer, message)
    for (const effect of turn.effects) this.#runEffect(effect)
  }

  /** Aborts all steps. Jobs resume at the next start. */
  async close(): Promise<void> {
    const reason = new NightshiftError('NS_E_ABORTED', 'the coordinator is shutting down')
    this.#closing.abort(reason)
    for (const steps of this.#steps.values()) steps.abort(reason)
    await Promise.allSettled([...this.#work, this.#io.storage.stopAll()])
  }

  /** Inlines a small chunk in its lease to save a fetch. */
  async #inlineInput(peer: string, { lease }: Message): Promise<void> {
    const { state, storage } = this.#io
    if (lease !== undefined) storage.direct(state.jobs.get(lease.attempt?.jobId ?? ''))?.input.prepareLease(peer, lease)
    const input = lease?.input
    if (input === undefined || input.size > LIMITS.inlineBytes || input.size === 0) return
    const content = await this.#io.blobs.content(input.sha256.toHex()).catch(() => undefined)
    if (content instanceof Uint8Array) input.inline = Uint8Array.from(content)
  }

  #runEffect(effect: CoordinatorEffect): void {
    const io = this.#io
    switch (effect.kind) {
      case 'changed':
        return io.changes.notify(effect.jobId)
      case 'note':
        return this.#notes.write(effect.level, effect.about, effect.text)
      case 'log':
        return io.logs.add(effect.attempt, effect.worker, effect.stream, effect.text)
      case 'stop':
        return this.#stopJob(effect.jobId)
      case 'make-receipt':
        return this.#makeReceipt(effect.jobId)
      case 'tidy':
        this.#collectGarbage()
        return this.#removeDirectData()
      case 'fetch-input':
        return this.#startLimitedStep(effect, async (job, signal) => {
          const input = await fetchInput(io, job, signal)
          if (!signal.aborted) io.post({ kind: 'input-fetched', jobId: effect.jobId, ...input })
        })
      case 'partition':
        return this.#startLimitedStep(effect, async (job, signal) => await partitionJob(io, job, effect.run, signal))
      case 'ingest':
        return this.#ingest(effect)
      case 'assemble':
        return this.#startLimitedStep(effect, async (job, signal) => {
          const assembled = await assembleJob(io, job, signal)
          signal.throwIfAborted()
          io.post({ kind: 'assembled', jobId: effect.jobId, ...assembled })
        })
      case 'deliver':
        return this.#startLimitedStep(effect, async (job, signal) => {
          await deliverOutputs(io, job, signal)
          if (!signal.aborted) io.post({ kind: 'delivered', jobId: effect.jobId })
        })
      case 'run-reference':
        return this.#startStep(
          effect.attempt.jobId,
          async (job, signal) => {
            if (effect.delayMs !== undefined) await rest(effect.delayMs)
            const storage = io.storage.of(job)
            await storage.awaitSpaceForRun(effect.attempt.chunk, signal)
            await storage.withChunk(effect.attempt.chunk, async store => {
              const outcome = await io.waits.withDiskSpace(
                job.record.id,
                signal,
                async () => await runReference(io, job, store, effect, signal),
                run => run.status === 'fulfilled' && !run.value.ok && run.value.reason.code === 'DISK_FULL'
              )
              await io.blobs.sync()
              io.post({ kind: 'reference-done', attempt: effect.attempt, outcome })
            })
          },
          () => io.log.error({ attempt: attemptKey(effect.attempt) }, 'a reference run could not be started')
        )
      case 'grow-memory':
        return this.#startStep(
          effect.jobId,
          async job => {
            const update = {
              ...(await resolveSettings(io, job, { memoryMiB: effect.memoryMiB })),
              isGrowth: true
            } as const
            await io.request({ kind: 'update', jobId: effect.jobId, user: GROWTH_USER, update })
          },
          // the next task that runs out asks again
          error => io.log.warn({ err: error, job: effect.jobId }, 'the memory limit was not raised')
        )
      case 'log-ignored-files':
        return this.#startStep(
          effect.attempt.jobId,
          async job => await logIgnoredFiles(io, job, effect),
          error => io.log.warn({ err: error, attempt: attemptKey(effect.attempt) }, 'unverified files were not logged')
        )
      case 'check-results':
        return this.#startStep(
          effect.jobId,
          async (job, signal) => {
            const check = async (store: ChunkStore) =>
              await runResultChecker(io, job, store, effect.chunk, effect.results, signal)
            const checked = await io.storage.of(job).withChunk(effect.chunk, check)
            if (!signal.aborted) io.post(checked)
          },
          ({ message: text }) => {
            const { jobId, chunk, results } = effect
            const values = results.map(({ value }) => value)
            io.post({ kind: 'results-checked', jobId, chunk, values, text, unavailableAt: [] })
          }
        )
      case 'check-claim':
        // not a step of its job, which may have ended
        return this.#track(
          checkClaim(io, effect.claim, this.#closing.signal).then(checked => io.post(checked)),
          error => {
            if (!this.#closing.signal.aborted)
              io.post({ kind: 'claim-checked', agrees: false, text: errorMessage(error) })
          }
        )
      case 'read-paid':
        return this.#startStep(effect.jobId, async (_, signal) => {
          const read = await readPaidChunks(io.store, effect)
          if (!signal.aborted) io.post({ kind: 'paid-read', jobId: effect.jobId, read })
        })
      case 'read-consumed':
        return this.#readConsumed(effect.jobId, effect.bytes)
      case 'fetch-results':
        return this.#fetchResults(effect)
      case 'fetch-checkpoint':
        return this.#startStep(effect.attempt.jobId, async (_, signal) => await this.#checkpoints.fetch(effect, signal))
      case 'delete-checkpoint':
        // at once, since each interval brings another; no other record refers to a checkpoint
        return this.#cleanUp(this.#cleanupQueue, async () => await io.blobs.delete(effect.content.sha256))
      case 'accept-files':
        for (const { sha256 } of effect.files) io.locks.unaccepted.forget(sha256)
        return
      case 'stop-fetch':
        for (const [stop, key] of this.#fetches) if (key === fetchKey(effect)) stop.abort()
    }
  }

  /** The steps of a direct job last as long as it runs, so they take no permit. */
  #ingest(effect: Extract<CoordinatorEffect, { readonly kind: 'ingest' }>): void {
    const io = this.#io
    const direct = io.storage.direct(io.state.jobs.get(effect.jobId))
    if (direct === undefined)
      return this.#startLimitedStep(effect, async (job, signal) => await ingestJob(io, job, signal))
    this.#startStep(effect.jobId, async (_, signal) => await direct.input.feed(signal))
    this.#startStep(effect.jobId, async (_, signal) => await direct.drain(signal))
  }

  /** A request during a read is repeated after it, since that read may have seen an older cursor. */
  #readConsumed(jobId: string, bytes?: number): void {
    if (this.#releasing.has(jobId)) {
      this.#releasing.set(jobId, true)
      return
    }
    this.#startStep(jobId, async ({ record }) => {
      this.#releasing.set(jobId, false)
      try {
        const read = await readConsumed(this.#io, record, bytes)
        if (read === undefined) return
        this.#io.post(read)
        if (bytes !== undefined) this.#collectGarbage()
      } finally {
        const isRequested = this.#releasing.get(jobId) === true
        this.#releasing.delete(jobId)
        // without `bytes`, as the request for disk space is periodic
        if (isRequested && !this.#closing.signal.aborted) this.#readConsumed(jobId)
      }
    })
  }

  #fetchResults(effect: Extract<CoordinatorEffect, { readonly kind: 'fetch-results' }>): void {
    const io = this.#io
    const { jobId, chunk, value, from } = effect
    const stop = new AbortController()
    this.#startStep(
      jobId,
      async (job, signal) => {
        this.#fetches.set(stop, fetchKey(effect))
        const until = AbortSignal.any([signal, stop.signal])
        const fetch = async (store: ChunkStore) => await fetchResultFiles(io, store, effect, until)
        await io.storage
          .of(job)
          .withChunk(chunk, fetch)
          .finally(() => this.#fetches.delete(stop))
      },
      error => {
        io.log.error({ err: error, job: jobId, chunk }, 'results could not be stored')
        io.post({ kind: 'results-stored', jobId, chunk, value, stored: false, unavailableAt: [...from] })
      }
    )
  }

  #startLimitedStep(
    { jobId, kind }: { readonly jobId: string; readonly kind: keyof typeof STEP_CONCURRENCY },
    step: Step
  ): void {
    this.#startStep(jobId, async (job, signal) => {
      const { user, spec } = job.record
      const platform = kind === 'partition' || kind === 'assemble' ? platformOfEngine(kind, spec) : ''
      const name = `step ${user} ${kind} ${platform}`
      // abortable, so that the queue does not retain a removed job
      const release = await acquireUserPermit(this.#io, name, STEP_CONCURRENCY[kind], signal)
      try {
        signal.throwIfAborted()
        const run = async (): Promise<void> => await step(job, signal)
        if (kind === 'deliver') await run()
        // the other steps cannot start again, so their writes wait
        else await this.#io.waits.withDiskSpace(jobId, signal, run, kind === 'assemble' ? lackedSpace : undefined)
      } finally {
        release()
      }
    })
  }

  /** @param onError default: the job fails */
  #startStep(
    jobId: string,
    step: Step,
    onError: (error: NightshiftError) => void = error =>
      this.#io.post({ kind: 'step-failed', jobId, error: errorView(error) })
  ): void {
    const job = this.#io.state.jobs.get(jobId)
    if (job === undefined) return
    const steps = this.#steps.getOrInsertComputed(jobId, () => new AbortController())
    const { signal } = steps
    this.#track(step(job, signal), error => {
      if (!signal.aborted) onError(asNightshiftError(error))
    })
  }

  #stopJob(jobId: string): void {
    const { state, logs, locks } = this.#io
    this.#steps.get(jobId)?.abort(new NightshiftError('NS_E_ABORTED', 'the job has ended'))
    this.#steps.delete(jobId)
    logs.ended(jobId)
    this.#track(this.#io.storage.stop(jobId), () => undefined)
    const job = state.jobs.get(jobId)
    if (job === undefined) return
    if (jobFinal(job.record)) job.chunks = []
    locks.releaseJob(jobId)
    this.#ended.push(jobId)
    if (this.#ended.length === 1) this.#removeContent()
  }

  /** Passes are serialized and cover all jobs ended so far, since each must mark possibly millions of live files. */
  #removeContent(): void {
    this.#cleanUp(this.#cleanupQueue, async signal => {
      const jobs = this.#ended.splice(0).flatMap(id => this.#io.state.jobs.get(id) ?? [])
      await removeJobContent(this.#io, jobs, signal)
      if (jobs.some(({ record }) => record.direct !== undefined)) this.#removeDirectData()
    })
  }

  /** Staging keys have a queue of their own, since a bucket may be slow. */
  #removeDirectData(): void {
    this.#cleanUp(this.#cleanupQueue, async () => await this.#io.storage.removeWindows())
    this.#queuePass(this.#stagingQueue, removeStagingAreas)
  }

  /** A failed receipt stays due and is retried at the next start. */
  #makeReceipt(jobId: string): void {
    this.#track(storeReceipt(this.#io, jobId, this.#closing.signal), error => {
      if (!this.#closing.signal.aborted)
        this.#io.log.error({ err: error, job: jobId }, 'the receipt of a job could not be made')
    })
  }

  #collectGarbage(): void {
    this.#queuePass(this.#gcQueue, collectContentGarbage)
  }

  /** Requests coalesce into one queued pass. */
  #queuePass(queue: Semaphore, pass: (io: CoordinatorIo, signal: AbortSignal) => Promise<void>): void {
    if (this.#withPassQueued.has(queue)) return
    this.#withPassQueued.add(queue)
    this.#cleanUp(queue, async signal => {
      this.#withPassQueued.delete(queue)
      await pass(this.#io, signal)
    })
  }

  #cleanUp(enqueue: Semaphore, work: (signal: AbortSignal) => Promise<void>): void {
    const { signal } = this.#closing
    const done = enqueue(async () => {
      if (!signal.aborted) await work(signal)
    })
    this.#track(done, error => {
      // the event loop stops before the steps; the next start resumes this
      if (signal.aborted || asNightshiftError(error).code === 'NS_E_ABORTED') return
      this.#io.log.error({ err: error }, 'garbage collection failed')
    })
  }

  /** `close` waits for this work. */
  #track(work: Promise<void>, onError: (error: unknown) => void): void {
    const tracked = work.catch(onError).finally(() => this.#work.delete(tracked))
    this.#work.add(tracked)
  }
}
