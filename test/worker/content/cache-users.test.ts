import { expect, it } from 'vitest'
import type { Announce } from '../../../src/protocol/control.ts'
import { announceOf, Bench, JOB } from '../bench.ts'

function cacheUser(coordinator: string, whose: Partial<Announce> = {}): string | undefined {
  const bench = new Bench()
  Object.assign(bench.state.config, { own: new Set(['home', 'office']) })
  bench.peer = coordinator
  bench.meet()
  bench.say({ announce: { ...announceOf(JOB), round: 2, ...whose } })
  bench.lease(0, 1000n)
  const [attempt] = bench.state.attempts.values()
  if (attempt?.state !== 'RUNNING' && attempt?.state !== 'QUEUED') throw new Error('the lease was declined')
  return attempt.cacheUser
}

it('gives each user of each own coordinator a separate cache', () => {
  const users = ['home', 'office'].flatMap(peer =>
    [{}, { member: 'a' }, { member: 'b' }].map(it => cacheUser(peer, it))
  )
  expect(new Set(users).size).toBe(6)
  expect(users).not.toContain(undefined)
})

it("keeps none for an untrusted coordinator, or for a member's app in the owner's job", () => {
  expect(cacheUser('untrusted')).toBeUndefined()
  expect(cacheUser('home', { isMembersContainer: true })).toBeUndefined()
})

it("separates a member's caches by app, but not the owner's", () => {
  const appHash = 'f'.repeat(64)
  expect(cacheUser('home', { member: 'a', appHash })).not.toBe(cacheUser('home', { member: 'a' }))
  expect(cacheUser('home', { appHash })).toBe(cacheUser('home'))
})
