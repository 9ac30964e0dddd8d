import { setImmediate } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'

/** Whether anything still keeps a value in memory. */
export async function isKept(value: WeakRef<object>): Promise<boolean> {
  // who has looked at it keeps it until the end of that turn
  await setImmediate()
  collectGarbage()
  return value.deref() !== undefined
}

/** What all values take that are still needed. */
export function heapBytes(): number {
  collectGarbage()
  return process.memoryUsage().heapUsed
}

export function collectGarbage(): void {
  setFlagsFromString('--expose-gc')
  runInNewContext('gc()')
}
