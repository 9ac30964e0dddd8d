import { join } from 'node:path'
import { type GpuAccess, gpuCountOf, type GpuRequest, isGpuVisible } from '../../model/gpu.ts'
import { pickGpus, type SelectableGpu } from '../../model/gpu-selection.ts'
import type { Gpu } from '../../model/machine.ts'
import type { TaskOutcome, Variables } from '../../model/task.ts'
import { cacheDirectory } from '../../util/paths.ts'
import { cancelledFailure, TaskFailure, transportFailure, withoutRun } from '../failures.ts'
import { GpuLocks } from './locks.ts'

/** Maximum polling interval for other nodes' locks. */
const POLL_MS = 100
/** Claimed by a node that waits for another's GPU. */
const WAITING = 'waiting'

export type GpuDevice = GpuAccess & SelectableGpu

export interface GpuLease {
  readonly devices: readonly GpuDevice[]
  readonly release: () => void
}

interface Waiter {
  readonly wanted: GpuRequest
  readonly env: Variables | undefined
  readonly result: PromiseWithResolvers<GpuLease | undefined>
}

const EMPTY_LEASE: GpuLease = { devices: [], release: () => undefined }

/** Allocates a machine's GPUs to commands and app tasks: each device to one at a time, in order of arrival. */
export class GpuPool {
  #devices: readonly GpuDevice[] = []
  readonly #locks: GpuLocks
  readonly #leased = new Set<string>()
  readonly #waiters = new Set<Waiter>()
  #timer: NodeJS.Timeout | undefined
  /** until then, a released device is left to another node that waits */
  #yieldsUntil = 0

  constructor(gpus: readonly Gpu[] = [], lockDir = join(cacheDirectory(), 'gpu-locks')) {
    this.#locks = new GpuLocks(lockDir)
    this.replace(gpus)
  }

  /** Those that the `CUDA_VISIBLE_DEVICES` of `env` selects; default: all. */
  devices(env: Variables = {}): readonly GpuDevice[] {
    return this.#devices.filter(device => isGpuVisible(device, env))
  }

  /** Tells warm processes to give their devices up. */
  get hasWaitingCommand(): boolean {
    return [...this.#waiters].some(({ env }) => env !== undefined)
  }

  /** Whether a task of this or another node waits for a device. */
  get isContended(): boolean {
    return this.#waiters.size > 0 || this.#locks.claimedByOthers().has(WAITING)
  }

  /** Updates the device list. Existing leases stay valid. */
  replace(gpus: readonly Gpu[]): void {
    this.#devices = gpus.flatMap(({ model, vramMiB, access }) =>
      access === undefined ? [] : { ...access, model, vramMiB }
    )
    if (this.#waiters.size > 0) this.#allocate()
  }

  /**
   * Resolves once the devices are free, or with undefined if `signal` aborts first.
   * @param env only for a command: its environment, see `devices`
   * @throws TaskFailure if the machine lacks them, or loses them meanwhile
   */
  async acquire(wanted: GpuRequest | undefined, signal: AbortSignal, env?: Variables): Promise<GpuLease | undefined> {
    if (signal.aborted) return undefined
    if (wanted === undefined || gpuCountOf(wanted) === 0) return EMPTY_LEASE
    const waiter: Waiter = { wanted, env, result: Promise.withResolvers() }
    const onAbort = (): void => {
      this.#waiters.delete(waiter)
      waiter.result.resolve(undefined)
      this.#allocate()
    }
    signal.addEventListener('abort', onAbort)
    this.#waiters.add(waiter)
    this.#allocate()
    return await waiter.result.promise.finally(() => signal.removeEventListener('abort', onAbort))
  }

  /** Holds a lease while `run` runs. */
  async withDevices(
    wanted: GpuRequest | undefined,
    signal: AbortSignal,
    run: (devices: readonly GpuDevice[]) => Promise<TaskOutcome>
  ): Promise<TaskOutcome> {
    const lease = await this.acquire(wanted, signal)
    return lease === undefined ? withoutRun(cancelledFailure()) : await run(lease.devices).finally(lease.release)
  }

  #allocate(): void {
    const foreign = this.#locks.claimedByOthers()
    const taken = new Set([...this.#leased, ...foreign])
    const isYielding = performance.now() < this.#yieldsUntil
    let waitsForOthers = false
    for (const waiter of this.#waiters) {
      const { wanted, env, result } = waiter
      const suitable = this.devices(env).filter(device => suits(device, wanted))
      const free = suitable.filter(({ id }) => !taken.has(id))
      const picked = isYielding ? undefined : pickGpus(free, wanted)
      if (pickGpus(suitable, wanted) === undefined) {
        this.#waiters.delete(waiter)
        result.reject(missingGpus())
      } else if (picked !== undefined && this.#locks.tryLock(picked.map(({ id }) => id))) {
        this.#waiters.delete(waiter)
        for (const { id } of picked) taken.add(id)
        result.resolve(this.#lease(picked))
      } else {
        // reserved, or a stream of small requests would starve a large one
        for (const { id } of free) taken.add(id)
        waitsForOthers ||= suitable.some(({ id }) => foreign.has(id))
      }
    }
    if (waitsForOthers) this.#locks.claim(WAITING)
    else this.#locks.release(WAITING)
    clearTimeout(this.#timer)
    // jitter separates nodes that collided
    if (this.#waiters.size > 0) this.#timer = setTimeout(() => this.#allocate(), (POLL_MS * (1 + Math.random())) / 2)
  }

  #lease(devices: readonly GpuDevice[]): GpuLease {
    const ids = devices.map(({ id }) => id)
    for (const id of ids) this.#leased.add(id)
    const release = (): void => {
      if (this.#locks.claimedByOthers().has(WAITING)) this.#yieldsUntil = performance.now() + 2 * POLL_MS
      for (const id of ids.splice(0)) {
        this.#leased.delete(id)
        this.#locks.release(id)
      }
      this.#allocate()
    }
    return { devices, release }
  }
}

function suits(device: GpuDevice, wanted: GpuRequest): boolean {
  return typeof wanted === 'number' || wanted.some(selector => pickGpus([device], [selector]) !== undefined)
}

function missingGpus(): TaskFailure {
  const message = 'the task asks for GPUs that this machine does not have; "nightshift doctor" lists its GPUs'
  return new TaskFailure(transportFailure('SANDBOX_UNAVAILABLE', message))
}
