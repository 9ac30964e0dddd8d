import { setImmediate } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'

/** Whether the value survives garbage collection. */
export async function isKept(value: WeakRef<object>): Promise<boolean> {
  // A WeakRef keeps its target alive until the end of the current turn.
  await setImmediate()
  collectGarbage()
  return value.deref() !== undefined
}

/** A collection that frees less than this has only met noise. */
const SETTLED_BYTES = 100_000

/** Live heap size. What earlier test files left in this process can take several collections to go. */
export function heapBytes(): number {
  let size = Infinity
  for (let settledRounds = 0; settledRounds < 2;) {
    collectGarbage()
    const { heapUsed } = process.memoryUsage()
    settledRounds = size - heapUsed < SETTLED_BYTES ? settledRounds + 1 : 0
    size = Math.min(size, heapUsed)
  }
  return size
}

export function collectGarbage(): void {
  setFlagsFromString('--expose-gc')
  runInNewContext('gc()')
}
