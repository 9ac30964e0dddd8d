import { once } from 'node:events'
import os, { totalmem } from 'node:os'
import { setTimeout as delay } from 'node:timers/promises'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { KernelWatch } from '../../src/runtime/containers/kernel-watch.ts'
import * as memory from '../../src/runtime/hardware/kernel-memory.ts'

const kernel = { bytes: 0 }

const MIB = 1024 * 1024
const SPARE = Math.max(256 * MIB, totalmem() / 16)
const MINUTE_MS = 60_000

let watch: KernelWatch
beforeEach(() => {
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval', 'performance'] })
  vi.spyOn(memory, 'kernelBytes').mockImplementation(() => kernel.bytes)
  vi.spyOn(os, 'freemem').mockReturnValue(totalmem())
  kernel.bytes = 100 * MIB
  watch = new KernelWatch(() => undefined)
})
afterEach(() => {
  vi.useRealTimers()
  vi.restoreAllMocks()
})

/** A container that runs until it is ended. */
function start(memoryMiB = 8, hasGpus = false): { state: string; end: () => Promise<void> } {
  const stop = new AbortController()
  const container = { state: 'waits', end: async () => (stop.abort(), await ended) }
  const ended = watch
    .around({ memoryMiB, hasGpus }, stop.signal, async signal => {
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
  await grow(1.5 * SPARE, 6 * MINUTE_MS)
  expect(all.map(({ state }) => state)).toEqual(['ended', 'ended'])
})

it('lets no container take its memory a second time from the kernel', async () => {
  const container = start((8 * SPARE) / MIB)
  await grow(2.5 * SPARE)
  expect(container.state).toBe('ended')
})

it('lets the driver of a GPU take the memory of its container, but not the last of the machine', async () => {
  const container = start((8 * SPARE) / MIB, true)
  await grow(8 * SPARE)
  expect(container.state).toBe('runs')
  vi.spyOn(os, 'freemem').mockReturnValue(SPARE / 4)
  await grow(0)
  expect(container.state).toBe('ended')
})

it('lets no container take the memory that the machine has for all its connections, however much is lent', async () => {
  const { isKernelNearLimit } = memory
  let pages = 100
  const files = (): Record<string, string> => ({
    '/proc/net/sockstat': `TCP: inuse 1 orphan 0 tw 2 alloc 3 mem ${pages}\nUDP: inuse 0 mem 900\nUDPLITE: inuse 0\n`,
    '/proc/sys/net/ipv4/tcp_mem': '300\t400\t600\n'
  })
  vi.spyOn(memory, 'isKernelNearLimit').mockImplementation(() => isKernelNearLimit(path => files()[path] ?? ''))
  const log = vi.fn()
  watch = new KernelWatch(log)
  const container = start((8 * SPARE) / MIB)
  pages = 450
  await grow(0)
  expect(container.state).toBe('runs')
  pages = 550
  await grow(0)
  expect(container.state).toBe('ended')
  expect(log.mock.calls).toEqual([[expect.stringContaining('tcp_mem')]])
})

it('lets no container take the last files that the machine may have open', () => {
  const isNear = (text: string): boolean => memory.isKernelNearLimit(path => (path.endsWith('file-nr') ? text : ''))
  expect(['', '3000\t0\t65536\n', '60000\t0\t65536\n'].map(isNear)).toEqual([false, false, true])
})

it('lets no container go on because younger ones end in its place', async () => {
  const all = Array.from({ length: 16 }, () => start(1))
  await grow(SPARE)
  for (const _ of [1, 2, 3, 4]) await grow(SPARE / 3)
  expect(all[0]?.state).toBe('ended')
})

// Not each kernel has modules, and no test may change the program that loads them.
it('counts the programs that the kernel starts while containers run as their time, and once', async () => {
  const ticks = new Map([[7, 900]])
  let ownTicks = 0
  vi.spyOn(memory, 'kernelText').mockImplementation(path => {
    const pid = Number(path.split('/')[2])
    if (pid === 2) return [...ticks.keys()].join(' ')
    return `${pid} (kworker/u4:0-events_unbound) I 2 0 0 0 -1 0 0 0 0 0 0 ${ownTicks++} 0 ${ticks.get(pid)} 20 0`
  })
  const onCpu = vi.fn()
  const around = async (run: () => Promise<void>): Promise<void> =>
    await watch.around({ memoryMiB: 8, onCpu }, new AbortController().signal, run)
  await around(async () => {
    ticks.set(7, 910).set(8, 5)
    await around(async () => await grow(0))
    expect(onCpu.mock.calls).toEqual([[150]])
    ticks.delete(7)
    ticks.set(8, 7)
  })
  ticks.set(8, 500)
  await around(async () => await grow(0))
  expect(onCpu.mock.calls).toEqual([[150], [20]])
})
