import { createHash } from 'node:crypto'
import { finishCoordinatorTurn, handleCoordinatorEvent } from '../../../src/coordinator/coordinator.ts'
import type { CoordinatorEffect, ResultToCheck } from '../../../src/coordinator/effects.ts'
import type { CoordinatorEvent } from '../../../src/coordinator/events.ts'
import { loadCoordinator, openingTransfer } from '../../../src/coordinator/restore.ts'
import { findAttempt } from '../../../src/coordinator/scheduling/attempts.ts'
import type { Job, JobRecord } from '../../../src/coordinator/job-state.ts'
import type { CoordinatorConfig, CoordinatorState } from '../../../src/coordinator/state.ts'
import { JOBS, RESULTS } from '../../../src/coordinator/tables.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import type { FileRef } from '../../../src/model/files.ts'
import { LIMITS } from '../../../src/model/limits.ts'
import type { BlobRef, Signer, Write } from '../../../src/model/services.ts'
import { jobEnded, jobFinal } from '../../../src/model/states.ts'
import { attemptKey } from '../../../src/model/task.ts'
import type { Message } from '../../../src/protocol/control.ts'
import { MemoryArchive } from '../../support/archive.ts'
import { paidRead, reusableResults, taskRef } from '../jobs.ts'
import type { CoordinatorBehaviour } from './behaviours.ts'
import { CoordinatorAudit } from './coordinator-audit.ts'
import { maintainLedger } from './ledger-maintenance.ts'
import { SimulatedProcess } from './process.ts'
import { simulatedSigner } from './signer.ts'
import { type AppShape, simulatedCheckerVerdict, correctResult } from './truth.ts'
import { reportedHistory, WarmProcesses } from '../warm-processes.ts'
import { must } from './violation.ts'
import type { World } from './world.ts'

const OPENING = 10n ** 15n

/** A submitted job. */
export interface Submission {
  readonly record: JobRecord
  readonly app: AppShape
  readonly chunks: number
  /** Whether the submission was acknowledged. */
  accepted: boolean
}

/** A coordinator core with simulated engines, blob store, reference runs and user. */
export class SimulatedCoordinator extends SimulatedProcess<CoordinatorEvent, Turn> {
  state: CoordinatorState | undefined
  readonly submissions = new Map<string, Submission>()
  readonly behaviour: CoordinatorBehaviour
  readonly audit: CoordinatorAudit
  readonly signer: Signer
  readonly #config: CoordinatorConfig
  /** How often each job has ended. */
  readonly #ends = new Map<string, number>()
  readonly #processes = new WarmProcesses()
  readonly #blobs = new Set<string>()
  readonly #unsynced = new Set<string>() // lost on a crash
  /** survives the process, as its disk does */
  readonly archive = new MemoryArchive()
  #maintenance: AbortController | undefined
  /** Reveals whose content is in transit. */
  readonly #revealsInTransit = new Set<string>()

  constructor(world: World, name: string, config: CoordinatorConfig, behaviour: CoordinatorBehaviour) {
    super(world, name)
    this.#config = config
    this.behaviour = behaviour
    this.signer = simulatedSigner(name)
    this.audit = new CoordinatorAudit(this)
    world.network.join(name, {
      alive: () => this.alive,
      pausedUntil: () => this.pausedUntil,
      onUp: peer => {
        this.post({ kind: 'peer-up', peer, role: 'worker' })
      },
      onDown: peer => {
        this.post({ kind: 'peer-down', peer })
      },
      onMessage: (peer, message) => {
        this.#receive(peer, message)
      }
    })
  }

  /** Submits a job, retrying until it is accepted. */
  submit(submission: Submission): void {
    this.submissions.set(submission.record.id, submission)
    this.#offer(submission)
  }

  #offer(submission: Submission): void {
    const { record } = submission
    if (submission.accepted) return
    this.world.after(500, () => {
      this.#offer(submission)
    })
    if (!this.alive || this.paused) return
    if (this.disk.peek(JOBS.key(record.id)) !== undefined) submission.accepted = true
    // The core takes ownership of the record, so each try passes a copy.
    else
      this.request({ kind: 'submit', record: { ...record } }, refused => {
        if (refused === undefined) submission.accepted = true
      })
  }

  protected async load(): Promise<void> {
    this.#unsynced.clear()
    this.#revealsInTransit.clear()
    const state = await loadCoordinator(
      this.disk,
      { signer: this.signer, bootId: this.world.dice.word().toString(16).padStart(32, '0') },
      this.#config,
      this.now()
    )
    await openingTransfer(this.disk, state, OPENING, this.now())
    this.state = state
    this.audit.onLoaded(state)
  }

  protected begin(now: number): Turn {
    return new Turn(this.#core(), now)
  }
  protected step(turn: Turn, event: CoordinatorEvent): void {
    handleCoordinatorEvent(turn, event)
  }
  protected finish(turn: Turn): void {
    finishCoordinatorTurn(turn)
  }
  protected mayRefuse({ kind }: CoordinatorEvent): boolean {
    return ['submit', 'abort', 'retry', 'update', 'pause', 'resume', 'finish'].includes(kind)
  }
  protected onStarted(): void {
    this.post({ kind: 'start' })
    this.#maintenance = maintainLedger(this, this.#core())
  }

  protected onEnded(): void {
    this.state = undefined
    this.#maintenance?.abort()
    this.#maintenance = undefined
  }

  protected onTurn(turn: Turn): void {
    if (this.world.auditsTurns) this.audit.onTurn(turn.state)
  }
  protected onApplied(writes: readonly Write[]): void {
    this.audit.onApplied(writes)
  }
  protected outgoing(peer: string, message: Message): readonly Message[] {
    return this.behaviour.outgoing?.(this, peer, message) ?? [message]
  }

  protected effects(turn: Turn): void {
    for (const effect of turn.effects) this.#effect(effect)
  }

  #core(): CoordinatorState {
    if (this.state === undefined) throw new Error('the coordinator is not loaded')
    return this.state
  }

  /** Like the real receiver, stores a reveal's inline content before notifying the core, or loses the reveal. */
  #receive(peer: string, message: Message): void {
    const attempt = message.reveal?.attempt
    const files = message.reveal?.files ?? []
    const total = files.reduce((sum, file) => sum + (file.content?.size ?? 0), 0)
    if (attempt === undefined || total === 0 || total > LIMITS.inlineBytes) {
      this.post({ kind: 'message', peer, message })
      return
    }
    const found = this.state === undefined ? undefined : findAttempt(this.state, peer, attempt)?.attempt
    const key = `${peer}/${attemptKey(attempt)}`
    if (found?.state !== 'COMMITTED' || found.reveal.askedAt === undefined || this.#revealsInTransit.has(key)) return
    this.#revealsInTransit.add(key)
    this.post({ kind: 'reveal-coming', peer, attempt })
    this.later(this.world.dice.chance(0.9) ? this.world.dice.whole(0, 5) : this.world.dice.whole(0, 20_000), () => {
      this.#revealsInTransit.delete(key)
      if (!this.world.calm && this.world.dice.chance(0.05)) {
        this.post({ kind: 'reveal-lost', peer, attempt })
        return
      }
      for (const { content } of files) {
        const sha = Buffer.from(content?.sha256 ?? []).toString('hex')
        if (this.world.worker(peer)?.gives(sha) === true) this.#unsynced.add(sha)
      }
      this.post({ kind: 'message', peer, message })
    })
  }

  #effect(effect: CoordinatorEffect): void {
    const { dice } = this.world
    switch (effect.kind) {
      case 'partition':
        this.#partition(effect.jobId, effect.run)
        break
      case 'run-reference':
        this.#later(effect.attempt.jobId, dice.whole(100, 1500), () => {
          const { jobId, chunk } = effect.attempt
          const { app } = this.#submission(jobId)
          if (app.broken.has(chunk)) {
            this.post({
              kind: 'reference-done',
              attempt: effect.attempt,
              outcome: {
                ok: false,
                failureClass: 'app',
                reason: { code: 'EXIT_NONZERO', text: 'exited with code 3' },
                exitCode: 3,
                stderrTail: 'boom'
              }
            })
            return
          }
          const { value, files } = correctResult(jobId, chunk, app, effect.attempt.epoch)
          for (const file of files) this.#blobs.add(file.sha256)
          const earlier = effect.after ?? (effect.isWarm === true ? this.#processes.run(this.name, effect.attempt) : [])
          const usage = { wallMs: 1, cpuMs: 1, peakMemoryBytes: 1, ...reportedHistory(earlier) }
          this.post({ kind: 'reference-done', attempt: effect.attempt, outcome: { ok: true, value, files, usage } })
        })
        break
      case 'fetch-results': {
        const { jobId, chunk, value, from, files } = effect
        this.#fetch(jobId, [...from], [...files], new Set(), (stored, unavailableAt) => {
          this.post({ kind: 'results-stored', jobId, chunk, value, stored, unavailableAt })
        })
        break
      }
      case 'fetch-checkpoint':
        this.world.guard(() => this.#fetchCheckpoint(effect))
        break
      case 'note':
        if (effect.text.includes('adopted')) this.world.stats.count('adoption')
        break
      case 'check-results':
        this.#checkResults(effect.jobId, effect.chunk, effect.results, 0)
        break
      case 'read-paid':
        this.#later(effect.jobId, dice.whole(1, 500), () => {
          this.world.stats.count('paid results looked at again', effect.chunks.length)
          this.post(paidRead(effect, key => this.disk.peek(key)))
        })
        break
      case 'assemble':
        this.#later(effect.jobId, dice.whole(5, 500), () => {
          this.#assemble(effect.jobId)
        })
        break
      case 'make-receipt': {
        const endedAt = this.state?.jobs.get(effect.jobId)?.record.endedAt ?? 0
        this.later(20, () => {
          this.post({
            kind: 'receipt-made',
            jobId: effect.jobId,
            endedAt,
            receipt: { sha256: sha256(`receipt ${effect.jobId} ${endedAt}`), size: 1 }
          })
        })
        break
      }
      case 'stop': {
        this.#ends.set(effect.jobId, (this.#ends.get(effect.jobId) ?? 0) + 1)
        const job = this.state?.jobs.get(effect.jobId)
        if (job !== undefined && jobFinal(job.record)) job.chunks = []
        break
      }
      default:
    }
  }

  #partition(jobId: string, run: number): void {
    const { dice } = this.world
    const { app, chunks } = this.#submission(jobId)
    const step = dice.whole(1, chunks)
    // Emit chunks in order, like the partitioner, however long the process is paused.
    const say = (first: number, wait: number): void => {
      this.#later(jobId, wait, () => {
        if (first >= chunks) return this.#finishPartition(jobId, run, chunks)
        const inputs: BlobRef[] = Array.from({ length: Math.min(step, chunks - first) }, (_, i) => ({
          sha256: sha256(`input ${app.sameAs ?? jobId} ${first + i}`),
          size: app.inputBytes
        }))
        this.post({ kind: 'chunks', jobId, run, first, inputs })
        say(first + step, dice.whole(0, 100))
      })
    }
    say(0, dice.whole(1, 200))
  }

  #finishPartition(jobId: string, run: number, chunks: number): void {
    const job = this.#core().jobs.get(jobId) as Job
    const { reuse, revisions = [] } = job.record.spec
    const task = taskRef(job.record, chunks)
    const partitioned = { kind: 'partitioned', jobId, run, task, revisions: revisions.length } as const
    if (reuse === undefined) return this.post(partitioned)
    const results = reusableResults(this.#core(), job, this.now(), key => this.disk.peek(key))
    // as if the input of the others had changed
    this.post({ kind: 'reused', jobId, run, results: results.filter(() => this.world.dice.chance(0.7)) })
    this.#later(jobId, this.world.dice.whole(0, 1000), () => this.post({ ...partitioned, notReused: {} }))
  }

  #fetchCheckpoint({
    attempt,
    worker,
    content,
    ranMs
  }: Extract<CoordinatorEffect, { kind: 'fetch-checkpoint' }>): void {
    const { jobId } = attempt
    must(this.#config.own?.includes(worker) === true, 'a checkpoint never leaves an untrusted worker', () => worker)
    this.#fetch(jobId, [worker], [{ path: 'checkpoint', ...content }], new Set(), stored => {
      if (stored) this.post({ kind: 'checkpoint-fetched', jobId, attempt, content, ranMs })
    })
  }

  /** Fetches files sequentially from any worker that has them. */
  #fetch(
    jobId: string,
    from: string[],
    files: FileRef[],
    unavailable: Set<string>,
    then: (stored: boolean, unavailableAt: readonly string[]) => void
  ): void {
    const [file] = files
    const done = (stored: boolean): void => {
      if (stored) this.#sync()
      then(stored, [...unavailable])
    }
    if (file === undefined) {
      this.#later(jobId, this.world.dice.whole(0, 5), () => {
        done(true)
      })
      return
    }
    if (this.#blobs.has(file.sha256) || this.#unsynced.has(file.sha256)) {
      this.#fetch(jobId, from, files.slice(1), unavailable, then)
      return
    }
    const peer = from.find(name => !unavailable.has(name))
    if (peer === undefined) {
      this.#later(jobId, 1, () => {
        done(false)
      })
      return
    }
    this.#later(jobId, this.world.dice.whole(2, 300), () => {
      const worker = this.world.worker(peer)
      if (worker?.gives(file.sha256) === true && !worker.paused && this.world.network.connected(this.name, peer))
        this.#unsynced.add(file.sha256)
      else unavailable.add(peer)
      this.#fetch(jobId, from, files, unavailable, then)
    })
  }

  /** Fetches the results sequentially, then runs the result checker, which may be unavailable. */
  #checkResults(jobId: string, chunk: number, results: readonly ResultToCheck[], fetched: number): void {
    const values = results.map(({ value }) => value)
    const result = results[fetched]
    if (result !== undefined) {
      this.#fetch(
        jobId,
        result.from.filter(peer => peer !== this.name),
        [...result.files],
        new Set(),
        (stored, unavailableAt) => {
          if (stored) this.#checkResults(jobId, chunk, results, fetched + 1)
          else this.post({ kind: 'results-checked', jobId, chunk, values, unavailableAt, text: 'no files' })
        }
      )
      return
    }
    this.#later(jobId, this.world.dice.whole(10, 500), () => {
      const held = this.world.calm || !this.world.dice.chance(0.05)
      const verdict = simulatedCheckerVerdict(jobId, chunk, this.#submission(jobId).app, values)
      this.world.stats.count(`checked: ${held ? verdict : 'in vain'}`)
      this.post({ kind: 'results-checked', jobId, chunk, values, unavailableAt: [], ...(held ? { verdict } : {}) })
    })
  }

  #sync(): void {
    for (const sha of this.#unsynced) this.#blobs.add(sha)
    this.#unsynced.clear()
  }

  /** Reads every result from disk, like the real assembler. */
  #assemble(jobId: string): void {
    const job = this.state?.jobs.get(jobId)
    if (job === undefined) return
    this.world.guard(() => {
      this.audit.onAssembled(
        jobId,
        { ...this.#submission(jobId), record: job.record },
        key => this.disk.peek(key),
        sha => this.#blobs.has(sha)
      )
    })
    this.post({ kind: 'assembled', jobId, outputs: 1 })
  }

  /** Schedules a job step. It is cancelled by a crash or the end of the job, even if the job is then retried. */
  #later(jobId: string, ms: number, run: () => void): void {
    const ends = this.#ends.get(jobId)
    this.later(ms, () => {
      const job = this.state?.jobs.get(jobId)
      if (job !== undefined && !jobEnded(job.record.state) && this.#ends.get(jobId) === ends) run()
    })
  }

  #submission(jobId: string): Submission {
    const submission = this.submissions.get(jobId)
    if (submission === undefined) throw new Error(`nobody submitted ${jobId}`)
    return submission
  }

  /** the stored list of a chunk's result files */
  resultOf(jobId: string, chunk: number): string | undefined {
    return this.disk.peek(RESULTS.key([jobId, chunk]))
  }
}

function sha256(text: string): string {
  return createHash('sha256').update(text).digest('hex')
}
