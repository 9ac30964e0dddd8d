import { setMaxListeners } from 'node:events'
import { uptime } from 'node:os'
import { setImmediate as immediate, setTimeout as timeout } from 'node:timers/promises'

export type Timer = ReturnType<typeof setTimeout>

/** Keeps a timer from holding the process open. */
export function unref(timer: Timer): Timer {
  return timer.unref()
}

/** A timeout that does not hold the process open. */
export interface IdleTimer {
  /** Starts the delay again. Has no effect after `cancel`. */
  readonly restart: () => void
  readonly cancel: () => void
}

export function idleTimer(onTimeout: () => void, ms: number): IdleTimer {
  const timer = setTimeout(onTimeout, ms).unref()
  return { restart: () => void timer.refresh(), cancel: () => clearTimeout(timer) }
}

/** Rejects with an `AbortError` if the signal aborts first. */
export async function delay(ms: number, signal?: AbortSignal): Promise<void> {
  await timeout(ms, undefined, { signal })
}

/** Calls back once pending I/O has had its turn, without a timer's minimum delay. The returned function cancels. */
export function soon(callback: () => void): () => void {
  const handle = setImmediate(callback)
  return () => clearImmediate(handle)
}

/** Like `soon`, but tests' fake timers do not hold it back. */
export async function yieldToIo(): Promise<void> {
  await immediate()
}

/**
 * Disables the listener leak warning: a node's shutdown signal has one listener per deadline or transfer.
 */
export function expectManyListeners(...signals: readonly AbortSignal[]): void {
  setMaxListeners(Infinity, ...signals)
}

/** Time since the machine has booted, sleep included. Setting the date does not change it. */
export function uptimeMs(): number {
  return uptime() * 1000
}
