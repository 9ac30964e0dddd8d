import { availableMemoryShare } from '#system'
import { NightshiftError } from '../../model/errors.ts'
import { type Reason, reason } from '../../model/reasons.ts'
import type { RunGate } from '../../model/task.ts'
import { AdmissionEntry as Entry, type TaskNeeds } from './admission-entry.ts'
import { CpuThrottle } from './cpu-throttle.ts'
import { BothGates, DutyCycleGate } from './duty-cycle.ts'
import { type Contender, FairShare, NO_SHARE } from './fair-share.ts'

/** Limits on concurrent tasks and their combined resources. */
export interface AdmissionLimits {
  readonly tasks: number
  /** default: unlimited */
  readonly cores?: number
  readonly memoryMiB: number
  /** default: true */
  readonly gpus?: boolean
  /** no task runs */
  readonly suspended: boolean
  /** kill suspended tasks immediately to free their memory */
  readonly release: boolean
  readonly reason?: Reason
  /** duty cycle when less than one core is offered; default 1 */
  readonly runShare?: number
}

/** A task suspended for this long in total is evicted, so that its chunk can be reassigned. */
const MAX_SUSPENDED_MS = 60_000
/** One that may pause stays in memory beyond that while this share of the machine's memory is available. */
const MIN_AVAILABLE_MEMORY_SHARE = 0.1
const MEMORY_CHECK_MS = 5000
/** These pauses only free the CPU, so downloads continue: a multi-gigabyte image would have to start over. */
const CPU_ONLY_PAUSES: readonly (string | undefined)[] = ['MACHINE_IN_USE', 'OTHER_LOAD']
/**
 * Downloads continue past these quotas, or a large image could never arrive. For untrusted peers see `giveUpContent`.
 */
const QUOTAS: readonly string[] = ['DISK_QUOTA', 'TRAFFIC_QUOTA']
/** A task still missing content after this long is late and no longer blocks others. */
export const LATE_MS = 2000
/** When a task ends while other jobs wait, its job competes for the slot this long, until its next task is here. */
const RESERVATION_MS = 500
/** Floating-point tolerance for sums of cores, slots and GPUs. */
const EPSILON = 1e-6

/** Platforms without a cgroup CPU limit. */
const RUNNERS: readonly string[] = ['python-wasm', 'wasm']

/** How long a task occupied a slot and waited for it, measured independently of the sandbox. */
export interface SlotOccupancy {
  readonly slotMs: number
  readonly waitedMs: number
  /** its share of the slot time left idle while its content downloaded; default 0 */
  readonly idleMs?: number
}

/** An admitted task's handle: a gate that suspends it and a signal that evicts it. */
export interface AdmissionPermit {
  readonly gate: RunGate
  /** current core limit */
  readonly cores: () => number
  /** see `TaskIo` */
  readonly onCpu: (ms: number) => void
  readonly givesUp: AbortSignal
  /** the eviction reason, if any */
  readonly why: () => Reason | undefined
  /** what keeps it from starting, as a phrase about the machine */
  readonly waitsFor: () => string
  /** evicts the task unless it has had a slot */
  readonly withdraw: (why: Reason) => void
  /** read immediately after `leave` */
  readonly held: () => SlotOccupancy
  leave: () => void
}

/**
 * Decides which tasks run, whichever scheduler sent them. A free slot goes to the job that `FairShare` picks, and a
 * task whose GPUs are taken waits without one. When the owner allows less than is running, the oldest tasks continue;
 * the newest are suspended, then evicted after a timeout. A suspended process keeps its GPU memory, so a task is
 * evicted at once when the owner wants its GPU back.
 */
export class Admission {
  /** the machine's GPUs */
  gpuCount: () => number = () => Infinity
  readonly #fairShare = new FairShare()
  readonly #slots: number
  readonly #maxSuspendedMs: number
  /** Oldest first. Copied on change, since listeners may add or remove entries during a scan. */
  #entries: readonly Entry[] = []
  readonly #dutyCycle = new DutyCycleGate()
  readonly #runnerThrottle = new CpuThrottle(() => this.#runnerCores * this.runShare)
  readonly #containerThrottle = new CpuThrottle(() => this.#offeredCores)
  #limits: AdmissionLimits
  #inSlots: readonly Entry[] = []
  /** downloading tasks that idle slots are waiting for, and the slot fraction charged to each */
  #awaited: readonly Entry[] = []
  #idlePart = 0
  #countedAtMs = 0

  /**
   * @param slots concurrency of each platform's sandboxes, which do their own scheduling while all slots are allowed
   * and only one platform is in use
   */
  constructor(slots: number, admitted: AdmissionLimits, maxSuspendedMs = MAX_SUSPENDED_MS) {
    this.#slots = slots
    this.#limits = admitted
    this.#maxSuspendedMs = maxSuspendedMs
    this.#dutyCycle.share = admitted.runShare ?? 1
  }

  /** Current duty cycle. */
  get runShare(): number {
    return this.#dutyCycle.share
  }

  get slots(): number {
    return this.#slots
  }

  get lendsGpus(): boolean {
    return !this.#limits.suspended && this.#limits.gpus !== false
  }

  /** Offered memory that other tasks leave for warm processes, busy or idle. */
  get warmMemoryMiB(): number {
    const others = this.#entries.filter(({ hasSlot, needs }) => hasSlot && needs?.isWarm !== true)
    return this.#limits.suspended ? 0 : this.#limits.memoryMiB - memoryOf(others)
  }

  /** @param signal also aborts the task, without an eviction reason */
  enter(needs: TaskNeeds, signal?: AbortSignal): AdmissionPermit {
    const reserved = this.#entries.find(it => it.reservation !== undefined && it.needs?.share?.job === needs.share?.job)
    if (reserved !== undefined) this.#remove(reserved)
    const entry = this.#add(needs, signal)
    this.#decide()
    const gate = new BothGates(entry, this.#dutyCycle)
    const time = RUNNERS.includes(needs.platform) ? this.#runnerThrottle : this.#containerThrottle
    const meter = time.meter()
    return {
      // host programs are the owner's and report no CPU time
      gate: needs.platform === 'host' ? gate : new BothGates(gate, time),
      cores: () => this.#coresOf(needs),
      onCpu: ms => {
        this.#noteRun(entry)
        meter(ms)
      },
      givesUp: entry.givesUp.signal,
      why: () => entry.why,
      waitsFor: () => this.#describeWait(needs),
      withdraw: why => this.#withdraw(entry, why),
      held: () => ({ slotMs: entry.slotMs, waitedMs: performance.now() - entry.enteredAtMs - entry.slotMs }),
      leave: () => {
        if (!this.#remove(entry)) return
        if (needs.isOwners === true && entry.hasSlot && !entry.givesUp.signal.aborted) this.#reserve(needs)
        this.#decide()
      }
    }
  }

  /** Without this a waiting job would get every other slot, whatever its priority and used time. */
  #reserve(needs: TaskNeeds): void {
    const waiting = this.#entries.filter(it => isWaiting(it) && !it.isOpen && it.reservation === undefined)
    const isOfJob = (entry: Entry): boolean => entry.needs?.share?.job === needs.share?.job
    if (waiting.length === 0 || waiting.some(isOfJob)) return
    const entry = this.#add(needs, undefined)
    entry.reservation = setTimeout(() => this.#remove(entry) && this.#decide(), RESERVATION_MS)
  }

  #describeWait({ gpus = 0, share }: TaskNeeds): string {
    if (this.#limits.suspended) return this.#limits.reason?.text ?? 'it is paused'
    const holders = this.#entries.filter(({ hasSlot }) => hasSlot)
    const lacksGpus = gpus > 0 && gpusOf(holders) + gpus > this.gpuCount() + EPSILON
    const rivals = lacksGpus ? holders.filter(entry => gpusOf([entry]) > 0) : holders
    const names = rivals.flatMap(({ needs }) => (needs?.share?.job === share?.job ? [] : nameOf(needs)))
    const users = [...new Set(names)].join(', ') || 'this job'
    return `its ${lacksGpus ? 'GPUs are' : 'slots or memory are'} in use by ${users}`
  }

  /**
   * Registers a task that is still downloading. It uses no resources but is evicted by a long pause, or a coordinator
   * could keep using bandwidth that the owner wants back.
   */
  prepare(
    signal?: AbortSignal
  ): Pick<AdmissionPermit, 'givesUp' | 'why' | 'withdraw' | 'leave'> & { readonly idleMs: () => number } {
    const entry = this.#add(undefined, signal)
    this.#countSlotTime()
    this.#setOpen(entry, this.#allowsDownloads)
    return {
      givesUp: entry.givesUp.signal,
      why: () => entry.why,
      withdraw: why => this.#withdraw(entry, why),
      idleMs: () => Math.min(LATE_MS, entry.slotMs),
      leave: () => {
        if (this.#remove(entry)) this.#countSlotTime()
      }
    }
  }

  #add(needs: TaskNeeds | undefined, signal: AbortSignal | undefined): Entry {
    const entry = new Entry(needs, signal, performance.now())
    this.#entries = [...this.#entries, entry]
    return entry
  }

  #remove(entry: Entry): boolean {
    entry.close()
    if (!this.#entries.includes(entry)) return false
    this.#entries = this.#entries.filter(other => other !== entry)
    return true
  }

  set(admitted: AdmissionLimits): void {
    this.#limits = admitted
    this.#dutyCycle.share = admitted.runShare ?? 1
    this.#decide(true)
  }

  #decide(isByOwner = false): void {
    this.#setGates(isByOwner)
    this.#countSlotTime()
    const tasks = this.#entries.filter(({ needs }) => needs !== undefined)
    const running = tasks.filter(({ hasSlot, isOpen }) => hasSlot && isOpen)
    this.#fairShare.update(running.map(contenderOf), tasks.filter(isWaiting).map(contenderOf), performance.now())
  }

  /**
   * Accounts slot time, assuming that sandboxes start runnable tasks in FIFO order. Their own reports omit startup and
   * teardown, and are missing after some failures.
   */
  #countSlotTime(): void {
    const now = performance.now()
    for (const entry of this.#inSlots) entry.slotMs += now - this.#countedAtMs
    for (const entry of this.#awaited) entry.slotMs += (now - this.#countedAtMs) * this.#idlePart
    this.#countedAtMs = now
    const all = this.#entries
    const empty = Math.min(this.#slots, this.#limits.tasks) - all.filter(({ needs }) => needs !== undefined).length
    this.#awaited =
      empty > 0 ? all.filter(({ needs, enteredAtMs }) => needs === undefined && now - enteredAtMs < LATE_MS) : []
    this.#idlePart = Math.min(1, empty / this.#awaited.length)
    const runnable = all.filter(({ needs, isOpen }) => needs !== undefined && isOpen)
    const open = runnable.filter(({ hasSlot }) => hasSlot).concat(runnable.filter(({ hasSlot }) => !hasSlot))
    // a command starts as soon as its gate opens, also on a fraction of a slot
    for (const [i, entry] of open.entries())
      if (!entry.hasSlot && (i < this.#slots || entry.needs?.kind === 'command')) entry.moveTo('placed')
    // the other GPU tasks may be waiting for the first one's device
    let shares = 0
    const hasDevice = (entry: Entry): boolean => {
      const isFirst = shares === 0
      shares += gpusOf([entry])
      return isFirst || shares <= 1 + EPSILON
    }
    this.#inSlots = open.filter(entry => gpusOf([entry]) === 0 || hasDevice(entry)).slice(0, this.#slots)
  }

  /**
   * Corrects the FIFO assumption: older tasks may be queued in a runner behind a long one, and must not count as
   * running or preempt those that are.
   */
  #noteRun(entry: Entry): void {
    if (!entry.hasSlot && entry.isOpen) {
      this.#entries.find(({ stage }) => stage === 'placed')?.moveTo('admitted')
      entry.moveTo('placed')
    }
    if (entry.stage === 'placed') entry.moveTo('running')
  }

  #setGates(isByOwner: boolean): void {
    const all = this.#entries
    if (this.#limits.suspended) {
      for (const entry of all) this.#setOpen(entry, entry.needs === undefined && this.#allowsDownloads)
      return
    }
    const running = this.#isLimited() ? this.#selectRunnable(all) : undefined
    for (const entry of all) {
      const isLent = entry.needs === undefined || this.#isWithinLimits(entry.needs)
      const fits = running?.has(entry) ?? isLent
      if (entry.isOpen || fits) entry.isPreempted = entry.stage !== 'queued' && !fits && !isByOwner
      this.#setOpen(entry, fits)
      // it would otherwise hold its queue position until the owner raises the limits
      if (!isLent && entry.stage === 'queued') this.#evict(entry)
    }
  }

  /**
   * Unstarted tasks never preempt slot holders: suspended tasks keep their memory, so a coordinator could fill the
   * memory limit once per slot. New tasks must also fit in their order, so that large ones do not starve.
   */
  #selectRunnable(all: readonly Entry[]): ReadonlySet<Entry> {
    const holders = all.filter(({ hasSlot }) => hasSlot)
    // the waiting tasks trade places among themselves
    const candidates = this.#candidates(all.filter(isWaiting), holders).reverse()
    const ordered = all.flatMap(entry => (isWaiting(entry) ? (candidates.pop() ?? []) : entry))
    const next = this.#fitting(ordered).filter(({ hasSlot }) => !hasSlot)
    const going = this.#fitting(holders)
    return new Set(this.#fitting([...going, ...next], memoryOf(holders) - memoryOf(going)))
  }

  /** The waiting tasks in the order in which they should start, without those whose GPUs are taken. */
  #candidates(waiting: readonly Entry[], holders: readonly Entry[]): Entry[] {
    const job = waiting[0]?.needs?.share?.job
    const ordered = waiting.every(({ needs }) => needs?.share?.job === job)
      ? waiting
      : this.#fairShare.order(waiting.map(contenderOf), holders.map(contenderOf), performance.now()).map(it => it.entry)
    let taken = gpusOf(holders)
    return ordered.filter(entry => {
      const wanted = gpusOf([entry])
      if (wanted === 0) return true
      // One that asks for more than there are goes on to its error. One that waits keeps later ones from starving it.
      const fits = taken === 0 || taken + wanted <= this.gpuCount() + EPSILON
      taken += wanted
      return fits
    })
  }

  /**
   * The entries that fit when allocated in this order.
   * @param keptMiB memory held by suspended tasks, unavailable to new ones
   */
  #fitting(entries: readonly Entry[], keptMiB = 0): Entry[] {
    const { tasks, memoryMiB } = this.#limits
    let [taken, memory, cores] = [0, 0, 0]
    return entries.filter(({ needs, hasSlot }) => {
      if (needs === undefined) return true
      const own = this.#coresOf(needs)
      const freeMiB = memoryMiB - memory - (hasSlot ? 0 : keptMiB)
      const isLeft =
        taken + this.#slotsOf(needs) <= tasks + EPSILON &&
        needs.memoryMiB <= freeMiB &&
        cores + own <= this.#offeredCores + EPSILON
      if (!this.#isWithinLimits(needs) || !isLeft) return false
      taken += this.#slotsOf(needs)
      memory += needs.memoryMiB
      cores += own
      return true
    })
  }

  #isWithinLimits(needs: TaskNeeds): boolean {
    const { memoryMiB, gpus = true } = this.#limits
    return needs.memoryMiB <= memoryMiB && (gpus || !usesGpu(needs))
  }

  /** False if only one platform is in use and all its slots fit the limits. */
  #isLimited(): boolean {
    const { tasks, memoryMiB } = this.#limits
    let first: TaskNeeds | undefined
    for (const { needs } of this.#entries) {
      if (needs === undefined) continue
      first ??= needs
      if (needs.kind === 'command' || needs.platform !== first.platform) return true
      // a sandbox would give a slot to a task that then waits for a GPU
      if (usesGpu(needs) !== usesGpu(first)) return true
      if (needs.memoryMiB * this.#slots > memoryMiB) return true
      if (this.#coresOf(needs) * this.#slots > this.#offeredCores + EPSILON) return true
    }
    return tasks < this.#slots
  }

  get #allowsDownloads(): boolean {
    const { suspended, release, reason } = this.#limits
    return !suspended || (!release && CPU_ONLY_PAUSES.includes(reason?.code))
  }

  /** At least one: fractions of a core are enforced by the duty cycle. */
  get #offeredCores(): number {
    return Math.max(1, this.#limits.cores ?? Infinity)
  }

  /** Cores left to runners by tasks of other platforms. */
  get #runnerCores(): number {
    let cores = this.#offeredCores
    if (cores === Infinity) return cores
    for (const { needs, isOpen } of this.#entries)
      if (isOpen && needs !== undefined && !RUNNERS.includes(needs.platform)) cores -= this.#coresOf(needs)
    return Math.max(1, cores)
  }

  #slotsOf({ slots = 1 }: TaskNeeds): number {
    return Math.min(slots, Math.max(1, this.#limits.tasks))
  }

  #coresOf({ cores, slots = 1 }: TaskNeeds): number {
    return Math.min(this.#offeredCores, cores ?? (this.#offeredCores * slots) / this.#limits.tasks)
  }

  #setOpen(entry: Entry, isOpen: boolean): void {
    if (isOpen && entry.stage === 'queued') entry.moveTo('admitted')
    // an unstarted task waiting behind others is queued, not suspended
    this.#setSuspended(entry, !isOpen && (entry.stage !== 'queued' || this.#limits.suspended))
    if (!isOpen && (this.#limits.release || this.#owesGpus(entry))) this.#evict(entry)
    if (entry.isOpen === isOpen) return
    entry.isOpen = isOpen
    for (const listener of [...entry.listeners]) listener()
  }

  #owesGpus({ needs, stage }: Entry): boolean {
    if (this.lendsGpus || needs === undefined || stage === 'queued') return false
    return usesGpu(needs) && needs.isUnrepeatable?.() !== true
  }

  #setSuspended(entry: Entry, isSuspended: boolean): void {
    if (isSuspended === (entry.suspendedSinceMs !== undefined)) return
    const now = performance.now()
    if (isSuspended) {
      entry.suspendedSinceMs = now
      if (entry.needs?.kind !== 'command')
        entry.timer = setTimeout(() => this.#onLongSuspension(entry), this.#maxSuspendedMs - entry.suspendedMs)
    } else {
      // pauses during a download do not accumulate
      if (entry.needs !== undefined) entry.suspendedMs += now - (entry.suspendedSinceMs ?? now)
      entry.suspendedSinceMs = undefined
      clearTimeout(entry.timer)
    }
  }

  #onLongSuspension(entry: Entry): void {
    if (!this.#mayStayInMemory(entry)) return this.#evict(entry)
    entry.timer = setTimeout(() => this.#onLongSuspension(entry), MEMORY_CHECK_MS)
  }

  /** A paused task keeps its progress until the owner needs its memory. */
  #mayStayInMemory({ needs, hasSlot, isPreempted }: Entry): boolean {
    if (needs?.mayPause !== true || !hasSlot || isPreempted || !this.#isWithinLimits(needs)) return false
    const heldMiB = memoryOf(this.#entries.filter(other => other.hasSlot))
    return heldMiB <= this.#limits.memoryMiB && availableMemoryShare() >= MIN_AVAILABLE_MEMORY_SHARE
  }

  #withdraw(entry: Entry, why: Reason): void {
    if (entry.hasSlot || (entry.needs === undefined && QUOTAS.includes(why.code))) return
    entry.why ??= why
    this.#evict(entry)
  }

  #evict(entry: Entry): void {
    if (entry.isPreempted) entry.why ??= reason('BUSY', 'preempted by an older task for too long')
    entry.why ??= this.#limits.reason ?? reason('MACHINE_IN_USE', 'its owner lends less of the machine')
    entry.givesUp.abort(new NightshiftError('NS_E_ABORTED', `given back: ${entry.why.text}`))
  }
}

function isWaiting({ needs, hasSlot }: Entry): boolean {
  return needs !== undefined && !hasSlot
}

function contenderOf(entry: Entry): Contender & { readonly entry: Entry } {
  const { share = NO_SHARE, slots = 1, hasTurn = false } = entry.needs ?? {}
  return { entry, share, slots, hasTurn }
}

function nameOf(needs: TaskNeeds | undefined): string {
  return needs?.isOwners === true && needs.share !== undefined ? `job ${needs.share.job}` : 'tasks of other users'
}

function usesGpu({ gpus = 0 }: TaskNeeds): boolean {
  return gpus > 0
}

function gpusOf(entries: readonly Entry[]): number {
  return entries.reduce((sum, { needs }) => sum + (needs?.gpus ?? 0), 0)
}

function memoryOf(entries: readonly Entry[]): number {
  return entries.reduce((sum, { needs }) => sum + (needs?.memoryMiB ?? 0), 0)
}
