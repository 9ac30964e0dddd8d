import { expect, it, vi } from 'vitest'
import { JobContentLocks, LOCK_MS } from '../../../src/coordinator/io/content/job-locks.ts'

it('amortizes the sweep for expired locks', () => {
  let now = 0
  const locks = new JobContentLocks({ now: () => now })
  const looks = vi.spyOn(Map.prototype, Symbol.iterator)
  for (; now < 3_000_000; now += 1000) void locks.lock(String(now), 'j-a')
  const count = looks.mock.calls.length
  looks.mockRestore()
  expect(count).toBeLessThan(20)
  expect(['0', '2000000', '2999000'].map(name => locks.isLocked(name))).toEqual([false, false, true])
})

it('sweeps the expired locks of idle jobs', async () => {
  let now = 0
  const locks = new JobContentLocks({ now: () => now })
  await locks.lock('old', 'waits')
  now = LOCK_MS / 2
  await locks.lock('young', 'waits')
  now = LOCK_MS
  await locks.lock('new', 'runs')
  // Rewinding the clock would revive any lock still in memory.
  now = 0
  expect(['old', 'young', 'new'].map(sha256 => locks.isLocked(sha256))).toEqual([false, true, true])
})

it('schedules garbage collection when a file arrives after its step closed', async () => {
  let now = 0
  const locks = new JobContentLocks({ now: () => now })
  const step = locks.openStep('j-a', { has: () => Promise.resolve(true) } as never)
  step.close()
  now = 2 * LOCK_MS
  locks.recordSweep(now)
  expect(locks.isQuiet()).toBe(true)
  await step.has('late')
  expect([locks.isQuiet(), locks.isLocked('late')]).toEqual([false, false])
})
