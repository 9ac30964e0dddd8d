import { chmod, chown, cp, mkdir, rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { Journal } from '../../src/commands/client/journal.ts'
import { JobLogs } from '../../src/coordinator/io/job-logs.ts'
import { createHostExecutor } from '../../src/runtime/host/host-executor.ts'
import { sandboxCommand } from '../../src/runtime/sandbox/isolation.ts'
import { startRunner } from '../../src/runtime/sandbox/runner-process.ts'
import { Uploads } from '../../src/service/uploads.ts'
import { openBlobStore } from '../../src/storage/blob-store.ts'
import { openDurableStore } from '../../src/storage/durable-store.ts'
import { folder } from '../support/folder.ts'
import { hostTask, run } from './support/tasks.ts'
import { RootedDir } from '../../src/fs/rooted-dir.ts'

describe.runIf(process.getuid?.() === 0)('a directory deleted and recreated by another user', () => {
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

  it('is detected in a distant ancestor, even if its parent became writable later', async () => {
    await chmod(dirname(dir), 0o755)
    await mkdir(join(dir, 'a/b'), { recursive: true })
    const loss = new RootedDir(join(dir, 'a/b')).ownerChangeCheck()
    await chmod(dirname(dir), 0o775)
    expect(loss()).toBeUndefined()
    await replace()
    expect(loss()).toContain('was removed')
  })

  it('prevents runners from starting', async () => {
    const command = await sandboxCommand({ kind: 'wasm-runner', isolation: 'process' })
    // All tests share the real directory, so substitute one.
    expect(command.loss).toBeDefined()
    const loss = new RootedDir(dir).ownerChangeCheck()
    await replace()
    const started = startRunner({ ...command, loss }, runner => onTestFinished(() => runner.kill()))
    await expect(started).rejects.toThrow(`${dir} was removed`)
  })

  it('prevents host tasks from running', async () => {
    const executor = await createHostExecutor({ isolation: 'process', slots: 1, scratchDir: dir })
    onTestFinished(async () => await executor.close())
    expect((await run(executor, hostTask('true'))).outcome).toMatchObject({ ok: true })
    await replace()
    expect((await run(executor, hostTask('true'))).outcome).toMatchObject({ code: 'SANDBOX_UNAVAILABLE' })
  })

  it('blocks blob, upload and log access, which planted symlinks could redirect', async () => {
    const blobs = await openBlobStore(join(dir, 'blobs'))
    onTestFinished(async () => await blobs.close())
    const [uploads, logs] = [new Uploads(join(dir, 'uploads')), new JobLogs(join(dir, 'logs'), () => {})]
    const { sha256 } = await blobs.put(Buffer.alloc(50_000))
    const job = 'j-kudt72fq4yejx2bs'
    const uses = [
      async () => await buffer(blobs.open(sha256)),
      async () => await blobs.put(Buffer.from('small')),
      async () => await uploads.write(job, 0, Readable.from([Buffer.from('x')]), new AbortController().signal),
      async () => await logs.read(job).next()
    ]
    for (const use of uses) await use()
    await replace()
    for (const use of uses) await expect(use()).rejects.toThrow('was removed')
  })

  it('blocks journal writes of a running map', async () => {
    vi.stubEnv('NIGHTSHIFT_DATA', dir)
    const record = await Journal.open('/', []).finally(() => vi.unstubAllEnvs())
    await replace()
    expect(() => record.begin(false)).toThrow('was removed')
  })

  it('blocks database reads, which can trigger compaction', async () => {
    const store = await openDurableStore({ dir: join(dir, 'state'), mirrorDir: join(dir, 'mirror'), log: () => {} })
    onTestFinished(async () => await store.close())
    await replace()
    await expect(store.get('a')).rejects.toThrow('was removed')
  })

  it('blocks database writes, which stops the node', async () => {
    const store = await openDurableStore({ dir: join(dir, 'state'), mirrorDir: join(dir, 'mirror'), log: () => {} })
    onTestFinished(async () => await store.close())
    await store.batch([{ key: 'a', value: '1' }])
    await replace()
    await expect(store.batch([{ key: 'a', value: '2' }])).rejects.toThrow('was removed')
  })
})
