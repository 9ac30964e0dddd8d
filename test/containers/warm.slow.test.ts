import { readFileSync } from 'node:fs'
import { expect, it, onTestFinished } from 'vitest'
import { WarmPool } from '../../src/runtime/warm/warm-pool.ts'
import type { Executor } from '../../src/model/task.ts'
import { hostTask, inMemory, run } from '../runtime/support/tasks.ts'
import { openRig } from './support/engine.ts'
import { busyboxLayer, makeImage } from './support/image.ts'

const MANUAL = readFileSync(new URL('../../docs/warm-apps.md', import.meta.url), 'utf8')
/** The documented shell loop, with a handler that sources its chunk. */
const APP = (/```sh\n(.*?)```/s.exec(MANUAL)?.[1] ?? '').replace(
  /^handle\(\).*/m,
  'handle() { n=$((n + 1)); . /task/data.bin; mkdir /results/d; echo $n >/results/d/n; }'
)

it('reuses a container, and replaces it after a crash, timeout or memory overrun', async () => {
  const rig = await openRig({ slots: 1 })
  onTestFinished(rig.close)
  const { image, imagePart } = makeImage([await busyboxLayer()])
  const pool = new WarmPool({ slots: 1, memoryMiB: () => Infinity, idleMs: Infinity })
  const pooled = { run: async (task, io) => await pool.run(rig.executor, task, { ...io, imagePart }) } as Executor
  const chunk = async (script = ':', wallMs = 60_000): Promise<string> => {
    const task = hostTask(APP, {
      platform: 'docker',
      bundleKey: 'app',
      container: { image, network: 'none', gpus: 0 },
      input: { directory: 'TASK_DIR', files: [inMemory('data.bin', script)] },
      limits: { wallMs, memoryMiB: 64 },
      isWarm: true
    })
    const { outcome, files } = await run(pooled, task)
    return outcome.ok ? String(files.get('d/n')).trim() : outcome.code
  }
  expect([await chunk(), await chunk(), await chunk('exit 3')]).toEqual(['1', '2', 'EXIT_NONZERO'])
  expect([await chunk(), await chunk('sleep 99', 100)]).toEqual(['1', 'TIMEOUT'])
  // the shell survives its child
  const overrun = 'dd if=/dev/zero of=/dev/null bs=200M count=50 || true'
  expect([await chunk(overrun), await chunk()]).toEqual(['MEMORY_EXCEEDED', '1'])
  await pool.close()
  expect(await rig.left()).toBe(0)
})
