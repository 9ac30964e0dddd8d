import type { Reason } from '../../model/reasons.ts'
import type { JobShare } from './fair-share.ts'
import type { RunGate } from '../../model/task.ts'

export interface TaskNeeds {
  /** The owner's commands have no suspension timeout, and no sandbox queues them. Default: a chunk. */
  readonly kind?: 'chunk' | 'command'
  readonly platform: string
  readonly memoryMiB: number
  /** default: its share of the offered cores */
  readonly cores?: number | undefined
  /** a fraction for a share of one; default 0 */
  readonly gpus?: number
  /** whether it would fail rather than start again, and so keeps its GPUs while it is suspended */
  readonly isUnrepeatable?: () => boolean
  readonly share?: JobShare
  /** see `Contender` */
  readonly hasTurn?: boolean
  /** one of the owner's tasks: its slot is kept briefly for its successor, and others may be told of its job */
  readonly isOwners?: boolean
  /** its memory belongs to a warm process */
  readonly isWarm?: boolean
  /** its coordinator reassigns the chunk by itself, so a long pause need not evict the task */
  readonly mayPause?: boolean | undefined
  /** default 1; a command can take several, or a fraction */
  readonly slots?: number
}

/**
 * How far a task has come. Its gate can close at any stage.
 * - queued: its gate has never been open
 * - admitted: it may wait for a sandbox
 * - placed: it is assumed to have a sandbox, and so holds memory while suspended
 * - running: its sandbox has confirmed that, by reporting CPU time
 */
type Stage = 'queued' | 'admitted' | 'placed' | 'running'

const NEXT_STAGES: Readonly<Record<Stage, readonly Stage[]>> = {
  queued: ['admitted', 'placed'],
  admitted: ['placed'],
  placed: ['running', 'admitted'],
  running: []
}

export class AdmissionEntry implements RunGate {
  /** undefined while its content is downloading */
  readonly needs: TaskNeeds | undefined
  readonly enteredAtMs: number
  readonly listeners = new Set<() => void>()
  readonly givesUp = new AbortController()
  /** only on a reservation, which stands in for a job's next task: ends it */
  reservation: NodeJS.Timeout | undefined
  isOpen = true
  /** its gate was closed for an older task rather than by the owner */
  isPreempted = false
  /** total time of its earlier suspensions */
  suspendedMs = 0
  suspendedSinceMs: number | undefined
  slotMs = 0
  why: Reason | undefined
  timer: NodeJS.Timeout | undefined
  #stage: Stage = 'queued'
  readonly #signal: AbortSignal | undefined
  // `AbortSignal.any` is thirty times slower
  readonly #follow = (): void => this.givesUp.abort(this.#signal?.reason)

  constructor(needs: TaskNeeds | undefined, signal: AbortSignal | undefined, nowMs: number) {
    this.enteredAtMs = nowMs
    this.needs = needs
    this.#signal = signal
    if (signal?.aborted === true) this.#follow()
    signal?.addEventListener('abort', this.#follow)
  }

  get stage(): Stage {
    return this.#stage
  }

  get hasSlot(): boolean {
    return this.#stage === 'placed' || this.#stage === 'running'
  }

  moveTo(stage: Stage): void {
    if (!NEXT_STAGES[this.#stage].includes(stage)) throw new Error(`a ${this.#stage} task cannot become ${stage}`)
    this.#stage = stage
  }

  onChange(listener: () => void): () => void {
    this.listeners.add(listener)
    return () => this.listeners.delete(listener)
  }

  close(): void {
    clearTimeout(this.timer)
    clearTimeout(this.reservation)
    this.#signal?.removeEventListener('abort', this.#follow)
  }
}
