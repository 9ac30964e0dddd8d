import { once } from 'node:events'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { TwoStores } from './support.ts'

describe('a worker whose app prints', () => {
  let stores: TwoStores
  beforeEach(async () => {
    stores = await TwoStores.open()
  })
  afterEach(async () => {
    await stores.close()
  })

  it('tells its coordinator in a few messages what an app prints byte by byte', async () => {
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

  it('has a task end only when its log has gone, one piece at a time', async () => {
    let atOnce = 0
    stores.hasRoom = async () => {
      const isAlone = ++atOnce === 1
      await new Promise(resolve => setImmediate(resolve))
      atOnce--
      return isAlone
    }
    stores.app = (_, { onLog }) => {
      onLog?.('stdout', '0123456789'.repeat(6000))
      return Promise.resolve({})
    }
    await stores.run(await stores.attempt(0, await stores.spec()))
    expect(stores.sent.map(({ log }) => log?.text).join('')).toBe('0123456789'.repeat(6000))
  })

  it('cuts a log that waits for a busy line when its task has to end, and says so', async () => {
    const attempt = await stores.attempt(0, await stores.spec())
    const recall = new AbortController()
    stores.hasRoom = async ({ log }, signal) => {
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
