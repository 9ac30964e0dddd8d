import { once } from 'node:events'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { TwoStores } from './support.ts'

describe('task log forwarding', () => {
  let stores: TwoStores
  beforeEach(async () => {
    stores = await TwoStores.open()
  })
  afterEach(async () => {
    await stores.close()
  })

  it('batches byte-sized writes into few messages', async () => {
    stores.app = (_, { onLog }) => {
      for (let i = 0; i < 10_000; i++) onLog?.(i % 2 === 0 ? 'stdout' : 'stderr', String(i % 10))
      return Promise.resolve({})
    }
    await stores.run(await stores.attempt(0, await stores.spec()))
    expect(stores.sent.map(({ log }) => [log?.stream, log?.text])).toEqual([
      ['stdout', '02468'.repeat(1000)],
      ['stderr', '13579'.repeat(1000)]
    ])
  })

  it('flushes the log sequentially before the task completes', async () => {
    let concurrent = 0
    stores.hasCapacity = async () => {
      const isAlone = ++concurrent === 1
      await new Promise(resolve => setImmediate(resolve))
      concurrent--
      return isAlone
    }
    stores.app = (_, { onLog }) => {
      onLog?.('stdout', '0123456789'.repeat(6000))
      return Promise.resolve({})
    }
    await stores.run(await stores.attempt(0, await stores.spec()))
    expect(stores.sent.map(({ log }) => log?.text).join('')).toBe('0123456789'.repeat(6000))
  })

  it('truncates a log under backpressure on recall, with a notice', async () => {
    const attempt = await stores.attempt(0, await stores.spec())
    const recall = new AbortController()
    stores.hasCapacity = async ({ log }, signal) => {
      if (log?.text.startsWith('x') !== true) return true
      const gaveUp = once(signal, 'abort')
      recall.abort()
      await gaveUp
      return false
    }
    stores.app = (_, { onLog }) => {
      onLog?.('stdout', 'x'.repeat(60_000))
      return Promise.resolve({})
    }
    await stores.runner.run('key', attempt, recall.signal)
    expect(stores.sent.map(({ log }) => log?.text)).toEqual([expect.stringContaining('log cut here')])
  })
})
