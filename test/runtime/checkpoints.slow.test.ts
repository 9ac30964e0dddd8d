import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { Executor, Task } from '../../src/model/task.ts'
import { type CheckpointKeeper, runWithCheckpoints } from '../../src/runtime/checkpoints/checkpointed-run.ts'
import { createHostExecutor } from '../../src/runtime/host/host-executor.ts'
import { createPythonWasmExecutor } from '../../src/runtime/python/python-executor.ts'
import { cacheDir, fixture, hostTask, inMemory, MIB, pythonTask, run } from './support/tasks.ts'

const sha256Of = (bytes: Uint8Array): string => createHash('sha256').update(bytes).digest('hex')

interface Options {
  readonly from?: Buffer | undefined
  readonly sha256?: string
  readonly identity?: string
  readonly maxBytes?: number
  /** the planned stop begins at the first line of output, or at the first checkpoint */
  readonly stopAt?: 'output' | 'checkpoint'
}

async function runSaving(executor: Executor, task: Task, options: Options = {}) {
  const { from, identity = 'app 1', maxBytes = 8 * MIB, stopAt } = options
  const saved: Buffer[] = []
  const problems: string[] = []
  const stop = new AbortController()
  const keeper: CheckpointKeeper = {
    identity,
    earlier: from && { sha256: options.sha256 ?? sha256Of(from), open: () => Readable.from([from]), ranMs: 0 },
    workingBytes: 32 * MIB,
    store: async data => {
      const bytes = await buffer(data)
      saved.push(bytes)
      return { sha256: sha256Of(bytes), size: bytes.length }
    },
    commit: () => Promise.resolve(stopAt === 'checkpoint' ? stop.abort() : undefined),
    onProblem: ({ code }) => problems.push(code),
    stop: stop.signal,
    graceMs: 30_000,
    isEvicted: () => false
  }
  const settings = { intervalMs: stopAt === 'checkpoint' ? 50 : 3_600_000, maxBytes }
  const checkpointed = Object.create(executor) as Executor
  checkpointed.run = async (whole, io) =>
    await runWithCheckpoints(executor.run.bind(executor), whole, io, settings, keeper)
  const ran = await run(checkpointed, task, undefined, () => stopAt === 'output' && stop.abort())
  return { ...ran, saved, problems }
}

const counting = (mode: string): Partial<Task> => ({ entrypoint: 'main.py', env: { APP_PARAMS: mode } })
const COUNTER = fixture('checkpoint-counter.py').toString()

const PLATFORMS = [
  { name: 'python-wasm', open: () => createPythonWasmExecutor({ cacheDir, slots: 1 }), taskOf: pythonTask },
  { name: 'host', open: () => createHostExecutor({ isolation: 'namespaces', slots: 1 }), taskOf: hostTask }
].filter(({ name }) => name !== 'host' || process.platform === 'linux')

describe.each(PLATFORMS)('checkpoints on $name', ({ name, open, taskOf }) => {
  let executor: Executor
  const counter = (mode: string): Task => taskOf(COUNTER, counting(mode))
  let first: Buffer

  beforeAll(async () => {
    executor = await open()
    first = (await runSaving(executor, counter('restart'))).saved[0] ?? expect.fail()
  })
  afterAll(async () => await executor.close())

  it('restarts an app that exits with 85, and continues from an earlier checkpoint', async () => {
    const { outcome, live, problems } = await runSaving(executor, counter('restart'), { from: first })
    expect([outcome.ok, live, problems]).toEqual([true, 'from 1\nfrom 2\n', []])
  })

  it('fails an app that exits with 85 without progress', async () => {
    expect((await runSaving(executor, counter('stuck'))).outcome).toMatchObject({ code: 'EXIT_NONZERO' })
  })

  it.each([
    { what: 'is torn', mode: 'once', bad: () => ({ from: first.subarray(0, -1), sha256: sha256Of(first) }) },
    { what: 'is of another app version', mode: 'once', bad: () => ({ from: first, identity: 'app 2' }) },
    { what: 'makes the app fail', mode: 'reject', bad: () => ({ from: first }) }
  ])('starts afresh if the checkpoint $what', async ({ mode, bad }) => {
    const { outcome, live, problems } = await runSaving(executor, counter(mode), bad())
    expect([outcome.ok, problems]).toEqual([true, ['CHECKPOINT_UNUSABLE']])
    expect(live).toContain('from 0')
  })

  it.runIf(name === 'host')('goes on without a checkpoint that is too large', async () => {
    const { outcome, saved, problems } = await runSaving(executor, counter('restart'), { maxBytes: 100 })
    expect([outcome.ok, saved, problems]).toEqual([true, [], ['CHECKPOINT_NOT_SAVED']])
  })

  it.runIf(name === 'host').each([
    { stopAt: 'output', mode: 'save on SIGTERM' },
    { stopAt: 'checkpoint', mode: 'save and wait' }
  ] as const)('keeps the state of a stopped app that does: $mode', async ({ stopAt, mode }) => {
    const { outcome, saved } = await runSaving(executor, counter(mode), { stopAt })
    expect(outcome).toMatchObject({ code: 'CANCELLED' })
    expect((await runSaving(executor, counter('once'), { from: saved.at(-1) })).live).toBe('from 1\n')
  })

  it.runIf(name === 'python-wasm')('gives the simulation example the same result after an interruption', async () => {
    const source = readFileSync(new URL('../../examples/simulation/app/main.py', import.meta.url), 'utf8')
    const input = { directory: 'TASK_DIR', files: [inMemory('data.bin', '{"doctors": 3, "seed": 1}')] } as const
    const simulate = (text: string): Task => pythonTask(text, { input, env: { APP_PARAMS: '{}' } })
    const whole = await runSaving(executor, simulate(source))
    const inParts = await runSaving(executor, simulate(source.replace(/os\.replace.*/, '$&; raise SystemExit(85)')))
    expect([whole.outcome.ok, inParts.saved.length]).toEqual([true, 2])
    expect(inParts.files).toEqual(whole.files)
  })
})
