import { join } from 'node:path'
import type { Executor } from '../model/task.ts'
import type { Transport } from '../protocol/transport.ts'
import type { ContainerExecutor } from '../runtime/containers/container-executor.ts'
import { EngineWatch, passesSelfTest } from '../runtime/containers/engine-watch.ts'
import { createContainerExecutor, NO_CONTAINERS, withinDisk } from '../runtime/containers/owner-settings.ts'
import { closeExecutors, openExecutors } from '../runtime/executors.ts'
import { GpuPool } from '../runtime/gpus/pool.ts'
import { offeredSlots } from '../worker/owner/allowance.ts'
import type { Offered } from '../worker/state.ts'
import { SelfTests } from './self-tests.ts'
import type { WorkerData } from './worker-data.ts'
import { offeredBy } from './worker-offer.ts'

/** A worker's executors, and which of them work. Only those are offered. */
export class WorkerPlatforms {
  readonly selfTests = new SelfTests()
  readonly gpus: GpuPool
  /** assigned once the transport is open, which is after the self-tests */
  seenAt: Transport['seenAt'] = () => []
  readonly #data: WorkerData
  #sandboxes: ReadonlyMap<string, Executor> = new Map()
  #containers!: ContainerExecutor
  #containersWork = false
  #isStarting = true

  private constructor(data: WorkerData) {
    this.#data = data
    this.gpus = new GpuPool(data.hardware.gpus)
  }

  static async open(data: WorkerData): Promise<WorkerPlatforms> {
    const platforms = new WorkerPlatforms(data)
    await platforms.#openSandboxes()
    await platforms.#openContainers()
    platforms.#isStarting = false
    return platforms
  }

  get containers(): ContainerExecutor {
    return this.#containers
  }

  /** by platform */
  get executors(): ReadonlyMap<string, Executor> {
    return new Map(this.#sandboxes).set(this.#containers.platform, this.#containers)
  }

  offered(): Offered {
    const { isolation, options } = this.#data
    const usable = this.selfTests.usable(this.#sandboxes.keys())
    return offeredBy(usable, this.#containersWork && this.#containers, isolation, options, this.#containers.failure)
  }

  /** Withdraws containers while their engine is gone. */
  watchEngine(): void {
    const { options, opened } = this.#data
    if (options.containers?.enabled !== true) return
    const watch = new EngineWatch(this.#containers, this.#containersWork, options.log, isWorking => {
      this.#containersWork = isWorking
      if (isWorking) this.selfTests.record('docker', undefined)
      this.selfTests.onChange()
    })
    opened.add('engine watch', watch)
  }

  /**
   * Read at each app's launch, so that changed settings apply. The self-tests at the start have normal priority: on a
   * busy machine they would otherwise time out, and their platforms would not be offered.
   */
  readonly #niceness = (): number => (this.#isStarting ? 0 : (this.#data.state.owner.rules?.nice ?? 0))

  async #openSandboxes(): Promise<void> {
    const { options, opened, isolation, state, slots, cores } = this.#data
    const { dataDir, log } = options
    if (isolation === undefined)
      return log.warn({}, 'this machine runs container apps only, because it has no sandbox: see "nightshift doctor"')
    if (options.sandboxes !== undefined) {
      this.#sandboxes = options.sandboxes
      return
    }
    this.#sandboxes = await openExecutors({
      isolation,
      slots,
      lentSlots: () => offeredSlots(state.owner.allowance),
      niceness: this.#niceness,
      cores: Math.max(1, cores),
      gpus: this.gpus,
      scratchDir: join(dataDir, 'host'),
      dataDir,
      onSelfTest: this.selfTests.record,
      log
    })
    opened.onClose('executors', async () => await closeExecutors(this.#sandboxes))
  }

  async #openContainers(): Promise<void> {
    const { options, opened, closing, identity, state, slots, cores } = this.#data
    const { dataDir, log } = options
    const settings = withinDisk(options.containers ?? NO_CONTAINERS, () => state.owner.rules)
    this.#containers = createContainerExecutor(settings, {
      dataDir,
      node: identity.peerId,
      slots,
      // below one core, tasks are limited by time slicing, as in the other sandboxes
      cores: cores < 1 ? slots : cores,
      gpus: this.gpus,
      niceness: this.#niceness,
      imageNames: () => state.owner.rules?.images,
      isOnlyForOthers: (options.own ?? []).length === 0 && options.reach?.networkKey === undefined,
      seenAt: () => this.seenAt(),
      log
    })
    opened.add('containers', this.#containers)
    if (options.containers?.enabled === true)
      this.#containersWork = await passesSelfTest(this.#containers, log, closing.signal, this.selfTests.record)
  }
}
