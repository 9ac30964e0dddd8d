import { createReadStream } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { LOST_IN_PLACE, resultOfFailure, transferFailure } from '../../coordinator/commands/results.ts'
import type { MemoryPool } from '../../runtime/commands/memory.ts'
import { Replies } from '../../runtime/commands/persistent/frames.ts'
import type { CallBatch } from '../../runtime/commands/persistent/persistent-process.ts'
import { PersistentSlot } from '../../runtime/commands/persistent/persistent-slot.ts'
import { ResultContent } from '../../runtime/commands/result-content.ts'
import { type CommandAttempt, Slot } from '../../runtime/commands/slot.ts'
import type { SlotContext } from '../../runtime/commands/slot-view.ts'
import type { SourcedEntry } from '../../runtime/commands/staging-area.ts'
import { machineFailure } from '../../runtime/commands/supervise.ts'
import { readStdin } from '../../runtime/commands/tree.ts'
import { gpuSelection } from '../../runtime/gpus/injection.ts'
import type { GpuLease, GpuPool } from '../../runtime/gpus/pool.ts'
import type { VenvCache } from '../../runtime/python-env/cache.ts'
import type { CommandResult } from '../../model/command.ts'
import { MIN_APP_MEMORY_MIB } from '../../model/task.ts'
import type { Isolation } from '../../model/machine.ts'
import {
  type Assignment,
  type SchedulingMessage,
  sendBlob,
  type Sender,
  type SnapshotEntry,
  type WorkerJobMessage
} from '../../protocol/commands.ts'
import { abortable } from '../../util/deadline.ts'
import type { Logger } from '../../util/logger.ts'
import { type Admission, waitForGate } from '../../worker/owner/admission.ts'
import { isPreempted } from '../../worker/owner/restrictions.ts'
import type { WorkerState } from '../../worker/state.ts'
import type { PeerContent } from '../peer-content/peer-content.ts'
import type { Downloads, FileLease, WantedFile } from './downloads.ts'
import type { FileCache } from './file-cache.ts'

/** Per stream and attempt. The rest is sent with the result. */
const MAX_LIVE_OUTPUT_BYTES = 4 * 1024 * 1024
/** Lets the updated offer reach the coordinator before an evicted command is returned. */
const EVICTION_PAUSE_MS = 500
/** A signal to a whole allocation may reach a command before its worker. */
const SIGNAL_LAG_MS = 300

/** Resources shared by all jobs on a worker. */
export interface CommandHost {
  readonly dataDir: string
  readonly isolation: Isolation | undefined
  /** `snapshot`: behave like a remote machine; `copy`: disable overlays */
  readonly forcedView: readonly string[]
  readonly state: WorkerState
  readonly admission: Admission
  readonly cache: FileCache
  readonly venvs: VenvCache
  readonly peers: PeerContent
  readonly memory: MemoryPool
  readonly gpus: GpuPool
  readonly log: Logger
  /** awaited between the end of a task and its report */
  readonly beforeResult?: (() => Promise<void>) | undefined
}

interface QueueParts {
  readonly host: CommandHost
  readonly to: Sender<WorkerJobMessage>
  readonly context: SlotContext
  readonly downloads: Downloads
  /** the coordinator's, if it is on this machine; otherwise blobs are sent */
  readonly blobDir: string | undefined
}

interface Task {
  readonly assignment: Assignment
  readonly lease: FileLease | undefined
  attempt: number
  startedAt?: number
  /** set by an earlier attempt on this worker */
  maxCalls?: number
}

/** A job's slot and its current command. */
interface Lane {
  readonly number: number
  readonly slot: Slot | PersistentSlot
  abort: AbortController
  task?: Task | undefined
  working?: Promise<void> | undefined
  isRevoked: boolean
}

function wantedFiles({ command, entries = [], stdinKey, valueSizes }: Assignment): WantedFile[] {
  return [
    ...entries.filter(entry => entry.kind === 'file'),
    ...(stdinKey === undefined ? [] : [{ key: stdinKey }]),
    ...(command.request?.values ?? []).map((key, i) => ({ key, size: valueSizes?.[i] }))
  ]
}

/** Leaves out files that did not arrive. */
export function withSources(entries: readonly SnapshotEntry[], paths: ReadonlyMap<string, string>): SourcedEntry[] {
  return entries.flatMap((entry): SourcedEntry[] => {
    if (entry.kind !== 'file') return [entry]
    const source = paths.get(entry.key)
    return source === undefined ? [] : [{ ...entry, source }]
  })
}

/** The commands of one job on one worker. Each slot takes the next one, within the owner's limits. */
export class CommandQueue {
  readonly #parts: QueueParts
  readonly #lanes = new Map<number, Lane>()
  #waiting: Task[] = []

  constructor(parts: QueueParts) {
    this.#parts = parts
  }

  get running(): readonly { readonly seq: number; readonly attempt: number; readonly startedAt: number }[] {
    return [...this.#lanes.values()].flatMap(({ task }) =>
      task?.startedAt === undefined
        ? []
        : { seq: task.assignment.command.seq, attempt: task.attempt, startedAt: task.startedAt }
    )
  }

  handle(message: SchedulingMessage): void {
    const { host, context, downloads } = this.#parts
    switch (message.type) {
      case 'grant':
        this.#lanes.set(message.slot, {
          number: message.slot,
          slot: context.spec.persistent === undefined ? new Slot(context) : new PersistentSlot(context, host.gpus),
          abort: new AbortController(),
          isRevoked: false
        })
        break
      case 'revoke':
        for (const lane of this.#lanes.values()) lane.isRevoked ||= lane.number === message.slot
        break
      case 'run': {
        const { entries, attempt } = message.assignment
        const lease = entries === undefined ? undefined : downloads.lease(wantedFiles(message.assignment))
        this.#waiting.push({ assignment: message.assignment, lease, attempt })
        break
      }
      case 'recall':
        this.#returnTasks(task => task.startedAt === undefined && message.seqs.includes(task.assignment.command.seq))
        break
      case 'cancel':
        this.#returnTasks(task => task.assignment.command.seq === message.seq)
    }
    this.#wakeLanes()
  }

  async close(): Promise<void> {
    for (const lane of this.#lanes.values()) lane.isRevoked = true
    this.#returnTasks(() => true)
    this.#wakeLanes()
    while (this.#lanes.size > 0) await Promise.all([...this.#lanes.values()].map(async ({ working }) => await working))
  }

  #returnTasks(isWanted: (task: Task) => boolean): void {
    const tasks = this.#waiting.filter(isWanted)
    this.#waiting = this.#waiting.filter(task => !isWanted(task))
    for (const { lease } of tasks) lease?.release()
    if (tasks.length > 0)
      this.#parts.to.send({ type: 'returned', seqs: tasks.map(({ assignment }) => assignment.command.seq) })
    for (const { task, abort } of this.#lanes.values()) if (task !== undefined && isWanted(task)) abort.abort()
  }

  #wakeLanes(): void {
    for (const lane of this.#lanes.values()) {
      if (lane.working !== undefined || (!lane.isRevoked && this.#waiting.length === 0)) continue
      lane.task = lane.isRevoked ? undefined : this.#waiting.shift()
      lane.working = (lane.task === undefined ? this.#release(lane) : this.#process(lane, lane.task))
        .catch((err: unknown) => this.#parts.host.log.warn({ err }, 'the files of a command could not be removed'))
        .then(() => {
          lane.task = lane.working = undefined
          if (lane.abort.signal.aborted) lane.abort = new AbortController()
          this.#wakeLanes()
        })
    }
  }

  /** Undefined if the worker's stop signal may have ended the command. In place it cannot run again, so it fails. */
  async #unlessPreempted(result: CommandResult): Promise<CommandResult | undefined> {
    const { exitCode, failure } = result
    const { host, context } = this.#parts
    if (host.state.config.ephemeral === undefined) return result
    if (exitCode > 128 || failure !== undefined) await delay(SIGNAL_LAG_MS)
    await host.beforeResult?.()
    if (!isPreempted(host.state, exitCode === 0)) return result
    if (context.spec.inPlace !== true) return undefined
    return exitCode === 0 ? { ...result, exitCode: 1, failure: LOST_IN_PLACE } : result
  }

  async #release({ slot, number }: Lane): Promise<void> {
    await slot.close().finally(() => {
      this.#lanes.delete(number)
      this.#parts.to.send({ type: 'released', slot: number })
    })
  }

  async #process(lane: Lane, task: Task): Promise<void> {
    const { to, blobDir, context } = this.#parts
    const begunAt = performance.now()
    const content = new ResultContent(blobDir ?? context.dir)
    const outcome = await this.#run(lane, task, content)
    const result = outcome && (await this.#unlessPreempted(outcome))
    if (result === undefined) to.send({ type: 'returned', seqs: [task.assignment.command.seq] })
    else {
      if (blobDir === undefined)
        for (const blob of content.blobs)
          await sendBlob(to, blob, createReadStream(content.pathOf(blob)), () => lane.abort.signal.aborted)
      to.send(
        { type: 'result', result, busyMs: performance.now() - begunAt },
        { canWait: lane.slot instanceof Slot && this.#waiting.length > this.#lanes.size }
      )
    }
    task.lease?.release()
    if (blobDir === undefined) content.discard()
  }

  /** Undefined if the command goes back to the coordinator. */
  async #run(lane: Lane, task: Task, content: ResultContent): Promise<CommandResult | undefined> {
    const { host, context } = this.#parts
    const { spec, env: jobEnv } = context
    const { seq } = task.assignment.command
    const { slot } = lane
    const machine = host.state.config.name ?? ''
    const fetched = task.lease && (await abortable(task.lease.files, lane.abort.signal).catch(() => undefined))
    if (lane.abort.signal.aborted) return undefined
    if (fetched?.errors[0] !== undefined)
      return resultOfFailure(seq, machine, transferFailure(fetched.errors[0]), Date.now())
    const invocation = this.#invocation(lane, task, fetched?.paths)
    const isLimit = spec.memoryMiB !== undefined
    const hasGpus = (spec.gpus ?? 0) > 0
    let replies = new Replies(content)
    for (let wantedMiB = spec.memoryMiB; ; task.attempt++) {
      const { tasks, memoryMiB: totalMiB } = host.state.owner.allowance
      // when parallelism exceeds the machine's slots, each command takes a fraction of one
      const slots = Math.min(spec.cores ?? 1, spec.parallel === undefined ? tasks : tasks / this.#lanes.size)
      const memoryMiB = Math.min(totalMiB, wantedMiB ?? Math.floor((totalMiB * slots) / tasks))
      // an in-place command cannot be retried with more memory
      const reservedMiB = isLimit
        ? Math.max(slot instanceof Slot ? MIN_APP_MEMORY_MIB : 0, memoryMiB)
        : spec.inPlace === true
          ? Infinity
          : memoryMiB
      const memory = { reservedMiB, isLimit, usedMiB: 0 }
      const {
        gate,
        givesUp: signal,
        leave
      } = host.admission.enter({ platform: 'host', memoryMiB, slots, hasGpus }, lane.abort.signal)
      let gpus: GpuLease | undefined
      try {
        await waitForGate(gate, signal)
        if (hasGpus && (slot instanceof Slot || !slot.holdsGpus)) {
          // after admission, as for app tasks: the opposite order could deadlock with them
          gpus = await host.gpus.acquire(spec.gpus, signal, jobEnv)
          await waitForGate(gate, signal)
        }
        if (gpus !== undefined && slot instanceof PersistentSlot) {
          slot.adoptGpus(gpus)
          gpus = undefined
        }
        const env = { ...invocation.env, ...gpuSelection(gpus?.devices ?? [], 'all') }
        const attempt = { signal, ...invocation, env, content, gate, memory, pool: host.memory }
        task.startedAt = Date.now()
        const outcome = await slot.run(attempt, this.#batch(task, replies, fetched?.paths))
        if (outcome !== 'rerun') {
          if (outcome.failure?.code !== 'MEMORY_EXCEEDED' || isLimit || memoryMiB >= totalMiB)
            return { seq, ...outcome, machine, slot: lane.number, attempts: task.attempt }
          wantedMiB = Math.ceil(2 * memory.usedMiB)
        }
        // calls that have completed in the real directory are not repeated
        if (replies.count > 0 && context.viewKind === 'in-place') continue
        content.discard()
        replies = new Replies(content)
      } catch (error) {
        content.discard()
        const canRunAgain = spec.inPlace !== true || task.startedAt === undefined
        if (!signal.aborted || !canRunAgain) return resultOfFailure(seq, machine, machineFailure(error), Date.now())
        if (!lane.abort.signal.aborted) await delay(EVICTION_PAUSE_MS)
        return undefined
      } finally {
        gpus?.release()
        leave()
      }
    }
  }

  #batch(task: Task, replies: Replies, paths?: ReadonlyMap<string, string>): CallBatch {
    const { to, blobDir } = this.#parts
    const { command, maxCalls, retired } = task.assignment
    return {
      data: command.request?.data ?? '',
      replies,
      retired,
      maxCalls: task.maxCalls ?? maxCalls,
      valuePath: hash => (blobDir === undefined ? paths?.get(hash) : join(blobDir, hash)),
      onPartial: () => {
        task.maxCalls = replies.count + 1
        const early = blobDir === undefined ? {} : { replies: replies.complete() }
        to.send({ type: 'partial', seq: command.seq, count: replies.count, ...early })
      }
    }
  }

  #invocation(
    lane: Lane,
    task: Task,
    paths?: ReadonlyMap<string, string>
  ): Pick<CommandAttempt, 'argv' | 'env' | 'inputs' | 'stdin' | 'onOutput'> {
    const { slotToken, liveOutput, cwd } = this.#parts.context.spec
    const { command, entries = [], stdinKey = '' } = task.assignment
    const { seq, stdin } = command
    const argv = this.#parts.context.redirect?.(command.argv) ?? command.argv
    const slot = String(lane.number)
    const fetchedStdin = paths?.get(stdinKey)
    return {
      argv: slotToken === undefined ? argv : argv.map(word => word.replaceAll(slotToken, slot)),
      env: { PARALLEL_SEQ: String(seq), PARALLEL_JOBSLOT: slot, ...command.env },
      inputs: { paths: command.files ?? [], entries: paths === undefined ? [] : withSources(entries, paths) },
      stdin: fetchedStdin === undefined ? stdin && (() => readStdin(stdin, cwd)) : () => createReadStream(fetchedStdin),
      onOutput: (stream, offset, bytes) => {
        if (liveOutput === true && offset < MAX_LIVE_OUTPUT_BYTES)
          this.#parts.to.send({
            type: 'output',
            seq,
            attempt: task.attempt,
            stream,
            offset,
            data: bytes.toString('base64')
          })
      }
    }
  }
}
