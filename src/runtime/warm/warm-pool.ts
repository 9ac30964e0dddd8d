import { createHash } from 'node:crypto'
import { gpuCountOf } from '../../model/gpu.ts'
import type { Executor, Task, TaskIo, TaskOutcome } from '../../model/task.ts'
import { cancelledFailure, withoutRun } from '../failures.ts'
import { setupVariables } from './protocol.ts'
import { WarmProcess } from './warm-process.ts'

/** An idle process is kept for this multiple of its set-up time, within bounds. */
const IDLE = { setups: 4, minMs: 10_000, maxMs: 60_000 } as const
const TICK_MS = 250
/** A job keeps its share of the slots for this long after its last chunk, or for its set-up time if longer. */
const ACTIVE_MS = 500
/** A sandbox that needs a GPU and has not started after this long is taken to be waiting for one. */
const BLOCKED_MS = 3000
/** A process with queued chunks yields to other work after this long, or after `SETUPS_PER_SLICE` set-up times. */
const MIN_SLICE_MS = 5000
const SETUPS_PER_SLICE = 10
const MAX_COLD_KEYS = 256

const COLD_NOTE =
  'nightshift: running one process per chunk, because this warm app exited during set-up ' +
  'or wrote results outside a chunk (see docs/warm-apps.md)\n'

interface WarmPoolOptions {
  /** per executor */
  readonly slots: number
  /** current memory budget for all warm processes */
  readonly memoryMiB: () => number
  /** whether work outside this pool is waiting for a resource held by this task's process */
  readonly isWanted?: (task: Task) => boolean
  readonly idleMs?: number
}

/** A sandbox that holds a slot of its executor or waits for one. */
interface Claim {
  readonly executor: Executor
  readonly task: Task
  /** undefined for a cold task */
  readonly key?: string
  readonly createdAt: number
  startedAt?: number
}

interface Member extends Claim {
  readonly key: string
  readonly process: WarmProcess
  isBusy: boolean
  usedAt: number
}

interface Waiter {
  readonly executor: Executor
  readonly key: string
  readonly task: Task
  readonly io: TaskIo
  readonly resolve: (member: Member | undefined) => void
}

/** Assigns chunks to warm processes, starts those on demand, and stops them when they are idle or in the way. */
export class WarmPool {
  readonly #options: WarmPoolOptions
  readonly #members = new Set<Member>()
  readonly #waiters = new Set<Waiter>()
  readonly #coldTasks = new Set<Claim>()
  /** jobs whose app turned out to work only cold */
  readonly #coldKeys = new Set<string>()
  #ticker: NodeJS.Timeout | undefined
  #isClosed = false

  constructor(options: WarmPoolOptions) {
    this.#options = options
  }

  /** Runs any task. Cold ones pass through here so that warm processes can make room for them. */
  async run(executor: Executor, task: Task, io: TaskIo): Promise<TaskOutcome> {
    if (task.platform !== 'host' && task.platform !== 'docker') return await executor.run(task, io)
    // a process must not outlive the directory of its task's checkpoints
    const isWarm = task.isWarm === true && task.checkpointDir === undefined
    if (!isWarm || process.platform !== 'linux') return await this.#runCold(executor, task, io)
    const key = reuseKey(task, io)
    let spentMs = 0
    while (!this.#coldKeys.has(key)) {
      const member = await this.#acquire({ executor, key, task, io })
      if (member === undefined) return withoutRun(cancelledFailure())
      const outcome = await member.process.run(withTimeLeft(task, spentMs), io, () => this.#release(member))
      if ('ok' in outcome) return withTimeSpent(outcome, spentMs)
      spentMs += outcome.spentMs
      if (outcome.next === 'unsupported') break
    }
    io.onLog?.('stderr', COLD_NOTE)
    const outcome = await this.#runCold(executor, withTimeLeft(task, spentMs), io)
    if (this.#coldKeys.size >= MAX_COLD_KEYS) this.#coldKeys.clear()
    if (outcome.ok) this.#coldKeys.add(key)
    return withTimeSpent(outcome, spentMs)
  }

  async close(): Promise<void> {
    this.#isClosed = true
    for (const waiter of this.#waiters) waiter.resolve(undefined)
    for (const { process } of this.#members) process.stop()
    await Promise.all([...this.#members].map(({ process }) => process.ended))
  }

  async #runCold(executor: Executor, task: Task, io: TaskIo): Promise<TaskOutcome> {
    const claim: Claim = { executor, task, createdAt: performance.now() }
    this.#coldTasks.add(claim)
    this.#schedule()
    try {
      return await executor.run(task, { ...io, onStart: () => (claim.startedAt = performance.now()) })
    } finally {
      this.#coldTasks.delete(claim)
    }
  }

  /** A chunk takes whichever process is free first: the one started for it may be waiting for a sibling's GPU. */
  async #acquire(request: Omit<Waiter, 'resolve'>): Promise<Member | undefined> {
    const { signal } = request.io
    if (signal.aborted || this.#isClosed) return undefined
    return await new Promise(resolve => {
      const cancel = (): void => waiter.resolve(undefined)
      const waiter: Waiter = {
        ...request,
        resolve: member => {
          this.#waiters.delete(waiter)
          signal.removeEventListener('abort', cancel)
          resolve(member)
        }
      }
      signal.addEventListener('abort', cancel)
      this.#waiters.add(waiter)
      this.#schedule()
    })
  }

  #release(member: Member): void {
    member.isBusy = false
    member.usedAt = performance.now()
    const sliceMs = Math.max(MIN_SLICE_MS, SETUPS_PER_SLICE * member.process.setupMs)
    if (member.usedAt - (member.startedAt ?? 0) > sliceMs && this.#blocksOthers(member)) member.process.stop()
    this.#schedule()
  }

  #schedule(): void {
    for (const member of this.#live()) {
      if (member.isBusy || !member.process.hasStarted) continue
      const [waiter] = this.#waitersOf(member.key)
      member.isBusy = waiter !== undefined
      waiter?.resolve(member)
    }
    for (const waiter of this.#waiters) if (this.#needsProcess(waiter)) this.#start(waiter)
    for (const member of this.#live()) if (this.#shouldEvict(member)) member.process.stop()
    if (this.#members.size + this.#waiters.size > 0) this.#ticker ??= setInterval(() => this.#schedule(), TICK_MS)
    else {
      clearInterval(this.#ticker)
      this.#ticker = undefined
    }
  }

  /** Concurrent jobs split the slots, so that they do not keep evicting each other's processes. */
  #needsProcess({ executor, key }: Waiter): boolean {
    const live = this.#live()
    const own = live.filter(member => member.key === key)
    if (own.length >= this.#options.slots) return false
    if (own.filter(({ isBusy }) => !isBusy).length >= this.#waitersOf(key).length) return false
    const active = live.filter(
      ({ isBusy, usedAt, process }) => isBusy || performance.now() - usedAt < Math.max(ACTIVE_MS, process.setupMs)
    )
    const jobs = new Set([...active, ...this.#waiters].filter(it => it.executor === executor).map(it => it.key))
    return own.length < this.#options.slots / jobs.size
  }

  #start({ executor, key, task, io }: Waiter): void {
    const process = new WarmProcess(executor, task, io, () => {
      member.startedAt = member.usedAt = performance.now()
      this.#schedule()
    })
    const now = performance.now()
    const member: Member = { executor, key, task, process, createdAt: now, usedAt: now, isBusy: false }
    this.#members.add(member)
    void process.ended.then(() => {
      this.#members.delete(member)
      // one chunk reports a failure to start; otherwise starts would repeat forever
      if (!process.hasStarted && !process.wasStopped) this.#waitersOf(key)[0]?.resolve(member)
      this.#schedule()
    })
  }

  #shouldEvict(member: Member): boolean {
    if (member.isBusy || this.#waitersOf(member.key).length > 0) return false
    const { idleMs = Math.min(IDLE.maxMs, Math.max(IDLE.minMs, IDLE.setups * member.process.setupMs)), memoryMiB } =
      this.#options
    const heldMiB = this.#live().reduce((sum, { task }) => sum + task.limits.memoryMiB, 0)
    return performance.now() - member.usedAt > idleMs || heldMiB > memoryMiB() || this.#blocksOthers(member)
  }

  #blocksOthers({ executor, key, task }: Member): boolean {
    const claims = [...this.#live(), ...this.#coldTasks]
    const isFull = claims.filter(claim => claim.executor === executor).length > this.#options.slots
    const isBlocked = (claim: Claim): boolean =>
      (isFull && claim.executor === executor) ||
      (usesGpu(task) && usesGpu(claim.task) && performance.now() - claim.createdAt > BLOCKED_MS)
    const pending = claims.filter(claim => claim.key !== key && claim.startedAt === undefined)
    return pending.some(isBlocked) || this.#options.isWanted?.(task) === true
  }

  #live(): Member[] {
    return [...this.#members].filter(({ process }) => !process.isStopping)
  }

  /** Paused chunks neither take nor start a process. */
  #waitersOf(key: string): Waiter[] {
    return [...this.#waiters].filter(waiter => waiter.key === key && waiter.io.gate?.isOpen !== false)
  }
}

function usesGpu({ container, host }: Task): boolean {
  return gpuCountOf((container ?? host)?.gpus) > 0
}

/** An untrusted app could otherwise multiply its time limit by having its chunk start again. */
function withTimeLeft(task: Task, spentMs: number): Task {
  if (spentMs === 0 || task.isTrusted === true) return task
  return { ...task, limits: { ...task.limits, wallMs: Math.max(1, task.limits.wallMs - spentMs) } }
}

function withTimeSpent(outcome: TaskOutcome, spentMs: number): TaskOutcome {
  return spentMs === 0 ? outcome : { ...outcome, usage: { ...outcome.usage, wallMs: outcome.usage.wallMs + spentMs } }
}

/** Chunks share a process only if all this is equal. The variables include the job id, parameters and secrets. */
function reuseKey(task: Task, { tenant }: TaskIo): string {
  const { isTrusted, platform, bundleKey, entrypoint, env, container, host, limits, cpus, userCache } = task
  const sandbox = [platform, container, host, limits.memoryMiB, cpus, userCache?.key, task.assets?.key]
  const parts = [tenant, isTrusted, bundleKey, entrypoint, setupVariables(env), ...sandbox]
  return createHash('sha256').update(JSON.stringify(parts)).digest('hex')
}
