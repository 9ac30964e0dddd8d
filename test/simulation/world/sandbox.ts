import { createHash } from 'node:crypto'
import { type Reason, reason } from '../../../src/model/reasons.ts'
import type { BlobRef } from '../../../src/model/services.ts'
import { attemptKey } from '../../../src/model/task.ts'
import { ContentLocks } from '../../../src/storage/content-locks.ts'
import type { LeasedTask } from '../../../src/worker/attempts.ts'
import type { TaskResult, WorkerEffect } from '../../../src/worker/state.ts'
import { RAN } from '../jobs.ts'
import { reportedHistory, WarmProcesses } from '../warm-processes.ts'
import { type AppShape, correctResult } from './truth.ts'
import { must } from './violation.ts'
import type { SimulatedWorker } from './worker.ts'

/** What a simulated checkpoint contains. */
export interface Progress {
  /** `jobId/chunk` */
  readonly chunk: string
  readonly worker: string
  /** the share of the chunk's work that is done */
  readonly share: number
  /** the task time that went into it, on all machines */
  readonly ms: number
}

interface Run {
  readonly app: AppShape
  /** the whole chunk on this machine */
  readonly fullMs: number
  progress: Progress
  /** this attempt's run time */
  ranMs: number
  /** when it was last started or thawed; unset while it is frozen */
  since: number | undefined
  /** invalidates the timers of earlier stretches */
  stretch: number
}

interface SandboxTask {
  readonly task: LeasedTask
  isStarted: boolean
  run?: Run
}

const USAGE = { wallMs: 1, cpuMs: 1, peakMemoryBytes: 1 }
const BAD_CHECKPOINT_CHANCE = 0.1

/** The tasks of one worker process: they run, freeze, save checkpoints and end, and their time is counted. */
export class SimulatedSandbox {
  readonly #worker: SimulatedWorker
  readonly #blobs: Set<string>
  readonly #locks = new ContentLocks()
  readonly #tasks = new Map<string, SandboxTask>()
  readonly #processes = new WarmProcesses()
  readonly #frozenBy = new Set<'owner' | 'sleep'>()

  /** @param blobs the worker's stored content, which survives the process */
  constructor(worker: SimulatedWorker, blobs: Set<string>) {
    this.#worker = worker
    this.#blobs = blobs
  }

  apply(effect: WorkerEffect): void {
    switch (effect.kind) {
      case 'run':
        this.#tasks.set(effect.key, { task: effect.task, isStarted: false })
        return this.#startNext()
      case 'cancel':
        return this.#finish(effect.key, failed('transport', 'CANCELLED', 'the coordinator recalled the task'))
      case 'stop':
        return this.#interrupt(effect.key, effect.why)
      case 'allow':
        return this.#allow(effect.allowance)
      case 'forget':
        for (const sha256 of effect.hashes)
          void this.#locks.delete(sha256, it => Promise.resolve(void this.#blobs.delete(it)))
        return
      case 'release':
        return this.#locks.unlock(effect.key)
      default:
    }
  }

  setFrozen(by: 'owner' | 'sleep', isFrozen: boolean): void {
    if (isFrozen) this.#frozenBy.add(by)
    else this.#frozenBy.delete(by)
    for (const [key, { run }] of this.#tasks) {
      if (run === undefined) continue
      this.#halt(run)
      if (this.#frozenBy.size === 0) this.#proceed(key, run)
    }
    this.#startNext()
  }

  /** The process has died. */
  close(): void {
    for (const { run } of this.#tasks.values()) if (run !== undefined) this.#halt(run)
    this.#tasks.clear()
  }

  #allow({ suspended, release, reason: why }: Extract<WorkerEffect, { kind: 'allow' }>['allowance']): void {
    if (suspended !== this.#frozenBy.has('owner')) {
      this.setFrozen('owner', suspended)
      for (const key of this.#tasks.keys()) this.#worker.post({ kind: 'task-paused', key, isPaused: suspended })
    }
    if (release && why !== undefined) for (const key of [...this.#tasks.keys()]) this.#interrupt(key, why)
  }

  #interrupt(key: string, why: Reason): void {
    const { run } = this.#tasks.get(key) ?? {}
    if (run !== undefined) this.#halt(run)
    if (run !== undefined) this.#save(key, run)
    this.#finish(key, { ...failed('transport', 'CANCELLED', why.text), givenBack: why })
  }

  #startNext(): void {
    let running = [...this.#tasks.values()].filter(({ isStarted }) => isStarted).length
    for (const [key, task] of this.#tasks) {
      if (running >= this.#worker.shape.slots || this.#frozenBy.size > 0) return
      if (task.isStarted) continue
      task.isStarted = true
      running++
      this.#start(key, task)
    }
  }

  #start(key: string, started: SandboxTask): void {
    const { world, name, shape } = this.#worker
    const { id, coordinator, input, checkpoint, checkpoints } = started.task
    const fail = (ms: number, result: TaskResult): void => this.#worker.later(ms, () => this.#finish(key, result))
    const app = world.coordinator(coordinator)?.submissions.get(id.jobId)?.app
    if (app === undefined) return fail(1, failed('transport', 'SPEC_INVALID', 'the task specification cannot be read'))
    const needsCoordinator = input.size > 8192 || checkpoints?.earlier !== undefined
    if (needsCoordinator && !world.network.connected(name, coordinator))
      return fail(50, failed('transport', 'INPUT_UNAVAILABLE', 'its input cannot be had'))
    world.onExecution(coordinator, id)
    const fullMs = Math.ceil((app.taskMs / shape.speed) * (0.8 + 0.4 * world.dice.fraction()))
    const restored = this.#restore(key, started.task)
    const progress = restored ?? { chunk: `${id.jobId}/${id.chunk}`, worker: name, share: 0, ms: 0 }
    const ranMs = restored === undefined ? 0 : (checkpoint?.ranMs ?? 0)
    started.run = { app, fullMs, progress, ranMs, since: undefined, stretch: 0 }
    this.#proceed(key, started.run)
  }

  #restore(key: string, { id, coordinator, checkpoint, checkpoints }: LeasedTask): Progress | undefined {
    const { world, name } = this.#worker
    const from = checkpoint?.content ?? checkpoints?.earlier
    if (from === undefined) return undefined
    const progress = world.checkpoints.get(from.sha256)
    const own = world.coordinator(coordinator)?.state?.config.own ?? [name, progress?.worker]
    const about = (): string => `${name} resumes ${attemptKey(id)} from ${JSON.stringify(progress)}`
    must(progress?.chunk === `${id.jobId}/${id.chunk}`, 'a task resumes only its own chunk', about)
    const mayMove = own.includes(name) && own.includes(progress?.worker ?? '')
    must(progress?.worker === name || mayMove, 'a checkpoint moves only between own workers', about)
    must(checkpoint === undefined || this.#blobs.has(from.sha256), 'a checkpoint is kept until it is replaced', about)
    if (world.damagesCheckpoints && !world.calm && world.dice.chance(BAD_CHECKPOINT_CHANCE)) {
      world.stats.count('unusable checkpoint')
      this.#worker.post({ kind: 'checkpoint-problem', key, problem: reason('CHECKPOINT_UNUSABLE', 'it is torn') })
      return undefined
    }
    world.stats.count(progress?.worker === name ? 'resumed from a checkpoint' : "resumed from another's checkpoint")
    return progress
  }

  /** Runs until the next checkpoint or the end. */
  #proceed(key: string, run: Run): void {
    const intervalMs = this.#tasks.get(key)?.task.checkpoints?.intervalMs ?? Infinity
    const leftMs = Math.ceil((1 - run.progress.share) * run.fullMs)
    const stretch = ++run.stretch
    run.since = this.#worker.world.now
    this.#worker.later(Math.min(leftMs, intervalMs), () => {
      if (run.stretch !== stretch) return
      this.#halt(run)
      if (leftMs <= intervalMs) return this.#complete(key, run)
      this.#save(key, run)
      this.#proceed(key, run)
    })
  }

  #halt(run: Run): void {
    const { world } = this.#worker
    const { progress, fullMs, since = world.now } = run
    const ms = Math.min(world.now - since, Math.ceil((1 - progress.share) * fullMs))
    run.stretch++
    run.since = undefined
    run.ranMs += ms
    run.progress = { ...progress, share: Math.min(1, progress.share + ms / fullMs), ms: progress.ms + ms }
    world.taskMs += ms
  }

  #save(key: string, { progress, ranMs }: Run): void {
    if (this.#tasks.get(key)?.task.checkpoints === undefined) return
    const { world, name } = this.#worker
    const sha256 = createHash('sha256').update(`checkpoint ${world.checkpoints.size}`).digest('hex')
    const content: BlobRef = { sha256, size: 1000 }
    world.checkpoints.set(sha256, { ...progress, worker: name })
    void this.#locks.lock(sha256, sha256)
    this.#blobs.add(sha256)
    this.#worker.post({ kind: 'checkpoint-saved', key, lock: sha256, content, ranMs })
  }

  #complete(key: string, { app, progress, ranMs }: Run): void {
    const { world, name, shape } = this.#worker
    const { task } = this.#tasks.get(key) as SandboxTask
    const { id } = task
    if (ranMs > (world.timeouts.get(task.spec.sha256) ?? Infinity))
      return this.#finish(key, failed('app', 'TIMEOUT', 'it ran too long'))
    const honest = app.broken.has(id.chunk)
      ? undefined
      : correctResult(id.jobId, id.chunk, app, id.epoch + name.charCodeAt(1))
    const result =
      shape.behaviour.result === undefined ? honest : shape.behaviour.result(this.#worker, task, app, honest)
    if (result === 'never') return
    if (result === undefined) return this.#finish(key, failed('app', 'EXIT_NONZERO', 'exited with code 3'))
    if ('failureClass' in result) {
      const code = result.failureClass === 'app' ? 'EXIT_NONZERO' : 'SANDBOX_CRASHED'
      return this.#finish(key, failed(result.failureClass, code, 'it failed'))
    }
    world.resultMs.set(attemptKey(id), progress.ms)
    const history = reportedHistory(task.warm === true ? this.#processes.run(name, id) : [])
    this.#finish(key, {
      ok: true,
      ...result,
      ran: RAN,
      usage: { ...USAGE, wallMs: ranMs, ...history },
      nonce: world.dice.hex(32)
    })
  }

  #finish(key: string, result: TaskResult): void {
    const task = this.#tasks.get(key)
    if (task === undefined) return
    if (task.run !== undefined) this.#halt(task.run)
    this.#tasks.delete(key)
    const content = result.ok ? result.files.map(file => file.sha256) : []
    for (const sha256 of content) {
      void this.#locks.lock(key, sha256)
      this.#blobs.add(sha256)
    }
    this.#worker.post({ kind: 'task-done', key, result, content })
    this.#startNext()
  }
}

function failed(
  failureClass: 'app' | 'node' | 'transport',
  code: 'CANCELLED' | 'SPEC_INVALID' | 'INPUT_UNAVAILABLE' | 'EXIT_NONZERO' | 'SANDBOX_CRASHED' | 'TIMEOUT',
  message: string
): TaskResult & { readonly ok: false } {
  return {
    ok: false,
    failureClass,
    code,
    message,
    exitCode: failureClass === 'app' ? 3 : 0,
    stderrTail: failureClass === 'app' ? 'boom' : '',
    usage: USAGE
  }
}
