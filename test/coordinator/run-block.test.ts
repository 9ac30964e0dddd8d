import { expect, it, onTestFinished } from 'vitest'
import { runBlock, runQueuedForUser } from '../../src/coordinator/io/run-block.ts'
import { cancelledFailure, withoutRun } from '../../src/runtime/failures.ts'
import { createHostExecutor } from '../../src/runtime/host/host-executor.ts'
import type { Executor, Task } from '../../src/model/task.ts'
import { simulatedJob } from '../simulation/jobs.ts'
import { Bench } from './support.ts'

const CANCELLED = withoutRun(cancelledFailure())

it.runIf(process.platform === 'linux')("caps a block's memory at the coordinator's", async () => {
  const bench = await Bench.open()
  const executor = await createHostExecutor({ isolation: 'namespaces', slots: 1 })
  onTestFinished(async () => {
    await executor.close()
    await bench.close()
  })
  const { app } = simulatedJob('j-1').spec
  // /dev/shm is half the memory limit.
  const script = await bench.put('df -k /dev/shm | tail -n 1')
  const manifest = { ...app.manifest, platform: 'host' as const, entrypoint: 'main.sh' }
  const outcome = await runBlock(
    { ...bench.io, executors: new Map([['host', executor]]) },
    {
      id: 'large',
      block: { ...app, manifest, files: [{ ...script, path: 'main.sh' }] },
      input: { directory: 'TASK_DIR', files: [] },
      output: 'TASK_RESULTS_DIR',
      env: { kind: 'app', jobId: 'j-1', taskId: 't-1' },
      limits: { wallMs: 20_000, memoryMiB: 67_108_864, outputBytes: 1e6, outputFiles: 1, logBytes: 1000 },
      images: undefined,
      signal: new AbortController().signal,
      collect: () => Promise.resolve()
    }
  )
  const [, kib] = outcome.logs.stdout.split(/\s+/)
  expect(Number(kib)).toBe(2048 * 1024)
})

it('serializes runs per user without blocking other users', async () => {
  const begun: string[] = []
  const endAll = new AbortController()
  const executor = {
    run: async ({ id }: Task) => {
      begun.push(id)
      await new Promise(resolve => endAll.signal.addEventListener('abort', resolve))
      return CANCELLED
    }
  } as unknown as Executor
  const run = async (user: string, id: string, signal = endAll.signal): Promise<unknown> =>
    await runQueuedForUser(executor, user, { id } as Task, { signal, collect: () => Promise.resolve() })
  const gone = new AbortController()
  const runs = [run('eve', 'a day'), run('eve', 'another day', gone.signal), run('zoe', 'a minute')]
  gone.abort()
  expect(await runs[1]).toMatchObject({ code: 'CANCELLED' })
  expect(begun).toEqual(['a day', 'a minute'])
  endAll.abort()
  await Promise.all(runs)
})
