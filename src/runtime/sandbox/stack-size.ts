import { PROBE_TIMEOUT_MS } from './probe-cache.ts'
import { runFile } from '../../util/run-file.ts'

/** The usual limit on Linux and macOS. Using no more makes an app fail alike on most machines. */
const MAX_STACK_KIB = 8192

/** The rest is for native code, which V8 does not check against its limit. */
const V8_SHARE = 7 / 8

/**
 * Flags that let a runner use the stack that a native program would have. V8's default of 1 MiB holds only 220 to 660
 * Python calls that pass through C, depending on how much of the interpreter it has optimized by then.
 *
 * V8 must report an overflow before the kernel does, because a crash would count against the worker and not the app.
 */
export async function stackFlags(): Promise<readonly string[]> {
  const limitKiB = await stackLimitKiB()
  if (limitKiB === undefined) return []
  return [`--stack-size=${Math.floor(Math.min(limitKiB, MAX_STACK_KIB) * V8_SHARE)}`]
}

async function stackLimitKiB(): Promise<number | undefined> {
  try {
    const { stdout } = await runFile('/bin/sh', ['-c', 'ulimit -s'], { timeout: PROBE_TIMEOUT_MS })
    if (stdout === 'unlimited\n') return Infinity
    return /^\d+\n$/.test(stdout) ? Number(stdout) : undefined
  } catch {
    return undefined
  }
}
