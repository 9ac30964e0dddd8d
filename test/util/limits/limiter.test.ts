import { expect, it } from 'vitest'
import { Limiter } from '../../../src/util/limits/limiter.ts'
import { RateLimiter } from '../../../src/util/limits/rate.ts'
import { createSemaphore, mapLimited } from '../../../src/util/limits/semaphore.ts'

it('rejects a reservation only in the scope that is full', () => {
  const limiter = new Limiter(10)
  expect(limiter.tryReserve('a', 10)).toBeDefined()
  expect(limiter.tryReserve('a')).toBeUndefined()
  expect(limiter.tryReserve('b', 10)).toBeDefined()
})

it('ignores a second release of a reservation', () => {
  const limiter = new Limiter()
  const [release] = [limiter.tryReserve('a', 3), limiter.tryReserve('a', 4)]
  release?.()
  release?.()
  expect(limiter.total).toBe(4)
})

it('serves waiters in order, skips aborted ones and forgets idle scopes', async () => {
  const limiter = new Limiter(1)
  const release = await limiter.acquire({ scope: 'a' })
  const controller = new AbortController()
  const aborted = limiter.acquire({ scope: 'a', signal: controller.signal })
  const started: number[] = []
  const runs = ['a', 'a', 'b'].map((scope, index) => limiter.run(scope, async () => started.push(index)))
  controller.abort()
  expect(await aborted).toBeUndefined()
  expect([started, limiter.waiting('a')]).toEqual([[2], 2])
  release()
  expect(limiter.tryReserve('a')).toBeUndefined()
  await Promise.all(runs)
  expect([started, limiter.activeScopes]).toEqual([[2, 0, 1], 0])
})

it('releases the reservation of work that throws', async () => {
  const limiter = new Limiter(1)
  await expect(limiter.run('a', () => Promise.reject(new RangeError()))).rejects.toThrow(RangeError)
  expect(limiter.total).toBe(0)
})

it.each([
  ['oldest', ['old', 'single']],
  ['largest', ['large', 'single']]
] as const)('evicts the %s holder of the scope that uses most until the total fits', (order, evicted) => {
  const limiter = new Limiter<string>()
  limiter.hold('single', 'a', 6)
  limiter.hold('old', 'b', 1)
  limiter.hold('large', 'b', 5)
  limiter.hold('old', 'b', 3)
  expect([...limiter.evict(14, order)]).toEqual([])
  expect([...limiter.evict(5, order)]).toEqual(evicted)
})

it('moves the charge when a holder changes scope', () => {
  const limiter = new Limiter<string>()
  limiter.hold('socket', 'a')
  limiter.hold('socket', 'b')
  expect([limiter.used('a'), limiter.used('b')]).toEqual([0, 1])
})

it('refills the rate of each scope by the given clock', () => {
  const rates = new RateLimiter({ perSecond: 1, burst: 2 })
  expect(rates.of('a', 0).take(3, 0)).toBe(1000)
  expect(rates.of('b', 0).tryTake(0)).toBe(true)
  expect([500, 1000].map(now => rates.isExceeded('a', now))).toEqual([true, false])
})

it('maps in order with no more concurrency than the semaphore permits', async () => {
  const items = Array.from({ length: 1000 }, (_, i) => i)
  const started: number[] = []
  let [running, peak] = [0, 0]
  const results = mapLimited(createSemaphore(3), items, async item => {
    started.push(item)
    peak = Math.max(peak, ++running)
    await Promise.resolve()
    running--
    return item
  })
  expect(started).toEqual([])
  expect({ results: await results, started, peak }).toEqual({ results: items, started: items, peak: 3 })
})

it('frees the permit of work that throws', async () => {
  const mutex = createSemaphore(1)
  const [failed, next] = [mutex(() => BigInt('x')), mutex(() => 'ran')]
  await expect(failed).rejects.toThrow(SyntaxError)
  expect(await next).toBe('ran')
})

it('counts other scopes only up to an equal share of the capacity', () => {
  const limiter = new Limiter()
  limiter.add('greedy', 100)
  limiter.add('idle', 0)
  expect([50, 51].map(amount => limiter.fitsFairly('new', amount, 100))).toEqual([true, false])
  expect(limiter.fitsFairly('greedy', 1, 100)).toBe(false)
})

it('caps debt at five minutes unless the rate says otherwise', () => {
  const rate = { perSecond: 1000, burst: 0 }
  expect(new RateLimiter(rate).of('a', 0).take(1e9, 0)).toBe(300_000)
  expect(new RateLimiter({ ...rate, maxDebtMs: Infinity }).of('a', 0).take(1e9, 0)).toBe(1e9)
})
