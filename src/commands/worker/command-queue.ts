import type { RunningOutput } from '../../model/command.ts'
import type { Variables } from '../../model/task.ts'
import type { Holdings, SchedulingMessage } from '../../protocol/commands.ts'
import { PersistentSlot } from '../runtime/persistent/persistent-slot.ts'
import { ResultContent } from '../runtime/result-content.ts'
import { Slot } from '../runtime/slot.ts'
import { Interrupted } from '../runtime/supervise.ts'
import type { Downloads } from './downloads.ts'
import { type HeldResults, sendResult } from './held-results.ts'
import { QueuedCommand } from './queued-task.ts'
import { type JobServices, CommandRunner } from './task-runner.ts'

const PROGRESS_INTERVAL_MS = 500
/** The coordinator hears of a command that has run or waited for this long. */
const MIN_REPORTED_MS = 1000

/** A job's slot and its current command. */
interface Lane {
  readonly number: number
  readonly slot: Slot | PersistentSlot
  abort: AbortController
  task?: QueuedCommand | undefined
  working?: Promise<void> | undefined
  isRevoked: boolean
}

/**
 * The commands of one job on one worker. Each slot takes the next one, within the owner's limits.
 *
 * When a resumable job loses its connection, the queue drops the commands that have not started and goes on with the
 * others. Those are unclaimed until the coordinator, having seen `holdings`, adopts or forgets each of them.
 */
export class CommandQueue {
  readonly #job: JobServices
  readonly #downloads: Downloads
  /** only for a resumable job */
  readonly #held: HeldResults | undefined
  readonly #lanes = new Map<number, Lane>()
  readonly #stopping = new AbortController()
  readonly #progressTimer = setInterval(() => this.#tick(), PROGRESS_INTERVAL_MS)
  #waiting: QueuedCommand[] = []
  /** identifies the last `progress` message */
  #reported = ''
  #isDraining = false

  constructor(job: JobServices, downloads: Downloads, held: HeldResults | undefined) {
    this.#job = job
    this.#downloads = downloads
    this.#held = held
  }

  get running(): readonly { readonly seq: number; readonly attempt: number; readonly startedAt: number }[] {
    return [...this.#lanes.values()].flatMap(({ task }) =>
      task?.startedAt === undefined ? [] : { seq: task.seq, attempt: task.attempt, startedAt: task.startedAt }
    )
  }

  get hasCheckpoints(): boolean {
    return this.#job.context.spec.checkpoint !== undefined
  }

  handle(message: SchedulingMessage): void {
    const { host, context } = this.#job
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
      case 'run':
        context.layout.caller?.root.expect(message.assignment.epoch ?? 1)
        context.tracesReads ||=
          message.assignment.tracesReads === true || message.assignment.command.rerun !== undefined
        this.#waiting.push(new QueuedCommand(message.assignment, this.#downloads, context.layout))
        if (this.#stopping.signal.aborted) this.#returnTasks(task => task.startedAt === undefined)
        break
      case 'timeout':
        context.timeoutMs = message.ms
        break
      case 'recall':
        this.#returnTasks(task => task.startedAt === undefined && message.seqs.includes(task.seq))
        break
      case 'cancel':
        if (message.isInterrupt === true) this.#interrupt(message.seq)
        this.#returnTasks(task => task.seq === message.seq)
        break
      case 'permit':
        this.#laneOf(message.seq)?.task?.permits?.grant(message.id, message)
        break
      case 'adopt':
        for (const seq of message.seqs) this.#adopt(seq)
        break
      case 'forget':
        for (const seq of message.seqs) this.#held?.forget(seq)
        for (const { task, abort } of this.#lanes.values())
          if (task?.isUnclaimed === true && message.seqs.includes(task.seq)) abort.abort()
    }
    this.#wakeLanes()
  }

  reveal(secrets: Variables): void {
    const { context } = this.#job
    context.env = { ...context.env, ...secrets }
  }

  /** Call when the link has been detached. */
  disconnect(): void {
    for (const { task } of this.#lanes.values()) {
      if (task === undefined) continue
      task.isUnclaimed = true
      task.hasOutputGap = true
    }
    this.#returnTasks(task => task.startedAt === undefined)
    this.#reported = ''
  }

  /** @param isIntact see `Holdings` */
  holdings(isIntact: boolean): Holdings {
    const lanes = [...this.#lanes.values()]
    const running = this.#runningTasks().map(task => ({
      ...task.progress,
      digest: task.assignment.command.digest ?? '',
      attempt: task.attempt,
      hasActedOutside: task.permits?.hasActedOutside === true,
      isFinished: false
    }))
    return {
      commands: [...(this.#held?.list() ?? []), ...running],
      slots: lanes.flatMap(({ number, isRevoked }) => (isRevoked ? [] : number)),
      revoked: lanes.flatMap(({ number, isRevoked }) => (isRevoked ? number : [])),
      isIntact
    }
  }

  outputSoFar(): RunningOutput[] {
    return this.#runningTasks().map(task => task.outputSoFar(this.#job.host.state.config.name ?? ''))
  }

  /** Gives back every command because the worker stops. Resolves once those with checkpoints have saved them. */
  async handOver(): Promise<void> {
    this.#stopping.abort()
    this.#returnTasks(task => task.startedAt === undefined || (task.checkpointer === undefined && !task.isFinished))
    await Promise.all([...this.#lanes.values()].map(async ({ working }) => await working))
  }

  /** Starts no more commands, and gives back those that are not pinned. Resolves when the rest have ended. */
  async drain(): Promise<void> {
    this.#isDraining = true
    for (const { slot, task, abort } of this.#lanes.values())
      if (task?.isFinished === false && !(slot instanceof Slot && slot.isPinned)) abort.abort()
    await Promise.all([...this.#lanes.values()].map(async ({ working }) => await working))
  }

  async close(): Promise<void> {
    clearInterval(this.#progressTimer)
    for (const lane of this.#lanes.values()) lane.isRevoked = true
    this.disconnect()
    this.#returnTasks(() => true)
    this.#wakeLanes()
    while (this.#lanes.size > 0) await Promise.all([...this.#lanes.values()].map(async ({ working }) => await working))
  }

  /** Those that have started, and will report. */
  #runningTasks(): QueuedCommand[] {
    return [...this.#lanes.values()].flatMap(({ task, abort }) =>
      task?.startedAt === undefined || task.isFinished || abort.signal.aborted ? [] : task
    )
  }

  #laneOf(seq: number): Lane | undefined {
    return this.#lanes.values().find(({ task }) => task?.seq === seq)
  }

  #interrupt(seq: number): void {
    const lane = this.#laneOf(seq)
    lane?.task?.permits?.stopAsking()
    lane?.abort.abort(new Interrupted())
  }

  #adopt(seq: number): void {
    const { link, host } = this.#job
    const finished = this.#held?.get(seq)
    const task = this.#runningTasks().find(running => running.seq === seq)
    const warn = (err: unknown): void => host.log.warn({ err }, 'an adopted command could not be reported')
    if (task !== undefined) {
      task.isUnclaimed = false
      task.permits?.resend()
      task.resendCheckpoint?.().catch(warn)
    } else if (finished !== undefined) sendResult(link, finished).catch(warn)
    // it was evicted since it was listed
    else link.send({ type: 'returned', seqs: [seq] })
  }

  #returnTasks(isWanted: (task: QueuedCommand) => boolean): void {
    const tasks = this.#waiting.filter(isWanted)
    this.#waiting = this.#waiting.filter(task => !isWanted(task))
    for (const task of tasks) task.releaseFiles()
    if (tasks.length > 0) this.#job.link.send({ type: 'returned', seqs: tasks.map(({ seq }) => seq) })
    for (const { task, abort } of this.#lanes.values()) if (task !== undefined && isWanted(task)) abort.abort()
  }

  #wakeLanes(): void {
    for (const lane of this.#lanes.values()) {
      if (lane.working !== undefined || (!lane.isRevoked && (this.#waiting.length === 0 || this.#isDraining))) continue
      lane.task = lane.isRevoked ? undefined : this.#waiting.shift()
      lane.working = (lane.task === undefined ? this.#release(lane) : this.#process(lane, lane.task))
        .catch((err: unknown) => this.#job.host.log.warn({ err }, 'the files of a command could not be removed'))
        .then(() => {
          lane.task = lane.working = undefined
          if (lane.abort.signal.aborted) lane.abort = new AbortController()
          this.#wakeLanes()
        })
    }
  }

  async #release({ slot, number }: Lane): Promise<void> {
    await slot.close().finally(() => {
      this.#lanes.delete(number)
      this.#job.link.send({ type: 'released', slot: number })
    })
  }

  async #process({ number, slot, abort: { signal } }: Lane, task: QueuedCommand): Promise<void> {
    const { link, blobDir, isLocal } = this.#job
    const stopping = this.#stopping.signal
    const begunAt = performance.now()
    const content = new ResultContent(blobDir)
    const place = { number, slot, signal, stopping, slotCount: () => this.#lanes.size }
    const result = await new CommandRunner(this.#job, place, task, content).run()
    task.isFinished = true
    task.releaseFiles()
    const isForgotten = task.isUnclaimed && signal.aborted && !stopping.aborted
    if (result === undefined || isForgotten) {
      const wasAttempt = stopping.aborted && task.startedAt !== undefined
      if (!task.isUnclaimed) link.send({ type: 'returned', seqs: [task.seq], wasAttempt })
      return content.discard()
    }
    const { digest = '' } = task.assignment.command
    const finished = { result, digest, busyMs: performance.now() - begunAt, blobs: content.blobs, blobDir, isLocal }
    this.#held?.add(finished)
    if (task.isUnclaimed) return await this.#held?.persist()
    await sendResult(link, finished, {
      canWait: slot instanceof Slot && this.#waiting.length > this.#lanes.size,
      signal
    })
    if (this.#held === undefined && !isLocal) content.discard()
  }

  #tick(): void {
    const { link, context } = this.#job
    if (!link.isAttached) return
    this.#reportProgress()
    const startedAt = Math.min(...this.running.map(task => task.startedAt))
    const { caller, recorded, temporary } = context.layout
    caller?.root.poll(Date.now() - startedAt, [...recorded, ...temporary])
  }

  /** Tells the coordinator which commands run, and which wait for other jobs, whenever that changes. */
  #reportProgress(): void {
    const { link } = this.#job
    const running = this.#runningTasks()
      .map(task => task.progress)
      .filter(({ ranMs }) => ranMs >= MIN_REPORTED_MS)
    const waiting = [...this.#lanes.values()].flatMap(({ task }) =>
      task?.waiting !== undefined && performance.now() - task.waiting.since >= MIN_REPORTED_MS ? task : []
    )
    const reason = waiting[0]?.waiting?.reason()
    const blocked = reason === undefined ? undefined : { seqs: waiting.map(({ seq }) => seq), reason }
    const saves = running.map(({ seq, ranMs, unsavedMs }) => [seq, Math.round((ranMs - unsavedMs) / 1000)])
    const report = running.length === 0 && blocked === undefined ? '' : JSON.stringify([saves, blocked])
    if (report !== this.#reported) link.send({ type: 'progress', running, blocked })
    this.#reported = report
  }
}
