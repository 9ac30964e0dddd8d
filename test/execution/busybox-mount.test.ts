import { existsSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { createHostExecutor } from '../../src/execution/host/host-executor.ts'
import { hostTask, run, scratch } from './support/tasks.ts'

test.runIf(existsSync('/bin/busybox'))('an app cannot write to bubblewrap where BusyBox makes the mounts', async () => {
  const programs = scratch()
  symlinkSync('/bin/busybox', join(programs, 'mount'))
  vi.stubEnv('PATH', `${programs}:${process.env['PATH'] ?? ''}`)
  onTestFinished(() => void vi.unstubAllEnvs())
  const executor = await createHostExecutor({ isolation: 'namespaces', slots: 1, scratchDir: scratch() })
  onTestFinished(async () => await executor.close())
  const { outcome } = await run(executor, hostTask('[ -e /proc/1/exe ] && ! [ -w /proc/1/exe ] && echo closed'))
  expect(outcome.logs.stdout).toBe('closed\n')
})
