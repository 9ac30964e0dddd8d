import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { interpreterVersions } from '../runtime/executors.ts'
import { gpuStamp } from '../runtime/hardware/gpus/probe.ts'
import { readCpuLevel, readHardware } from '../runtime/hardware/hardware.ts'
import { measureSpeed, speedKey } from '../runtime/hardware/speed.ts'
import { errorMessage } from '../model/errors.ts'
import type { MachineTools } from '../model/machine-tools.ts'
import { type Gpu, type Hardware, numericClassOf } from '../model/machine.ts'
import type { Executor } from '../model/task.ts'
import { abortable } from '../util/deadline.ts'
import type { Logger } from '../util/logger.ts'
import { replaceFile } from '../fs/replace-file.ts'
import type { Machine } from '../worker/state.ts'
import { pick } from '../util/pick.ts'

/** Poll interval for resource limits and disk space. A poll reads a few small files. */
const POLL_MS = 30_000
/** Querying GPUs spawns a process, so it runs only every Nth poll. Driver changes are detected on every poll. */
const POLLS_PER_GPU_QUERY = 20
/** Older benchmark results are remeasured: machines age, and a run may have been an outlier. */
const MAX_BENCHMARK_AGE_MS = 30 * 86_400_000

interface MachineWatchOptions {
  readonly dataDir: string
  /** as read at startup */
  readonly hardware: Hardware
  /** the owner's limits; default: the whole machine */
  readonly wanted: { readonly cores?: number; readonly memoryMiB?: number }
  /** current estimate in bytes per second; 0 if unknown */
  readonly bandwidth: () => number
  readonly log: Logger
  readonly post: (machine: Partial<Machine>) => void
  /** called when the GPUs available to tasks change */
  readonly onGpus: (gpus: readonly Gpu[]) => void
  readonly skipBenchmark?: boolean
  /** default `POLL_MS` */
  readonly lookMs?: number
}

/** Clamps the owner's limits to what the machine or its container has. */
export function clampToHardware(
  { cores, memoryMiB }: MachineWatchOptions['wanted'],
  hardware: Pick<Hardware, 'cores' | 'memoryMiB'>
): { readonly cores: number; readonly memoryMiB: number } {
  return {
    cores: Math.min(cores ?? Infinity, hardware.cores),
    memoryMiB: Math.min(memoryMiB ?? Infinity, hardware.memoryMiB)
  }
}

/** Polls the hardware to keep the offer accurate, and persists measurements. */
export class MachineWatch {
  readonly #options: MachineWatchOptions
  readonly #stop = new AbortController()
  #hardware: Hardware
  #measured: Measurements
  #gpuStamp = ''
  /** the last query of the GPUs timed out, so every poll repeats it */
  #isGpuQueryDue: boolean
  #watching: Promise<unknown> = Promise.resolve()
  #writing: Promise<void> = Promise.resolve()

  private constructor(options: MachineWatchOptions, measured: Measurements) {
    this.#options = options
    this.#hardware = options.hardware
    this.#measured = measured
    this.#isGpuQueryDue = isUnanswered(options.hardware.gpus)
    if (this.#isGpuQueryDue) options.log.warn({}, 'nvidia-smi does not answer: its GPUs are offered once it does')
  }

  /** Reports cached measurements and starts polling. Benchmarks in the background if needed. */
  static async start(options: MachineWatchOptions): Promise<MachineWatch> {
    const watch = new MachineWatch(options, await readMeasured(options.dataDir))
    watch.#gpuStamp = await gpuStamp()
    const { speed } = watch.#measured
    const known =
      speed !== undefined &&
      speed.key === speedKey(options.hardware) &&
      Math.abs(Date.now() - speed.at) < MAX_BENCHMARK_AGE_MS
    options.post({ bandwidth: options.bandwidth(), ...(known ? { speed: speed.score } : {}) })
    watch.#watching = Promise.all([
      watch.#watch(),
      known || options.skipBenchmark === true ? undefined : watch.#benchmark()
    ])
    return watch
  }

  async close(): Promise<void> {
    this.#stop.abort()
    await this.#watching
    await this.#save({ bandwidth: this.#options.bandwidth() })
  }

  async #watch(): Promise<void> {
    for (let pollCount = 1; !this.#stop.signal.aborted; pollCount++) {
      await delay(this.#options.lookMs ?? POLL_MS, undefined, { signal: this.#stop.signal }).catch(() => undefined)
      if (this.#stop.signal.aborted) return
      try {
        await this.#poll(pollCount)
      } catch (error) {
        if (this.#stop.signal.aborted) return
        this.#options.log.warn({ why: errorMessage(error) }, 'hardware detection failed')
      }
    }
  }

  async #poll(pollCount: number): Promise<void> {
    const { dataDir, wanted, bandwidth, post, onGpus, log } = this.#options
    const before = this.#hardware
    const stamp = await gpuStamp()
    const again = this.#isGpuQueryDue || stamp !== this.#gpuStamp || pollCount % POLLS_PER_GPU_QUERY === 0
    this.#gpuStamp = stamp
    const known = { cpuModel: before.cpuModel, ...(again ? {} : { gpus: before.gpus }) }
    const found = await abortable(readHardware(dataDir, undefined, known), this.#stop.signal)
    this.#isGpuQueryDue = isUnanswered(found.gpus)
    if (this.#isGpuQueryDue) log.warn({}, 'nvidia-smi does not answer: the GPUs are taken to be unchanged')
    const hardware = this.#isGpuQueryDue ? { ...found, gpus: before.gpus } : found
    this.#hardware = hardware
    const gpusChanged = JSON.stringify(hardware.gpus) !== JSON.stringify(before.gpus)
    if (gpusChanged) {
      log.info(
        { gpus: hardware.gpus.map(({ model, unusable }) => ({ model, unusable })) },
        'the GPUs of this machine changed'
      )
      onGpus(hardware.gpus)
    }
    if (hardware.cores !== before.cores || hardware.memoryMiB !== before.memoryMiB) {
      const limitsOf = (of: Hardware) => pick(of, ['cores', 'memoryMiB'])
      log.info({ ...limitsOf(hardware), before: limitsOf(before) }, 'the limits of this machine changed')
    }
    post({
      hardware,
      ...clampToHardware(wanted, hardware),
      bandwidth: bandwidth(),
      ...(gpusChanged ? { numericClass: await ownNumericClass(hardware) } : {})
    })
    if (bandwidth() !== this.#measured.bandwidth) await this.#save({ bandwidth: bandwidth() })
  }

  async #benchmark(): Promise<void> {
    const { hardware, post, log } = this.#options
    try {
      const score = await measureSpeed(this.#stop.signal)
      post({ speed: score })
      await this.#save({ speed: { key: speedKey(hardware), score, at: Date.now() } })
    } catch (error) {
      if (!this.#stop.signal.aborted)
        log.warn({ why: errorMessage(error) }, 'the speed of this machine could not be measured: none is advertised')
    }
  }

  /** Writes are serialized. A failed write only means remeasuring after a restart. */
  async #save(more: Partial<Measurements>): Promise<void> {
    this.#measured = { ...this.#measured, ...more }
    this.#writing = this.#writing
      .then(async () => await replaceFile(machineFile(this.#options.dataDir), JSON.stringify(this.#measured)))
      .catch((error: unknown) =>
        this.#options.log.warn({ why: errorMessage(error) }, 'machine measurements could not be saved')
      )
    await this.#writing
  }
}

function isUnanswered(gpus: readonly Gpu[]): boolean {
  return gpus.some(gpu => gpu.isUnanswered === true)
}

/** Measurements cached across restarts. */
interface Measurements {
  /** bytes per second; 0 if unknown */
  readonly bandwidth: number
  /** `key`: see `speedKey`; `at`: milliseconds since the epoch */
  readonly speed?: { readonly key: string; readonly score: number; readonly at: number }
}

export function machineFile(dataDir: string): string {
  return join(dataDir, 'machine.json')
}

/** An unreadable or invalid file is treated as absent, since everything can be remeasured. */
export async function readMeasured(dataDir: string): Promise<Measurements> {
  try {
    const { bandwidth, speed } = JSON.parse(await readFile(machineFile(dataDir), 'utf8')) as Partial<Measurements>
    return {
      bandwidth: isNonNegativeInteger(bandwidth) ? bandwidth : 0,
      ...(isNonNegativeInteger(speed?.score) && isNonNegativeInteger(speed.at) && typeof speed.key === 'string'
        ? { speed }
        : {})
    }
  } catch {
    return { bandwidth: 0 }
  }
}

function isNonNegativeInteger(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0
}

export async function ownNumericClass({ arch, cpuModel, gpus }: Hardware): Promise<string> {
  return numericClassOf({ arch, cpu: await readCpuLevel(arch, cpuModel), gpus, interpreters: interpreterVersions() })
}

/** Poll interval for installed programs. A poll only reads directory mtimes. */
const TOOLS_POLL_MS = 3000

/** Reports the installed programs, initially and on every change. */
export class ToolsWatch {
  readonly #stop = new AbortController()
  readonly #watching: Promise<void>

  constructor(executor: Executor, log: Logger, onChange: (tools: MachineTools) => void) {
    this.#watching = this.#watch(executor, log, onChange)
  }

  async close(): Promise<void> {
    this.#stop.abort()
    await this.#watching
  }

  async #watch(executor: Executor, log: Logger, onChange: (tools: MachineTools) => void): Promise<void> {
    const { signal } = this.#stop
    let before: MachineTools | undefined
    while (!signal.aborted) {
      try {
        const now = await executor.tools?.()
        if (now !== undefined && now !== before && !signal.aborted) onChange(now)
        before = now
      } catch (error) {
        log.warn({ why: errorMessage(error) }, 'the programs of this machine could not be listed')
      }
      await delay(TOOLS_POLL_MS, undefined, { signal }).catch(() => undefined)
    }
  }
}
