import { readdir, readFile } from 'node:fs/promises'
import { expect, it, onTestFinished, vi } from 'vitest'
import { closeExecutors, openExecutors } from '../../src/runtime/executors.ts'
import { LazyExecutor } from '../../src/runtime/lazy-executor.ts'
import { detectIsolation } from '../../src/runtime/sandbox/isolation.ts'
import { createWasmExecutor } from '../../src/runtime/wasm/wasm-executor.ts'
import type { Task } from '../../src/model/task.ts'
import { createLogger } from '../../src/util/logger.ts'

async function children(): Promise<readonly string[]> {
  const threads = await readdir('/proc/self/task')
  const lists = await Promise.all(threads.map(id => readFile(`/proc/self/task/${id}/children`, 'utf8').catch(() => '')))
  return lists.flatMap(list => list.split(' ').filter(pid => pid !== ''))
}

it.runIf(process.platform === 'linux')('a node that waits for its first task keeps no sandbox', async () => {
  const before = new Set(await children())
  const isolation = await detectIsolation()
  const onSelfTest = vi.fn()
  const executors = await openExecutors({ isolation, slots: 1, ready: 1, onSelfTest, log: createLogger('silent') })
  onTestFinished(async () => await closeExecutors(executors))
  expect([...executors.keys()]).toContain('wasm')
  // the shell of the self-test stays for a moment
  await expect.poll(async () => (await children()).filter(pid => !before.has(pid))).toEqual([])
  expect(onSelfTest.mock.calls).toEqual([['host', undefined]])
  await Promise.all([1, 2].map(async () => await executors.get('wasm')?.expectTask?.('app')))
  expect(onSelfTest.mock.calls.slice(1)).toEqual([['wasm', undefined]])
})

it('blames the node while a runtime cannot start, and tries it again', async () => {
  const wasm = await createWasmExecutor({ slots: 1 })
  const open = vi.fn().mockRejectedValueOnce(new Error('ENOSPC')).mockResolvedValue(wasm)
  const onSelfTest = vi.fn()
  const lazy = new LazyExecutor({ platform: 'wasm', isolation: wasm.isolation, open, onSelfTest })
  onTestFinished(async () => await lazy.close())
  vi.useFakeTimers()
  onTestFinished(() => void vi.useRealTimers())
  const outcome = await lazy.run({} as Task, { signal: new AbortController().signal, collect: vi.fn() })
  expect(outcome).toMatchObject({ failureClass: 'node', code: 'SANDBOX_UNAVAILABLE' })
  await vi.runOnlyPendingTimersAsync()
  expect(onSelfTest.mock.calls).toEqual([['ENOSPC'], [undefined]])
})

it('cancels a task that waits for its runtime', async () => {
  const open = async (): Promise<never> => await new Promise(() => undefined)
  const lazy = new LazyExecutor({ platform: 'wasm', isolation: 'process', open, onSelfTest: vi.fn() })
  const cancel = new AbortController()
  const outcome = lazy.run({} as Task, { signal: cancel.signal, collect: vi.fn() })
  cancel.abort()
  expect(await outcome).toMatchObject({ ok: false, code: 'CANCELLED' })
})
