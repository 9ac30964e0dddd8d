import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdir, readFile, rmdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import * as usage from '../../src/runtime/hardware/usage.ts'
import { ownerFile, OwnerWatch, readOwnerSettings, writeOwnerSettings } from '../../src/node/owner-watch.ts'
import * as disk from '../../src/fs/disk-reserve.ts'
import { folder } from '../support/folder.ts'

test('persists traffic counters again after a failed write', async () => {
  const dataDir = await folder()
  const obstacle = join(dataDir, 'traffic.json.new')
  await mkdir(obstacle)
  const log = { debug: vi.fn(), info: vi.fn(), warn: vi.fn(), error: vi.fn() }
  const watch = await OwnerWatch.start({
    dataDir,
    settings: await readOwnerSettings(dataDir, {}),
    traffic: () => 1234,
    containersBytes: () => 0,
    containersCpuMs: () => 0,
    log,
    post: () => undefined
  })
  await vi.waitUntil(() => log.warn.mock.calls.length > 0)
  await rmdir(obstacle)
  await watch.close()
  expect(await readFile(join(dataDir, 'traffic.json'), 'utf8')).toContain(',1234]')
})

/** Watches a directory until the test ends. Returns a getter for the last reported disk usage. */
async function watchedDisk(dataDir: string, containersBytes: number): Promise<() => number> {
  let diskBytes = 0
  const watch = await OwnerWatch.start({
    dataDir,
    settings: await readOwnerSettings(dataDir, {}),
    traffic: () => 0,
    containersBytes: () => containersBytes,
    containersCpuMs: () => 0,
    log: { debug: vi.fn(), info: vi.fn(), warn: vi.fn(), error: vi.fn() },
    post: ({ seen }) => void (diskBytes = seen?.diskBytes ?? diskBytes)
  })
  onTestFinished(async () => await watch.close())
  return () => diskBytes
}

test('measures disk usage early when writes exceed the remaining quota', async () => {
  const dataDir = await folder()
  await writeOwnerSettings(ownerFile(dataDir), { diskGib: 0.1 })
  const diskBytes = await watchedDisk(dataDir, 100_000_000)
  await vi.waitUntil(() => diskBytes() > 0)
  await writeFile(join(dataDir, 'result'), randomBytes(40_000_000), { flush: true })
  await vi.waitFor(() => expect(diskBytes()).toBeGreaterThan(110_000_000))
})

test('counts lost free space as usage during a slow measurement', async () => {
  const dataDir = await folder()
  const free = vi.spyOn(disk, 'freeBytes').mockResolvedValue(100e9)
  vi.spyOn(usage, 'dirSize')
    .mockResolvedValueOnce(1e9)
    .mockImplementation(async (_, __, signal) => await once(signal, 'abort').then(() => 0))
  onTestFinished(() => void vi.restoreAllMocks())
  const diskBytes = await watchedDisk(dataDir, 0)
  free.mockResolvedValue(80e9)
  await vi.waitFor(() => expect(diskBytes()).toBe(21e9))
})
