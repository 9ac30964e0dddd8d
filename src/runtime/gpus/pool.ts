import { join } from 'node:path'
import { type GpuAccess, gpuCountOf, type GpuRequest, isGpuVisible, SHARE_EPSILON } from '../../model/gpu.ts'
import { pickGpus, type SelectableGpu, sharesOf } from '../../model/gpu-selection.ts'
import type { Gpu } from '../../model/machine.ts'
import type { TaskIo, TaskOutcome, Variables } from '../../model/task.ts'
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

interface Requester {
  /** only for a command: its environment, see `devices` */
  readonly env?: Variables
  /** see `TaskIo` */
  readonly tenant?: string | undefined
}

/** A task's part of one device. */
interface Reservation {
  readonly id: string
  readonly share: number
  readonly tenant: string | undefined
}

interface Waiter extends Requester {
  readonly wanted: GpuRequest
  readonly result: PromiseWithResolvers<GpuLease | undefined>
}

const EMPTY_LEASE: GpuLease = { devices: [], release: () => undefined }

/**
 * Allocates a machine's GPUs to commands and app tasks, in order of arrival. A device serves one node and one tenant at
 * a time, whose shares of it add up to at most 1.
 */
export class GpuPool {
  /** false while the machine's owner wants the GPUs back */
  isLent: () => boolean = () => true
  #devices: readonly GpuDevice[] = []
  readonly #locks: GpuLocks
  readonly #reservations = new Set<Reservation>()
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

  /** Tells the warm processes of apps to give their devices up: to the owner, a command or another node. */
  get isWantedBack(): boolean {
    return this.#isWantedOutside || [...this.#waiters].some(({ env }) => env !== undefined)
  }

  /** Whether the owner, or a task of this or another node, waits for a device. */
  get isContended(): boolean {
    return this.#waiters.size > 0 || this.#isWantedOutside
  }

  get #isWantedOutside(): boolean {
    return !this.isLent() || this.#locks.claimedByOthers().has(WAITING)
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
   * @throws TaskFailure if the machine lacks them, or loses them meanwhile
   */
  async acquire(
    wanted: GpuRequest | undefined,
    signal: AbortSignal,
    who: Requester = {}
  ): Promise<GpuLease | undefined> {
    if (signal.aborted) return undefined
    if (wanted === undefined || gpuCountOf(wanted) === 0) return EMPTY_LEASE
    const waiter: Waiter = { ...who, wanted, result: Promise.withResolvers() }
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
    { signal, tenant }: Pick<TaskIo, 'signal' | 'tenant'>,
    run: (devices: readonly GpuDevice[]) => Promise<TaskOutcome>
  ): Promise<TaskOutcome> {
    const lease = await this.acquire(wanted, signal, { tenant })
    return lease === undefined ? withoutRun(cancelledFailure()) : await run(lease.devices).finally(lease.release)
  }

  #allocate(): void {
    const foreign = this.#locks.claimedByOthers()
    const closed = new Set(foreign)
    const isYielding = performance.now() < this.#yieldsUntil
    let waitsForOthers = false
    for (const waiter of this.#waiters) {
      const { wanted, env, tenant, result } = waiter
      const suitable = this.devices(env).filter(device => suits(device, wanted))
      // shares fill one device before the next, which leaves whole ones for other tasks
      const open = suitable.filter(({ id }) => !closed.has(id)).sort((a, b) => this.#usedOf(b) - this.#usedOf(a))
      // overlapping shares would never free a device for a node that waits
      const joins = foreign.has(WAITING) ? undefined : tenant
      const hasRoom = (device: GpuDevice, share: number): boolean => this.#hasRoom(device, share, joins)
      const picked = isYielding ? undefined : pickGpus(open, wanted, hasRoom)
      if (pickGpus(suitable, wanted) === undefined) {
        this.#waiters.delete(waiter)
        result.reject(missingGpus())
      } else if (picked !== undefined && this.#tryLock(picked)) {
        this.#waiters.delete(waiter)
        result.resolve(this.#lease(picked, waiter))
      } else {
        // reserved, or a stream of small requests would starve a large one
        for (const { id } of open) closed.add(id)
        waitsForOthers ||= suitable.some(({ id }) => foreign.has(id))
      }
    }
    if (waitsForOthers) this.#locks.claim(WAITING)
    else this.#locks.release(WAITING)
    clearTimeout(this.#timer)
    // jitter separates nodes that collided
    if (this.#waiters.size > 0) this.#timer = setTimeout(() => this.#allocate(), (POLL_MS * (1 + Math.random())) / 2)
  }

  #reservationsOf({ id }: { readonly id: string }): Reservation[] {
    return [...this.#reservations].filter(reservation => reservation.id === id)
  }

  #usedOf(device: { readonly id: string }): number {
    return this.#reservationsOf(device).reduce((sum, { share }) => sum + share, 0)
  }

  #hasRoom(device: GpuDevice, share: number, tenant: string | undefined): boolean {
    const [first] = this.#reservationsOf(device)
    if (first === undefined) return true
    return tenant !== undefined && first.tenant === tenant && this.#usedOf(device) + share <= 1 + SHARE_EPSILON
  }

  /** This node already has the locks of the devices that it uses. */
  #tryLock(devices: readonly GpuDevice[]): boolean {
    return this.#locks.tryLock(devices.filter(device => this.#usedOf(device) === 0).map(({ id }) => id))
  }

  #lease(devices: readonly GpuDevice[], { wanted, tenant }: Waiter): GpuLease {
    const shares = sharesOf(wanted, devices)
    const own = devices.map(({ id }, index) => ({ id, tenant, share: shares[index] ?? 1 }))
    for (const reservation of own) this.#reservations.add(reservation)
    const release = (): void => {
      if (this.#locks.claimedByOthers().has(WAITING)) this.#yieldsUntil = performance.now() + 2 * POLL_MS
      for (const reservation of own.splice(0)) {
        this.#reservations.delete(reservation)
        if (this.#usedOf(reservation) === 0) this.#locks.release(reservation.id)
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
