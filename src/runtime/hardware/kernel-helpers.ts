import { kernelText } from './kernel-memory.ts'
import { cpuMsOf } from './usage.ts'

const KERNEL_THREADS = '/proc/2/task/2/children'
/** Those that start programs. A new thread has the name of its parent at first. */
const STARTER = /^\d+ \((kworker\/u|kthreadd)/

/**
 * Measures the programs that the kernel starts by itself, as root and in no control group of an app. It starts
 * `modprobe` for each unknown kind of socket or program, and no filter can tell all calls that ask for one.
 */
export class KernelHelpers {
  /** by thread: the time of those that it has waited for; null where it starts none, as most of thousands do not */
  #seen = new Map<string, number | null>()

  /** Processor time since this was last asked, milliseconds; 0 where the system does not tell. */
  newCpuMs(): number {
    const threads = kernelText(KERNEL_THREADS).match(/\d+/g) ?? [...this.#seen.keys()]
    const before = this.#seen
    this.#seen = new Map()
    let newMs = 0
    for (const pid of threads) {
      const known = before.get(pid)
      const stat = known === null ? '' : kernelText(`/proc/${pid}/stat`)
      // without a free descriptor nothing is read, and all its time would be new afterwards
      const ms = stat === '' ? known : STARTER.test(stat) ? cpuMsOf(stat, 'children') : null
      if (ms !== undefined) this.#seen.set(pid, ms)
      newMs += Math.max(0, (ms ?? 0) - (known ?? 0))
    }
    return newMs
  }
}
