import { once } from 'node:events'
import { totalmem } from 'node:os'
import { setTimeout as delay } from 'node:timers/promises'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { KernelWatch } from '../../src/execution/containers/kernel-watch.ts'
import * as memory from '../../src/hardware/kernel-memory.ts'
import type { Limits } from '../../src/model/task.ts'

const kernel = { bytes: 0 }

const MIB = 1024 * 1024
const SPARE = Math.max(256 * MIB, totalmem() / 16)
const MINUTE_MS = 60_000

let watch: KernelWatch
beforeEach(() => {
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval', 'performance'] })
  vi.spyOn(memory, 'kernelBytes').mockImplementation(() => kernel.bytes)
  kernel.bytes = 100 * MIB
  watch = new KernelWatch(() => undefined)
})
afterEach(() => {
  vi.useRealTimers()
  vi.restoreAllMocks()
})

/** A container that runs until it is ended. */
function start(): { state: string; end: () => Promise<void> } {
  const stop = new AbortController()
  const container = { state: 'waits', end: async () => (stop.abort(), await ended) }
  const ended = watch
    .around({ memoryMiB: 8 } as Limits, stop.signal, async signal => {
      container.state = 'runs'
      await once(signal, 'abort')
      container.state = 'ended'
    })
    .catch(() => undefined)
  return container
}

async function grow(bytes: number, waitMs = 100): Promise<void> {
  kernel.bytes += bytes
  await vi.advanceTimersByTimeAsync(waitMs)
}

it('ends the youngest container when the kernel takes too much, and the next only when that goes on', async () => {
  const all = [start(), start()]
  await grow(SPARE)
  expect(all.map(({ state }) => state)).toEqual(['runs', 'runs'])
  await grow(SPARE / 2, MINUTE_MS)
  expect(all.map(({ state }) => state)).toEqual(['runs', 'ended'])
  await grow(SPARE / 2)
  expect(all.map(({ state }) => state)).toEqual(['ended', 'ended'])
})

it('lets no container add to what those before it have left, and none wait for ever', async () => {
  for (const _ of [1, 2]) {
    const container = start()
    await grow(SPARE * 0.6)
    await container.end()
  }
  const next = start()
  expect(next.state).toBe('waits')
  await grow(0, 6 * MINUTE_MS)
  await delay(150)
  expect(next.state).toBe('runs')
  await next.end()
})

it('ends all containers when the kernel keeps too much for long', async () => {
  const all = [start(), start()]
  await grow(2 * SPARE, 6 * MINUTE_MS)
  expect(all.map(({ state }) => state)).toEqual(['ended', 'ended'])
})
