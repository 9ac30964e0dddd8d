import { mkdirSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { openScratch } from '../../src/runtime/containers/workspace.ts'
import { createHostExecutor } from '../../src/runtime/host/host-executor.ts'
import { HOST_TAG } from '../../src/fs/work-folder.ts'
import { scratch } from './support/tasks.ts'

test.runIf(process.platform === 'linux')(
  'a node starts although what its last start left takes too long to be removed',
  async () => {
    const [scratchDir, programs] = [scratch(), scratch()]
    mkdirSync(join(scratchDir, `${2 ** 22 + 1}-0.1.${HOST_TAG}`))
    // as when its time is over
    writeFileSync(join(programs, 'rm'), '#!/bin/sh\nkill $$\n', { mode: 0o755 })
    vi.stubEnv('PATH', `${programs}:${process.env['PATH'] ?? ''}`)
    onTestFinished(() => void vi.unstubAllEnvs())
    const log = vi.fn()
    const executor = await createHostExecutor({ isolation: 'process', slots: 1, scratchDir, log })
    vi.unstubAllEnvs()
    await executor.close()
    expect(log).toHaveBeenCalledWith(expect.stringContaining('could not be removed'))
  }
)

test('no other user passes the folder of containers, which may be a link to an open disk', async () => {
  const dir = scratch()
  await openScratch(dir, statSync(dir))
  expect(statSync(dir).mode & 0o077).toBe(0)
})
