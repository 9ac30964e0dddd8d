import type { IdleTimer, Timer } from './timers.ts'

export function unref(timer: Timer): Timer {
  return timer
}

export function idleTimer(onTimeout: () => void, ms: number): IdleTimer {
  let timer: Timer | undefined = setTimeout(onTimeout, ms)
  return {
    restart: () => {
      if (timer === undefined) return
      clearTimeout(timer)
      timer = setTimeout(onTimeout, ms)
    },
    cancel: () => {
      clearTimeout(timer)
      timer = undefined
    }
  }
}

export async function delay(ms: number, signal?: AbortSignal): Promise<void> {
  await new Promise<void>((resolve, reject) => {
    const onAbort = (): void => {
      clearTimeout(timer)
      reject(new DOMException('The operation was aborted', 'AbortError'))
    }
    const timer = setTimeout(() => {
      signal?.removeEventListener('abort', onAbort)
      resolve()
    }, ms)
    if (signal?.aborted === true) onAbort()
    else signal?.addEventListener('abort', onAbort, { once: true })
  })
}

/** Messages to itself, because nested timers take at least 4 ms. */
let channel: MessageChannel | undefined
const waiting: { callback: (() => void) | undefined }[] = []

export function soon(callback: () => void): () => void {
  if (channel === undefined) {
    channel = new MessageChannel()
    channel.port1.onmessage = () => waiting.shift()?.callback?.()
  }
  const entry: (typeof waiting)[number] = { callback }
  waiting.push(entry)
  channel.port2.postMessage(undefined)
  return () => (entry.callback = undefined)
}

export async function yieldToIo(): Promise<void> {
  await new Promise<void>(resolve => soon(resolve))
}

/** Browsers do not warn of many listeners. */
export function expectManyListeners(..._signals: readonly AbortSignal[]): void {}

/** Browsers have no clock that counts sleep, so any later date is taken for one. */
export function uptimeMs(): number {
  return Date.now()
}
