import { mkdir, readFile, rmdir } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test, vi } from 'vitest'
import { OwnerWatch, readOwnerSettings } from '../../src/node/owner-watch.ts'
import { folder } from '../support/folder.ts'

test('traffic is kept again after a write of it has failed, as on a full disk', async () => {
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
  await vi.waitUntil(() => log.warn.mock.calls.length > 0, 5000)
  await rmdir(obstacle)
  await watch.close()
  expect(await readFile(join(dataDir, 'traffic.json'), 'utf8')).toContain(',1234]')
})
