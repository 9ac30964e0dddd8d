import { mkdirSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { openScratch } from '../../src/runtime/containers/workspace.ts'
import { createHostExecutor } from '../../src/runtime/host/host-executor.ts'
import { HOST_TAG } from '../../src/fs/scratch-directory.ts'
import { scratch } from './support/tasks.ts'

test.runIf(process.platform === 'linux')('starts even if removing stale directories times out', async () => {
  const [scratchDir, programs] = [scratch(), scratch()]
  mkdirSync(join(scratchDir, `${2 ** 22 + 1}-0.1.${HOST_TAG}`))
  // Simulates the timeout.
  writeFileSync(join(programs, 'rm'), '#!/bin/sh\nkill $$\n', { mode: 0o755 })
  vi.stubEnv('PATH', `${programs}:${process.env['PATH'] ?? ''}`)
  onTestFinished(() => void vi.unstubAllEnvs())
  const log = vi.fn()
  const executor = await createHostExecutor({ isolation: 'process', slots: 1, scratchDir, log })
  vi.unstubAllEnvs()
  await executor.close()
  expect(log).toHaveBeenCalledWith(expect.stringContaining('could not be removed'))
})

test('makes the container scratch directory private, as it may be on a shared disk', async () => {
  const dir = scratch()
  await openScratch(dir, statSync(dir))
  expect(statSync(dir).mode & 0o077).toBe(0)
})
