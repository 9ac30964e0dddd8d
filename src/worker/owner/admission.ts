import { NightshiftError } from '../../model/errors.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import type { RunGate } from '../../model/task.ts'
import { CoreTime } from './core-time.ts'
import { BothGates, PartTime } from './part-time.ts'

/** How many tasks may run, and how much memory they may take together. */
export interface Admitted {
  readonly tasks: number
  /** default: any number */
  readonly cores?: number
  readonly memoryMiB: number
  /** default: true */
  readonly gpus?: boolean
  /** no task runs */
  readonly suspended: boolean
  /** suspended tasks end at once, to free their memory */
  readonly release: boolean
  readonly reason?: Reason
  /** share of the time in which tasks run, where less than a core is lent; default 1 */
  readonly runShare?: number
}

/**
 * A task that was suspended for this long in total ends, so that its coordinator can lease the chunk to another worker.
 */
const MOST_SUSPENDED_MS = 60_000
/** In pauses for these only the processor is wanted: an image of gigabytes would have to come again from its start. */
const CONTENT_COMES: readonly (string | undefined)[] = ['MACHINE_IN_USE', 'OTHER_LOAD']
/** Content on its way goes on at these, or a large image would never get here. See `giveUpContent` for strangers. */
const QUOTAS: readonly string[] = ['DISK_QUOTA', 'TRAFFIC_QUOTA']
/** After this time without all of its content a task counts as late, and keeps no other waiting, milliseconds. */
export const LATE_MS = 2000
/** The parts of all tasks need not add up to the last bit, cores. */
const ROUNDING = 1e-6

/** Platforms whose tasks no control group holds to their cores. */
const RUNNERS: readonly string[] = ['python-wasm', 'wasm']

/** What a task takes of the machine. */
interface Needs {
  readonly platform: string
  readonly memoryMiB: number
  /** default: its part of those that are lent */
  readonly cores?: number | undefined
  readonly hasGpus?: boolean
  /** its memory is that of a warm process */
  readonly isWarm?: boolean
  /** Set for the owner's commands: the slots that one takes, possibly a fraction. It outlasts any pause. */
  readonly slots?: number
}

interface Entry extends RunGate {
  /** undefined while its content is on its way */
  readonly needs: Needs | undefined
  readonly cameAtMs: number
  isOpen: boolean
  /** it has run at some time */
  begun: boolean
  /** and not only waited for a sandbox: it keeps its memory while it is suspended */
  hadSlot: boolean
  /** its sandbox has told of its processor time, so that is more than a guess */
  hasRun: boolean
  /** its gate is shut for an older task, and not by the owner */
  isDisplaced: boolean
  /** total time of its earlier suspensions */
  suspendedMs: number
  suspendedSinceMs: number | undefined
  slotMs: number
  readonly listeners: Set<() => void>
  readonly givesUp: AbortController
  /** to be called when it leaves */
  readonly close: () => void
  why: Reason | undefined
  timer: NodeJS.Timeout | undefined
}

/** How long a task kept a slot from others, whatever its sandbox says, and how long it waited for that. */
export interface Held {
  readonly slotMs: number
  readonly waitedMs: number
  /** its part of the time in which slots stood empty while its content was on its way; default 0 */
  readonly idleMs?: number
}

/** What a task gets when it enters: a gate that suspends it, and a signal that ends it. */
export interface Pass {
  readonly gate: RunGate
  /** most cores that it may use at the moment */
  readonly cores: () => number
  /** see `TaskIo` */
  readonly onCpu: (ms: number) => void
  readonly givesUp: AbortSignal
  /** why it has to end; undefined while it may go on */
  readonly why: () => Reason | undefined
  /** has it end for this reason, unless it has had a slot */
  readonly withdraw: (why: Reason) => void
  /** to be asked right after it has left */
  readonly held: () => Held
  leave: () => void
}

/**
 * Decides which tasks run while the machine's owner allows fewer than there are slots. The oldest go on. The youngest
 * are suspended, and end when that takes too long.
 */
export class Admission {
  readonly #slots: number
  readonly #mostSuspendedMs: number
  readonly #entries = new Set<Entry>()
  readonly #partTime = new PartTime()
  readonly #runnerTime = new CoreTime(() => this.#runnerCores * this.runShare)
  readonly #containerTime = new CoreTime(() => this.#lentCores)
  #admitted: Admitted
  #inSlots: readonly Entry[] = []
  /** those that empty slots wait for, and the part of a slot that each counts as */
  #awaited: readonly Entry[] = []
  #idlePart = 0
  #countedAtMs = 0

  /**
   * @param slots tasks that the sandboxes of each platform run at a time; while all of them are admitted, and none of
   *   another platform, the sandboxes choose the next
   */
  constructor(slots: number, admitted: Admitted, mostSuspendedMs = MOST_SUSPENDED_MS) {
    this.#slots = slots
    this.#admitted = admitted
    this.#mostSuspendedMs = mostSuspendedMs
    this.#partTime.share = admitted.runShare ?? 1
  }

  /** Share of the time in which tasks run at the moment. */
  get runShare(): number {
    return this.#partTime.share
  }

  get slots(): number {
    return this.#slots
  }

  /** Lent memory that other tasks leave for warm processes, busy or idle. */
  get warmMemoryMiB(): number {
    const others = [...this.#entries].filter(({ hadSlot, needs }) => hadSlot && needs?.isWarm !== true)
    return this.#admitted.suspended ? 0 : this.#admitted.memoryMiB - memoryOf(others)
  }

  /** @param signal ends the task too, for no reason of the owner's */
  enter(needs: Needs, signal?: AbortSignal): Pass {
    const entry = this.#add(needs, signal)
    this.#decide()
    const gate = new BothGates(entry, this.#partTime)
    const time = RUNNERS.includes(needs.platform) ? this.#runnerTime : this.#containerTime
    const meter = time.meter()
    return {
      // programs of the machine are the owner's own, and tell no time
      gate: needs.platform === 'host' ? gate : new BothGates(gate, time),
      cores: () => this.#coresOf(needs),
      onCpu: ms => {
        this.#noteRun(entry)
        meter(ms)
      },
      givesUp: entry.givesUp.signal,
      why: () => entry.why,
      withdraw: why => this.#withdraw(entry, why),
      held: () => ({ slotMs: entry.slotMs, waitedMs: performance.now() - entry.cameAtMs - entry.slotMs }),
      leave: () => {
        entry.close()
        if (this.#entries.delete(entry)) this.#decide()
      }
    }
  }

  /**
   * For a task whose content is on its way: it takes nothing of the machine, and is given up while nothing may run for
   * long. Else a coordinator could go on sending as long as its owner wants the line.
   */
  prepare(
    signal?: AbortSignal
  ): Pick<Pass, 'givesUp' | 'why' | 'withdraw' | 'leave'> & { readonly idleMs: () => number } {
    const entry = this.#add(undefined, signal)
    this.#countSlotTime()
    this.#setOpen(entry, this.#takesContent)
    return {
      givesUp: entry.givesUp.signal,
      why: () => entry.why,
      withdraw: why => this.#withdraw(entry, why),
      idleMs: () => Math.min(LATE_MS, entry.slotMs),
      leave: () => {
        entry.close()
        if (this.#entries.delete(entry)) this.#countSlotTime()
      }
    }
  }

  #add(needs: Needs | undefined, signal: AbortSignal | undefined): Entry {
    const listeners = new Set<() => void>()
    const givesUp = new AbortController()
    // not by `AbortSignal.any`, which takes thirty times as long
    const follow = (): void => givesUp.abort(signal?.reason)
    if (signal?.aborted === true) follow()
    signal?.addEventListener('abort', follow)
    const entry: Entry = {
      needs,
      cameAtMs: performance.now(),
      isOpen: true,
      begun: false,
      hadSlot: false,
      hasRun: false,
      isDisplaced: false,
      suspendedMs: 0,
      suspendedSinceMs: undefined,
      slotMs: 0,
      listeners,
      givesUp,
      close: () => {
        clearTimeout(entry.timer)
        signal?.removeEventListener('abort', follow)
      },
      why: undefined,
      timer: undefined,
      onChange: listener => {
        listeners.add(listener)
        return () => listeners.delete(listener)
      }
    }
    this.#entries.add(entry)
    return entry
  }

  set(admitted: Admitted): void {
    this.#admitted = admitted
    this.#partTime.share = admitted.runShare ?? 1
    this.#decide(true)
  }

  #decide(isByOwner = false): void {
    this.#setGates(isByOwner)
    this.#countSlotTime()
  }

  /**
   * Sandboxes take tasks in the order they came, so the oldest that may run get the slots that are free. A sandbox
   * tells only the time of the app: not that of its start and end, and none at all with some failures.
   */
  #countSlotTime(): void {
    const now = performance.now()
    for (const entry of this.#inSlots) entry.slotMs += now - this.#countedAtMs
    for (const entry of this.#awaited) entry.slotMs += (now - this.#countedAtMs) * this.#idlePart
    this.#countedAtMs = now
    const all = [...this.#entries]
    const empty = Math.min(this.#slots, this.#admitted.tasks) - all.filter(({ needs }) => needs !== undefined).length
    this.#awaited =
      empty > 0 ? all.filter(({ needs, cameAtMs }) => needs === undefined && now - cameAtMs < LATE_MS) : []
    this.#idlePart = Math.min(1, empty / this.#awaited.length)
    const open = all
      .filter(({ needs, isOpen }) => needs !== undefined && isOpen)
      .sort((a, b) => Number(b.hadSlot) - Number(a.hadSlot))
    for (const entry of open.slice(0, this.#slots)) entry.hadSlot = true
    // the others may be waiting for its GPU
    const withGpu = open.find(({ needs }) => needs?.hasGpus === true)
    this.#inSlots = open.filter(entry => entry.needs?.hasGpus !== true || entry === withGpu).slice(0, this.#slots)
  }

  /** Older tasks can wait in a runner behind a long one. They must not pass for those that run, nor end them. */
  #noteRun(entry: Entry): void {
    entry.hasRun = true
    if (entry.hadSlot || !entry.isOpen) return
    const overtaken = [...this.#entries].find(({ hadSlot, hasRun }) => hadSlot && !hasRun)
    if (overtaken !== undefined) overtaken.hadSlot = false
    entry.hadSlot = true
  }

  #setGates(isByOwner: boolean): void {
    const all = [...this.#entries]
    if (this.#admitted.suspended) {
      for (const entry of all) this.#setOpen(entry, entry.needs === undefined && this.#takesContent)
      return
    }
    const running = this.#isLimited() ? this.#chosen(all) : undefined
    for (const entry of all) {
      const isLent = entry.needs === undefined || this.#isLent(entry.needs)
      const fits = running?.has(entry) ?? isLent
      if (entry.isOpen || fits) entry.isDisplaced = entry.begun && !fits && !isByOwner
      this.#setOpen(entry, fits)
      // else it would wait until the owner lends more, and keep its place from others
      if (!isLent && !entry.begun) this.#giveUp(entry)
    }
  }

  /**
   * None loses its slot to one that has yet to begin: suspended, it would keep its memory, and a coordinator could have
   * all that is lent filled once in each slot. Those that begin must fit by age too, so that a large one does.
   */
  #chosen(all: readonly Entry[]): ReadonlySet<Entry> {
    const next = this.#fitting(all).filter(({ hadSlot }) => !hadSlot)
    const holders = all.filter(({ hadSlot }) => hadSlot)
    const going = this.#fitting(holders)
    return new Set(this.#fitting([...going, ...next], memoryOf(holders) - memoryOf(going)))
  }

  /**
   * Those that have room, when they take it in this order.
   * @param keptMiB memory that suspended tasks still have: none begins in it
   */
  #fitting(entries: readonly Entry[], keptMiB = 0): Entry[] {
    const { tasks, memoryMiB } = this.#admitted
    let [taken, memory, cores] = [0, 0, 0]
    return entries.filter(({ needs, hadSlot }) => {
      if (needs === undefined) return true
      const own = this.#coresOf(needs)
      const freeMiB = memoryMiB - memory - (hadSlot ? 0 : keptMiB)
      const isLeft =
        taken + this.#slotsOf(needs) <= tasks + ROUNDING &&
        needs.memoryMiB <= freeMiB &&
        cores + own <= this.#lentCores + ROUNDING
      if (!this.#isLent(needs) || !isLeft) return false
      taken += this.#slotsOf(needs)
      memory += needs.memoryMiB
      cores += own
      return true
    })
  }

  #isLent(needs: Needs): boolean {
    const { memoryMiB, gpus = true } = this.#admitted
    return needs.memoryMiB <= memoryMiB && (gpus || needs.hasGpus !== true)
  }

  /** False while the sandboxes of one platform can run as many tasks as they have slots. */
  #isLimited(): boolean {
    const all = [...this.#entries].flatMap(({ needs }) => needs ?? [])
    const { tasks, memoryMiB } = this.#admitted
    return (
      tasks < this.#slots ||
      all.some(({ slots }) => slots !== undefined) ||
      new Set(all.map(({ platform }) => platform)).size > 1 ||
      all.some(needs => needs.memoryMiB * this.#slots > memoryMiB) ||
      all.some(needs => this.#coresOf(needs) * this.#slots > this.#lentCores + ROUNDING)
    )
  }

  get #takesContent(): boolean {
    const { suspended, release, reason } = this.#admitted
    return !suspended || (!release && CONTENT_COMES.includes(reason?.code))
  }

  /** Where less than one is lent, tasks have it for a part of the time. */
  get #lentCores(): number {
    return Math.max(1, this.#admitted.cores ?? Infinity)
  }

  /** Those that tasks of other platforms leave. */
  get #runnerCores(): number {
    let cores = this.#lentCores
    if (cores === Infinity) return cores
    for (const { needs, isOpen } of this.#entries)
      if (isOpen && needs !== undefined && !RUNNERS.includes(needs.platform)) cores -= this.#coresOf(needs)
    return Math.max(1, cores)
  }

  #slotsOf({ slots = 1 }: Needs): number {
    return Math.min(slots, Math.max(1, this.#admitted.tasks))
  }

  #coresOf({ cores, slots = 1 }: Needs): number {
    return Math.min(this.#lentCores, cores ?? (this.#lentCores * slots) / this.#admitted.tasks)
  }

  #setOpen(entry: Entry, isOpen: boolean): void {
    entry.begun ||= isOpen
    // a task that has yet to begin while others run is only waiting for its turn
    this.#setSuspended(entry, !isOpen && (entry.begun || this.#admitted.suspended))
    if (!isOpen && this.#admitted.release) this.#giveUp(entry)
    if (entry.isOpen === isOpen) return
    entry.isOpen = isOpen
    for (const listener of [...entry.listeners]) listener()
  }

  #setSuspended(entry: Entry, isSuspended: boolean): void {
    const now = performance.now()
    if (isSuspended === (entry.suspendedSinceMs !== undefined)) return
    if (isSuspended) {
      entry.suspendedSinceMs = now
      if (entry.needs?.slots === undefined)
        entry.timer = setTimeout(() => this.#giveUp(entry), this.#mostSuspendedMs - entry.suspendedMs)
    } else {
      // content goes on coming in a pause
      if (entry.needs !== undefined) entry.suspendedMs += now - (entry.suspendedSinceMs ?? now)
      entry.suspendedSinceMs = undefined
      clearTimeout(entry.timer)
    }
  }

  #withdraw(entry: Entry, why: Reason): void {
    if (entry.hadSlot || (entry.needs === undefined && QUOTAS.includes(why.code))) return
    entry.why ??= why
    this.#giveUp(entry)
  }

  #giveUp(entry: Entry): void {
    if (entry.isDisplaced) entry.why ??= reason('BUSY', 'an older task has needed its place for too long')
    entry.why ??= this.#admitted.reason ?? reason('MACHINE_IN_USE', 'its owner lends less of the machine')
    entry.givesUp.abort(new NightshiftError('NS_E_ABORTED', `given back: ${entry.why.text}`))
  }
}

function memoryOf(entries: readonly Entry[]): number {
  return entries.reduce((sum, { needs }) => sum + (needs?.memoryMiB ?? 0), 0)
}

/** Resolves when the gate is open. Rejects with the signal's reason if that aborts first. */
export async function opened(gate: RunGate, signal: AbortSignal): Promise<void> {
  while (!gate.isOpen) {
    signal.throwIfAborted()
    await new Promise<void>(resolve => {
      const done = (): void => {
        leave()
        signal.removeEventListener('abort', done)
        resolve()
      }
      const leave = gate.onChange(done)
      signal.addEventListener('abort', done, { once: true })
    })
  }
  signal.throwIfAborted()
}
