import { afterAll, expect, it, onTestFinished, vi } from 'vitest'
import { WalletFile } from '../../src/node/wallet-file.ts'
import { replaceFile } from '../../src/fs/replace-file.ts'
import { createLogger } from '../../src/util/logger.ts'
import { Bench } from '../worker/bench.ts'

// Test files share a module cache; keep the mock local to this one.
vi.hoisted(() => vi.resetModules())
afterAll(() => void vi.resetModules())

vi.mock('../../src/fs/replace-file.ts')

const CHANGES = 120

function opened(coordinators: number, log = createLogger('silent')) {
  vi.useFakeTimers()
  onTestFinished(() => void vi.useRealTimers())
  const { state } = new Bench()
  for (let key = 0; key < coordinators; key++)
    state.earnings.set(`c${key}`, { amount: 0n, accepted: 0, rejected: 0, ranMs: 3_600_000 })
  return { state, file: new WalletFile('data', state, log) }
}

/** Returns every write made during a minute of constant account changes and on close. */
async function writtenWith(coordinators: number): Promise<readonly string[]> {
  const write = vi.mocked(replaceFile).mockClear()
  const { state, file } = opened(coordinators)
  for (let change = 1; change <= CHANGES; change++) {
    state.earnings.set('c0', { amount: BigInt(change) * 1_000_000n, accepted: change, rejected: 0, ranMs: 3_600_000 })
    await vi.advanceTimersByTimeAsync(500)
  }
  await file.close()
  return write.mock.calls.map(([, text]) => text as string)
}

it('writes the wallet file twice a second, and less often when it is large', async () => {
  const [short, long] = [await writtenWith(10), await writtenWith(1000)]
  expect(short).toHaveLength(CHANGES)
  expect(long.join('').length).toBeLessThan(5_000_000)
  const first = (texts: readonly string[]): string => texts.at(-1)?.split('}', 1)[0] ?? ''
  expect(first(long), 'nothing is missing at the end').toBe(first(short))
})

it('rarely reserializes a large, unchanged wallet', async () => {
  const { state, file } = opened(1000)
  const listed = vi.spyOn(state.earnings, 'keys')
  await vi.advanceTimersByTimeAsync(CHANGES * 500)
  expect(listed.mock.calls.length).toBeLessThan(CHANGES / 4)
  await file.close()
})

it('warns once while the file cannot be written', async () => {
  const log = createLogger('silent')
  const warn = vi.spyOn(log, 'warn')
  const write = vi.mocked(replaceFile).mockRejectedValue(new Error('ENOSPC'))
  onTestFinished(() => void write.mockReset())
  const { file } = opened(1, log)
  await vi.advanceTimersByTimeAsync(CHANGES * 500)
  await file.close()
  expect(warn).toHaveBeenCalledOnce()
})
