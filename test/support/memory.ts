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

/** Live heap size after garbage collection. */
export function heapBytes(): number {
  collectGarbage()
  return process.memoryUsage().heapUsed
}

export function collectGarbage(): void {
  setFlagsFromString('--expose-gc')
  runInNewContext('gc()')
}
