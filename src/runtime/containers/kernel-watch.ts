import os from 'node:os'
import { setTimeout as delay } from 'node:timers/promises'
import { KernelHelpers } from '../hardware/kernel-helpers.ts'
import { isKernelNearLimit, kernelBytes } from '../hardware/kernel-memory.ts'
import type { TaskIo } from '../../model/task.ts'
import { cancelledFailure, TaskFailure } from '../failures.ts'

const MIB = 1024 * 1024
const LOOK_MS = 100
/** Closed sockets keep what they could not send for a few minutes. */
const LINGER_MS = 5 * 60_000
const TOO_MUCH = 'the kernel of this machine has taken far more memory than its containers may use'
const NEAR_LIMIT = 'this machine is near its limit for open files (fs.file-max), or for TCP or UDP (tcp_mem, udp_mem)'

/**
 * What the kernel may grow by for a container, as a part of its memory. More would come on top of a full control group.
 * Only the driver of a GPU needs all of it.
 */
const KERNEL_SHARE = 1 / 8

interface Needs {
  readonly memoryMiB: number
  readonly hasGpus?: boolean
  /** told of the time of `KernelHelpers` */
  readonly onCpu?: TaskIo['onCpu']
}

interface Running {
  /** what the kernel may grow by for it */
  readonly bytes: number
  readonly stop: AbortController
  readonly onCpu: TaskIo['onCpu']
}

/**
 * Holds containers to memory that no control group counts: the kernel keeps locks on files, answers of netlink, and the
 * pages behind what waits in sockets for them, as many as they like. Nothing tells whose these are. So while the kernel
 * has grown too much no container starts, and if it grows on they end, first those whose end loses least work.
 */
export class KernelWatch {
  readonly #log: (message: string) => void
  /** what it may grow by for other programs, beside its share of the containers */
  readonly #spareBytes = Math.max(256 * MIB, os.totalmem() / 16)
  /** the oldest first */
  readonly #running = new Set<Running>()
  readonly #helpers = new KernelHelpers()
  #timer: NodeJS.Timeout | undefined
  #lastEndMs = -Infinity
  #lastBytes = 0
  /** the least that it had since nothing was left of any container */
  #leastBytes = 0
  /** what it had when that was last allowed, or when a container was ended for it */
  #markBytes = 0
  #overSinceMs: number | undefined

  constructor(log: (message: string) => void) {
    this.#log = log
  }

  /** Has `run` run a container, and aborts its signal with a TaskFailure when that has to end. */
  async around<T>(needs: Needs, signal: AbortSignal, run: (signal: AbortSignal) => Promise<T>): Promise<T> {
    while (this.#look()) {
      if (signal.aborted) throw new TaskFailure(cancelledFailure())
      await delay(LOOK_MS)
    }
    const bytes = needs.memoryMiB * MIB * (needs.hasGpus === true ? 1 : KERNEL_SHARE)
    const running = { bytes, stop: new AbortController(), onCpu: needs.onCpu }
    this.#running.add(running)
    this.#timer ??= setInterval(() => this.#look(), LOOK_MS)
    try {
      return await run(AbortSignal.any([signal, running.stop.signal]))
    } finally {
      this.#countHelpers()
      this.#running.delete(running)
      this.#lastEndMs = performance.now()
      if (this.#running.size === 0) {
        clearInterval(this.#timer)
        this.#timer = undefined
      }
    }
  }

  /** Nothing tells for which container they ran, and all rest together. */
  #countHelpers(): void {
    const cpuMs = this.#helpers.newCpuMs()
    if (cpuMs > 0) [...this.#running].find(({ onCpu }) => onCpu !== undefined)?.onCpu?.(cpuMs)
  }

  /** @returns whether the kernel has too much */
  #look(): boolean {
    this.#countHelpers()
    const [bytes, now, running] = [kernelBytes(), performance.now(), [...this.#running]]
    const isClean = running.length === 0 && now - this.#lastEndMs > LINGER_MS
    // one look can be too low, when memory is freed in the middle of it
    this.#leastBytes = isClean ? bytes : Math.min(this.#leastBytes, Math.max(bytes, this.#lastBytes))
    this.#lastBytes = bytes
    // containers may have been lent nearly all memory, and then there is none for their share
    const isShort = os.freemem() < this.#spareBytes / 2
    const shareBytes = isShort ? 0 : running.reduce((sum, { bytes }) => sum + bytes, 0)
    const overBytes = bytes - this.#leastBytes - shareBytes - this.#spareBytes
    const isNearLimit = isKernelNearLimit()
    if (overBytes <= 0 && !isNearLimit) {
      this.#markBytes = bytes
      this.#overSinceMs = undefined
      return false
    }
    const why = isNearLimit ? NEAR_LIMIT : TOO_MUCH
    if (this.#overSinceMs === undefined) this.#log(`No container starts for now: ${why}`)
    this.#overSinceMs ??= now
    const left = running.filter(({ stop }) => !stop.signal.aborted)
    if (isShort || isNearLimit || now - this.#overSinceMs > LINGER_MS) end(left, why)
    else if (bytes > this.#markBytes + this.#spareBytes / 4) {
      this.#markBytes = bytes
      // else each young one that only waits would buy an older one more
      end(overBytes > this.#spareBytes / 2 ? left : left.slice(-1), why)
    }
    return true
  }
}

/** It may not be their doing, so it counts against neither app nor worker. */
function end(containers: readonly Running[], message: string): void {
  for (const { stop } of containers)
    stop.abort(new TaskFailure({ failureClass: 'transport', code: 'SANDBOX_UNAVAILABLE', message }))
}
