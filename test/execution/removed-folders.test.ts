import { chmod, chown, cp, mkdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest'
import { createHostExecutor } from '../../src/execution/host/host-executor.ts'
import { sandboxCommand } from '../../src/execution/sandbox/isolation.ts'
import { startRunner } from '../../src/execution/sandbox/runner-process.ts'
import { openDurableStore } from '../../src/storage/durable-store.ts'
import { lossOf } from '../../src/util/files/same-owners.ts'
import { folder } from '../support/folder.ts'
import { hostTask, run } from './support/tasks.ts'

describe.runIf(process.getuid?.() === 0)('a folder that was removed, and that another user has made again', () => {
  let dir: string

  beforeEach(async () => {
    const shared = await folder()
    await chmod(shared, 0o1777)
    dir = join(shared, 'mine')
    await mkdir(dir)
  })

  async function replace(): Promise<void> {
    const copy = await folder()
    await cp(dir, copy, { recursive: true })
    await rm(dir, { recursive: true })
    await cp(copy, dir, { recursive: true })
    await chown(dir, 65534, 65534)
  }

  it('gives a runner no programs', async () => {
    const command = await sandboxCommand({ kind: 'wasm-runner', isolation: 'process' })
    // all tests share the real one
    expect(command.loss).toBeDefined()
    const loss = lossOf(dir)
    await replace()
    const started = startRunner({ ...command, loss }, runner => onTestFinished(() => runner.kill()))
    await expect(started).rejects.toThrow(`${dir} was removed`)
  })

  it('gets no task for the programs of the machine', async () => {
    const executor = await createHostExecutor({ isolation: 'process', slots: 1, scratchDir: dir })
    onTestFinished(async () => await executor.close())
    expect((await run(executor, hostTask('true'))).outcome).toMatchObject({ ok: true })
    await replace()
    expect((await run(executor, hostTask('true'))).outcome).toMatchObject({ code: 'SANDBOX_UNAVAILABLE' })
  })

  it('ends the writes of a database, and so its node', async () => {
    const store = await openDurableStore({ dir: join(dir, 'state'), mirrorDir: join(dir, 'mirror'), log: () => {} })
    onTestFinished(async () => await store.close())
    await store.batch([{ key: 'a', value: '1' }])
    await replace()
    await expect(store.batch([{ key: 'a', value: '2' }])).rejects.toThrow('was removed')
  })
})
