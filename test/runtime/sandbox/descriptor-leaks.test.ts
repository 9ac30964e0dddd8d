import { join } from 'node:path'
import { Level } from 'level'
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest'
import { createHostExecutor } from '../../../src/runtime/host/host-executor.ts'
import { RunnerProcess } from '../../../src/runtime/sandbox/runner-process.ts'
import { hostTask, run, scratch } from '../support/tasks.ts'

describe.runIf(process.platform === 'linux')('LevelDB descriptors, which lack O_CLOEXEC', () => {
  const LIST = 'ls -l /proc/self/fd/ >&2'
  beforeEach(async () => {
    const database = new Level(join(scratch(), 'database'))
    await database.put('a', 'secret')
    return async () => await database.close()
  })

  it('do not leak into a host sandbox', async () => {
    const executor = await createHostExecutor({ isolation: 'namespaces', slots: 1 })
    onTestFinished(async () => await executor.close())
    const { stderr } = (await run(executor, hostTask(LIST))).outcome.logs
    expect(stderr).toContain('2 -> ')
    expect(stderr).not.toContain('/database/')
  })

  it('do not leak into a runner', async () => {
    const env = { PATH: process.env['PATH'] ?? '' }
    const command = { file: 'sh', args: ['-c', LIST], env, inNamespaces: true, diesWithParent: true }
    const { stderr } = await new RunnerProcess(command, { onFrame: () => undefined, onExit: () => undefined }).exited
    expect(stderr).toContain('4 -> ')
    expect(stderr).not.toContain('/database/')
  })
})
