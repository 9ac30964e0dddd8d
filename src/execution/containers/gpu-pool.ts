import { pickGpus } from '../../model/machine.ts'
import { TaskFailure } from '../failures.ts'
import { WaitingLine } from '../../util/waiting-line.ts'

/** A device that the engine can give to a container. */
export interface GpuDevice {
  /** the engine's name for it, e.g. an index or a UUID */
  readonly id: string
  readonly model: string
}

/** The machine's GPUs. Each serves one task at a time. */
export class GpuPool {
  #devices: ReadonlySet<GpuDevice>
  readonly #free: Set<GpuDevice>
  readonly #line = new WaitingLine()

  constructor(devices: readonly GpuDevice[]) {
    this.#devices = new Set(devices)
    this.#free = new Set(devices)
  }

  /** From now on the machine has these devices. Tasks keep those that they have. */
  replace(devices: readonly GpuDevice[]): void {
    const kept = devices.map(
      device => [...this.#devices].find(({ id, model }) => id === device.id && model === device.model) ?? device
    )
    for (const device of this.#free) if (!kept.includes(device)) this.#free.delete(device)
    const added = kept.filter(device => !this.#devices.has(device))
    this.#devices = new Set(kept)
    this.release(added)
  }

  /**
   * Resolves with devices that fit once they are free, or with undefined when `signal` aborts first.
   * @param wanted model names, or a number of devices
   * @throws TaskFailure when this machine does not have them: else it would wait without end, in the place of others
   */
  async acquire(wanted: readonly string[] | number, signal: AbortSignal): Promise<readonly GpuDevice[] | undefined> {
    if (pickGpus([...this.#devices], wanted) === undefined)
      throw new TaskFailure({
        failureClass: 'transport',
        code: 'SANDBOX_UNAVAILABLE',
        message: 'the task asks for GPUs that this machine does not have'
      })
    return await this.#line.wait(() => {
      const picked = pickGpus([...this.#free], wanted)
      for (const device of picked ?? []) this.#free.delete(device)
      return picked
    }, signal)
  }

  release(devices: readonly GpuDevice[]): void {
    for (const device of devices) if (this.#devices.has(device)) this.#free.add(device)
    this.#line.next()
  }
}
