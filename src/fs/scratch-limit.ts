// A scratch limit that the file system does not show. The kubelet, for one, only measures a pod's volume from time to
// time, and then evicts the pod with all its tasks.
import { execFile } from 'node:child_process'
import { setTimeout as delay } from 'node:timers/promises'
import { containsPath } from './entries.ts'

const MIN_INTERVAL_MS = 1000
/** Measuring a large tree takes at most this share of the time. */
const MAX_MEASURING_SHARE = 0.2
/** Tasks are stopped at this share of the limit, because they go on writing between two measurements. */
const USABLE_SHARE = 0.85

let watched: { readonly dir: string; bytesLeft: number; measuredAt: number } | undefined

/** Measures a directory until `signal` aborts. Meanwhile this process counts its disk as no larger than `maxBytes`. */
export async function watchScratchLimit(dir: string, maxBytes: number, signal: AbortSignal): Promise<void> {
  const usable = maxBytes * USABLE_SHARE
  const limit = { dir, bytesLeft: usable, measuredAt: 0 }
  watched = limit
  while (!signal.aborted) {
    const startedAt = Date.now()
    limit.bytesLeft = usable - (await usedBytes(dir, signal))
    limit.measuredAt = startedAt
    const pauseMs = Math.max(MIN_INTERVAL_MS, (Date.now() - startedAt) / MAX_MEASURING_SHARE)
    await delay(pauseMs, undefined, { signal, ref: false }).catch(() => undefined)
  }
  watched = undefined
}

/** What may still be written at a path; Infinity without a limit there. */
export function scratchBytesLeft(path: string): number {
  return watched !== undefined && containsPath(watched.dir, path) ? Math.max(0, watched.bytesLeft) : Infinity
}

/** Whether the limit was found used up after this time. An earlier measurement says nothing about a new task. */
export function isScratchFullSince(time: number): boolean {
  return watched !== undefined && watched.bytesLeft <= 0 && watched.measuredAt > time
}

/** `du` fails on files that vanish or cannot be read, but still prints the total of the others. */
async function usedBytes(dir: string, signal: AbortSignal): Promise<number> {
  const { promise, resolve } = Promise.withResolvers<string>()
  execFile('du', ['-sxk', dir], { signal }, (_, stdout) => resolve(stdout))
  return (Number.parseInt(await promise, 10) || 0) * 1024
}
