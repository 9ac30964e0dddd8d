// What a runner needs of the process that it runs in. In a browser that is a Worker: see host.browser.ts.
import { readSync, writeSync } from 'node:fs'

/**
 * A reference that survives `lockDown`. Importing `node:process` would initialize its streams and make stdin
 * non-blocking, so an idle runner would poll a thousand times per second.
 */
const { process } = globalThis
const sleepCell = new Int32Array(new SharedArrayBuffer(4))

/** Calls a runner's entry point with its arguments, then ends the runner. */
export function runMain(main: (args: readonly string[]) => void | Promise<void>): void {
  void Promise.resolve(main(process.argv.slice(2))).then(exit)
}

/** Ends the runner without exit listeners. */
export function exit(): never {
  return process.reallyExit(0)
}

/** Fills `target` from `offset` with what the node has sent, waiting for at least one byte. Returns 0 at the end. */
export function readInput(target: Uint8Array, offset: number): number {
  return retry(() => readSync(0, target, offset, target.byteLength - offset, null))
}

/** Blocks while the pipe is full, which gives backpressure. */
export function writeToHost(bytes: Uint8Array): void {
  for (let at = 0; at < bytes.byteLength;) {
    const from = at
    at += retry(() => writeSync(1, bytes, from, bytes.byteLength - from))
  }
}

/** Milliseconds since the runner started. */
export function runnerUptimeMs(): number {
  return process.uptime() * 1000
}

/** CPU time since the runner started. */
export function cpuMs(): number {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1000
}

export function peakBytes(): number {
  return process.resourceUsage().maxRSS * 1024
}

/** Retries on EAGAIN and EINTR. Exits if the node is gone. */
function retry(call: () => number): number {
  for (;;) {
    try {
      return call()
    } catch (error) {
      const code = (error as NodeJS.ErrnoException).code
      if (code === 'EAGAIN') Atomics.wait(sleepCell, 0, 0, 1)
      else if (code === 'EOF' || code === 'EPIPE' || code === 'ECONNRESET') exit()
      else if (code !== 'EINTR') throw error
    }
  }
}

declare global {
  // eslint-disable-next-line @typescript-eslint/no-namespace
  namespace NodeJS {
    interface Process {
      /** ends the process without exit listeners */
      reallyExit: (code: number) => never
    }
  }
}
