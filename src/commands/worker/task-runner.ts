import { randomUUID } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { LOST_IN_PLACE, resultOfFailure, transferFailure } from '../scheduler/results.ts'
import { checkpointGraceMs, DEFAULT_CHECKPOINT_INTERVAL_MS } from '../../model/checkpoint.ts'
import { type CommandResult, DEFAULT_TRIES } from '../../model/command.ts'
import { LIMITS } from '../../model/limits.ts'
import type { LossCause } from '../../model/lost-time.ts'
import { MIN_APP_MEMORY_MIB } from '../../model/task.ts'
import { GIB } from '../../model/units.ts'
import { checkpointName, type SnapshotEntry } from '../../protocol/commands.ts'
import { Checkpointer, TaskStopped } from '../runtime/checkpoints/checkpointer.ts'
import type { MemoryClaim } from '../runtime/memory.ts'
import { Replies } from '../runtime/persistent/frames.ts'
import type { CallBatch } from '../runtime/persistent/persistent-process.ts'
import { PersistentSlot } from '../runtime/persistent/persistent-slot.ts'
import type { ResultContent } from '../runtime/result-content.ts'
import { type CommandAttempt, Slot } from '../runtime/slot.ts'
import type { SlotContext } from '../runtime/slot-view.ts'
import type { SourcedEntry } from '../runtime/staging-area.ts'
import { machineFailure } from '../runtime/supervise.ts'
import { readStdin, removeEntry } from '../shared/tree.ts'
import { gpuSelection } from '../../runtime/gpus/injection.ts'
import type { GpuLease } from '../../runtime/gpus/pool.ts'
import { abortable } from '../../util/deadline.ts'
import type { AdmissionPermit } from '../../worker/owner/admission.ts'
import { waitForGate } from '../../worker/owner/wait-for-gate.ts'
import { mayBeSignalled } from '../../worker/owner/restrictions.ts'
import type { CommandHost } from './command-host.ts'
import type { JobLink } from './job-link.ts'
import type { QueuedCommand } from './queued-task.ts'
import { RunPermits } from './run-permits.ts'
import type { TaskNeeds } from '../../worker/owner/admission-entry.ts'
import { BLOCK_BYTES } from '../../protocol/caller-files.ts'

/** Per stream and attempt. The rest is sent with the result. */
const MAX_LIVE_OUTPUT_BYTES = 4 * 1024 * 1024
/** Lets the updated offer reach the coordinator before an evicted command is returned. */
const EVICTION_PAUSE_MS = 500
/** A signal to a whole allocation may reach a command before its worker. */
const SIGNAL_LAG_MS = 300
const ENDED_BY_SIGTERM = 143
/** A shorter loss is not worth a line in the summary. */
const MIN_REPORTED_LOSS_MS = 1000

/** What the commands of one job on one worker share. */
export interface JobServices {
  readonly host: CommandHost
  readonly jobId: string
  /** the job's coordinator */
  readonly peer: string
  readonly link: JobLink
  readonly context: SlotContext
  /** for results and checkpoints */
  readonly blobDir: string
  /** `blobDir` is the coordinator's own, so nothing has to be sent */
  readonly isLocal: boolean
}

export interface TaskPlace {
  readonly number: number
  readonly slot: Slot | PersistentSlot
  /** kills the command */
  readonly signal: AbortSignal
  /** the worker is shutting down */
  readonly stopping: AbortSignal
  /** how many slots the job has here */
  readonly slotCount: () => number
}

/** Leaves out files that did not arrive. */
export function withSources(entries: readonly SnapshotEntry[], paths: ReadonlyMap<string, string>): SourcedEntry[] {
  return entries.flatMap((entry): SourcedEntry[] => {
    if (entry.kind !== 'file') return [entry]
    const source = paths.get(entry.key)
    return source === undefined ? [] : [{ ...entry, source }]
  })
}

/** Takes one command through admission and its attempts on this worker: with more memory, or from a checkpoint. */
export class CommandRunner {
  readonly #job: JobServices
  readonly #place: TaskPlace
  readonly #task: QueuedCommand
  readonly #content: ResultContent
  /** the fetched files, by key */
  #paths: ReadonlyMap<string, string> | undefined

  constructor(job: JobServices, place: TaskPlace, task: QueuedCommand, content: ResultContent) {
    this.#job = job
    this.#place = place
    this.#task = task
    this.#content = content
  }

  /** Resolves with undefined if the command goes back to the coordinator. */
  async run(): Promise<CommandResult | undefined> {
    const task = this.#task
    const { signal } = this.#place
    const fetched = task.files && (await abortable(task.files.files, signal).catch(() => undefined))
    const saved = task.checkpointFile && (await abortable(task.checkpointFile.files, signal).catch(() => undefined))
    if (signal.aborted) return undefined
    if (fetched?.errors[0] !== undefined) return this.#failure(transferFailure(fetched.errors[0]))
    this.#paths = fetched?.paths
    if (this.#job.context.spec.checkpoint !== undefined)
      task.checkpointer = this.#checkpointer(saved?.paths.get(task.assignment.checkpointKey ?? ''))
    const outcome = await this.#runAttempts()
    const result = outcome && (await this.#unlessPreempted(outcome))
    if (result !== undefined && task.checkpointer !== undefined && !this.#job.isLocal) removeEntry(this.#checkpointPath)
    return result
  }

  get #machine(): string {
    return this.#job.host.state.config.name ?? ''
  }

  get #checkpointPath(): string {
    return join(this.#job.blobDir, checkpointName(this.#task.assignment.command))
  }

  #failure(failure: NonNullable<CommandResult['failure']>): CommandResult {
    return resultOfFailure(this.#task.seq, this.#machine, failure, Date.now())
  }

  async #runAttempts(): Promise<CommandResult | undefined> {
    const { context } = this.#job
    const { spec } = context
    const task = this.#task
    const content = this.#content
    let replies = new Replies(content)
    for (let wantedMiB = spec.memoryMiB; ; task.attempt++) {
      const { permit, memory, hasAllMemory } = this.#enter(wantedMiB)
      try {
        const outcome = await this.#runAdmitted(permit, memory, replies)
        if (typeof outcome !== 'string') {
          const isLastRun = (spec.tries ?? DEFAULT_TRIES) === 1 && task.permits?.hasActedOutside === true
          if (outcome.failure?.code !== 'MEMORY_EXCEEDED' || memory.isLimit || hasAllMemory || isLastRun)
            return {
              seq: task.seq,
              ...outcome,
              machine: this.#machine,
              slot: this.#place.number,
              attempts: task.attempt
            }
          wantedMiB = Math.ceil(2 * memory.usedMiB)
          this.#reportLoss('MEMORY_EXCEEDED')
        }
        // calls that have completed in the real directory are not repeated
        if (outcome !== 'afresh' && replies.count > 0 && context.viewKind === 'in-place') continue
        content.discard()
        replies = new Replies(content)
      } catch (error) {
        content.discard()
        return await this.#afterInterruption(error, permit)
      } finally {
        task.waiting = undefined
        permit.leave()
      }
    }
  }

  /** Asks for admission with the command's share of the machine. */
  #enter(wantedMiB: number | undefined): { permit: AdmissionPermit; memory: MemoryClaim; hasAllMemory: boolean } {
    const { host, context, jobId } = this.#job
    const { spec } = context
    const { slot, slotCount, signal } = this.#place
    const { tasks, memoryMiB: totalMiB } = host.state.owner.allowance
    // when parallelism exceeds the machine's slots, each command takes a fraction of one
    const slots = Math.min(spec.cores ?? 1, spec.parallel === undefined ? tasks : tasks / slotCount())
    const memoryMiB = Math.min(totalMiB, wantedMiB ?? Math.floor((totalMiB * slots) / tasks))
    const isLimit = spec.memoryMiB !== undefined
    // an in-place command cannot be retried with more memory
    let reservedMiB = spec.inPlace === true ? Infinity : memoryMiB
    if (isLimit) reservedMiB = Math.max(slot instanceof Slot ? MIN_APP_MEMORY_MIB : 0, memoryMiB)
    const needs: TaskNeeds = {
      kind: 'command',
      platform: 'host',
      memoryMiB,
      slots,
      gpus: spec.gpus ?? 0,
      isUnrepeatable: () =>
        this.#task.permits?.hasActedOutside === true || (spec.inPlace === true && spec.checkpoint === undefined),
      share: { job: jobId, priority: spec.priority ?? 0 },
      isOwners: true,
      hasTurn: slot instanceof PersistentSlot && slot.hasGpuTurn
    }
    const permit = host.admission.enter(needs, signal)
    return { permit, memory: { reservedMiB, isLimit, usedMiB: 0 }, hasAllMemory: memoryMiB >= totalMiB }
  }

  async #runAdmitted(
    permit: AdmissionPermit,
    memory: MemoryClaim,
    replies: Replies
  ): ReturnType<PersistentSlot['run']> {
    const { host, context } = this.#job
    const { spec } = context
    const { slot, signal: killed, stopping } = this.#place
    const task = this.#task
    const { gate } = permit
    // a command with checkpoints is asked to stop, where another is killed
    const checkpoints = task.checkpointer && {
      checkpointer: task.checkpointer,
      patterns: [...(spec.checkpoint?.patterns ?? []), ...(task.assignment.command.checkpointPatterns ?? [])],
      stop: AbortSignal.any([permit.givesUp, stopping])
    }
    const unwanted = checkpoints?.stop ?? permit.givesUp
    let gpus: GpuLease | undefined
    try {
      if (!gate.isOpen) task.waiting = { since: performance.now(), reason: permit.waitsFor }
      await waitForGate(gate, unwanted)
      if ((spec.gpus ?? 0) > 0 && (slot instanceof Slot || !slot.holdsGpus)) {
        // admission has counted the GPUs, so only an idle process or another node can still have them
        task.waiting = { since: performance.now(), reason: () => 'its GPUs are in use' }
        gpus = await host.gpus.acquire(spec.gpus, unwanted, { env: context.env, tenant: this.#job.peer })
        await waitForGate(gate, unwanted)
      }
      task.waiting = undefined
      if (gpus !== undefined && slot instanceof PersistentSlot) {
        slot.adoptGpus(gpus)
        gpus = undefined
      }
      const invocation = this.#invocation()
      const attempt: CommandAttempt = {
        ...invocation,
        env: { ...invocation.env, ...gpuSelection(gpus?.devices ?? [], 'all') },
        signal: checkpoints === undefined ? permit.givesUp : killed,
        content: this.#content,
        pool: host.memory,
        gate,
        memory,
        checkpoints,
        permits: this.#newPermits()
      }
      task.beginAttempt()
      return await slot.run(attempt, this.#batch(replies))
    } finally {
      gpus?.release()
    }
  }

  #newPermits(): RunPermits {
    const task = this.#task
    const send: JobLink['send'] = message => (task.isUnclaimed ? undefined : this.#job.link.send(message))
    task.permits = new RunPermits(task.seq, task.assignment.needsPermits === true ? send : undefined)
    return task.permits
  }

  async #afterInterruption(error: unknown, permit: AdmissionPermit): Promise<CommandResult | undefined> {
    const { signal, stopping } = this.#place
    const hasStarted = this.#task.startedAt !== undefined
    const isEvicted = permit.givesUp.aborted && !signal.aborted
    const wasStopped = error instanceof TaskStopped
    if (!wasStopped && !permit.givesUp.aborted && !stopping.aborted) return this.#failure(machineFailure(error))
    if (this.#job.context.spec.inPlace === true && hasStarted && !wasStopped)
      return this.#failure(stopping.aborted ? LOST_IN_PLACE : machineFailure(error))
    if (hasStarted && (isEvicted || wasStopped || stopping.aborted))
      this.#reportLoss(isEvicted ? 'EVICTED' : 'WORKER_STOPPED')
    if (isEvicted) await delay(EVICTION_PAUSE_MS)
    return undefined
  }

  /** Undefined if the worker's stop signal may have ended the command. In place it cannot run again, so it fails. */
  async #unlessPreempted(result: CommandResult): Promise<CommandResult | undefined> {
    const { exitCode, failure } = result
    if (!(await this.#wasPreempted(exitCode, failure))) return result
    if (this.#job.context.spec.inPlace === true)
      return exitCode === 0 ? { ...result, exitCode: 1, failure: LOST_IN_PLACE } : result
    this.#reportLoss('WORKER_STOPPED')
    return undefined
  }

  async #wasPreempted(exitCode: number, failure?: CommandResult['failure']): Promise<boolean> {
    const { host } = this.#job
    if (host.state.config.ephemeral === undefined) {
      // At shutdown every process of the session gets SIGTERM, the launcher too.
      if (failure?.code !== 'SANDBOX_CRASHED' && (failure !== undefined || exitCode !== ENDED_BY_SIGTERM)) return false
      await delay(SIGNAL_LAG_MS)
      return host.closing.aborted
    }
    if (exitCode > 128 || failure !== undefined) await delay(SIGNAL_LAG_MS)
    await host.beforeResult?.()
    return host.closing.aborted && mayBeSignalled(host.state, exitCode === 0)
  }

  #reportLoss(cause: LossCause, ms = this.#task.progress.unsavedMs): void {
    if (ms >= MIN_REPORTED_LOSS_MS && !this.#task.isUnclaimed) this.#job.link.send({ type: 'lost', cause, ms })
  }

  #checkpointer(fetchedPath: string | undefined): Checkpointer {
    const { host, context, link, isLocal } = this.#job
    const task = this.#task
    const { seq, digest = '' } = task.assignment.command
    const upload = async (): Promise<void> => {
      task.resendCheckpoint = upload
      if (!task.isUnclaimed && (await link.sendCheckpoint(seq, randomUUID(), this.#checkpointPath)))
        task.resendCheckpoint = undefined
    }
    return new Checkpointer({
      label: context.spec.persistent === undefined ? `command ${seq}` : 'a call',
      identity: digest,
      path: this.#checkpointPath,
      fetchedPath,
      intervalMs: context.spec.checkpoint?.intervalMs ?? DEFAULT_CHECKPOINT_INTERVAL_MS,
      graceMs: checkpointGraceMs(host.state.config),
      maxBytes: () => Math.min(LIMITS.checkpointBytes, (host.state.owner.rules?.diskGib ?? Infinity) * GIB),
      wasPreempted: async exitCode => await this.#wasPreempted(exitCode),
      onSaved: isLocal ? async () => undefined : upload,
      onUnusable: ms => this.#reportLoss('BAD_CHECKPOINT', ms),
      notify: context.notify
    })
  }

  #batch(replies: Replies): CallBatch {
    const { link, blobDir, isLocal } = this.#job
    const task = this.#task
    const { command, maxCalls, retired } = task.assignment
    return {
      data: command.request?.data ?? '',
      replies,
      retired,
      maxCalls: task.maxCalls ?? maxCalls,
      valuePath: hash => (isLocal ? join(blobDir, hash) : this.#paths?.get(hash)),
      onPartial: () => {
        task.maxCalls = replies.count + 1
        const early = isLocal ? { replies: replies.complete() } : {}
        if (!task.isUnclaimed) link.send({ type: 'partial', seq: command.seq, count: replies.count, ...early })
      }
    }
  }

  #invocation(): Pick<CommandAttempt, 'argv' | 'env' | 'inputs' | 'stdin' | 'onOutput'> {
    const { context, link } = this.#job
    const { slotToken, liveOutput, cwd } = context.spec
    const task = this.#task
    const paths = this.#paths
    const { command, entries = [], stdinKey = '', epoch, hasCaller } = task.assignment
    const { seq, stdin } = command
    const argv = context.redirect?.(command.argv) ?? command.argv
    const slot = String(this.#place.number)
    const fetchedStdin = paths?.get(stdinKey)
    return {
      argv: slotToken === undefined ? argv : argv.map(word => word.replaceAll(slotToken, slot)),
      env: { PARALLEL_SEQ: String(seq), PARALLEL_JOBSLOT: slot, ...command.env },
      inputs: {
        paths: command.files ?? [],
        entries: paths === undefined ? [] : withSources(entries, paths),
        epoch,
        hasCaller,
        seesCommits: command.rerun !== undefined || task.assignment.seesCommits === true
      },
      stdin:
        fetchedStdin === undefined
          ? stdin && (() => readStdin(stdin, cwd))
          : () => createReadStream(fetchedStdin, { highWaterMark: BLOCK_BYTES }),
      onOutput: (stream, offset, bytes) => {
        task.recordOutput(stream, bytes)
        if (liveOutput === true && offset < MAX_LIVE_OUTPUT_BYTES && !task.hasOutputGap)
          link.send({ type: 'output', seq, attempt: task.attempt, stream, offset, data: bytes.toString('base64') })
      }
    }
  }
}
