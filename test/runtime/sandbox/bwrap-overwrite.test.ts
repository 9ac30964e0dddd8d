import { execFileSync } from 'node:child_process'
import { chmodSync, chownSync, copyFileSync, existsSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { createHostExecutor } from '../../../src/runtime/host/host-executor.ts'
import { hostTask, run, scratch } from '../support/tasks.ts'

/** @param programs directory to prepend to PATH */
async function expectBwrapReadOnly(programs: string): Promise<void> {
  vi.stubEnv('PATH', `${programs}:${process.env['PATH'] ?? ''}`)
  onTestFinished(() => void vi.unstubAllEnvs())
  const executor = await createHostExecutor({ isolation: 'namespaces', slots: 1, scratchDir: scratch() })
  onTestFinished(async () => await executor.close())
  const { outcome } = await run(executor, hostTask('[ -e /proc/1/exe ] && ! [ -w /proc/1/exe ] && echo closed'))
  expect(outcome.logs.stdout).toBe('closed\n')
}

test.runIf(existsSync('/bin/busybox'))('an app cannot overwrite bwrap when mount is BusyBox', async () => {
  const programs = scratch()
  symlinkSync('/bin/busybox', join(programs, 'mount'))
  await expectBwrapReadOnly(programs)
})

test.runIf(process.getuid?.() === 0 && process.platform === 'linux')(
  'an app cannot overwrite a group-writable bwrap',
  async () => {
    const programs = scratch()
    const file = join(programs, 'bwrap')
    copyFileSync(execFileSync('sh', ['-c', 'command -v bwrap'], { encoding: 'utf8' }).trim(), file)
    chownSync(file, 65534, process.getgid?.() ?? 0)
    chmodSync(file, 0o775)
    await expectBwrapReadOnly(programs)
  }
)
