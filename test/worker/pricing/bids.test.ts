import { beforeEach, describe, expect, it } from 'vitest'
import { UNITS_PER_BYC } from '../../../src/model/bytechip.ts'
import { rulesOf } from '../../../src/worker/owner/settings.ts'
import { announceOf, Bench, JOB } from '../bench.ts'

describe('a worker enforcing its bid', () => {
  let bench: Bench
  beforeEach(() => {
    bench = new Bench()
    bench.meet()
  })

  const refusal = (...lease: Parameters<Bench['lease']>) => bench.lease(...lease)?.decline?.reason?.code

  it('declines a lease that pays less or runs longer than bid', () => {
    expect(refusal(0, 0n)).toBe('NOT_AS_BID')
    expect(refusal(1, 10n, 1, { mostMs: 11 })).toBe('NOT_AS_BID')
    expect(refusal(2, 10n, 1, { mostMs: 10 })).toBeUndefined()
  })

  it('declines a grossly overpriced lease, which would buy trust and credit', () => {
    expect(refusal(0, 100n * UNITS_PER_BYC, 1, { mostMs: 1 })).toBe('NOT_AS_BID')
    bench.bid(UNITS_PER_BYC, 3_600_000)
    expect(refusal(1, UNITS_PER_BYC, 1, { mostMs: 1 })).toBe('NOT_AS_BID')
    expect(refusal(2, UNITS_PER_BYC, 1, { mostMs: 3_600_000 })).toBeUndefined()
  })

  it('declines an overpriced lease for a job announced with zero work', () => {
    bench.say({ announce: { ...announceOf(JOB, 2), workMs: 0 } })
    expect(refusal(0, 100n * UNITS_PER_BYC, 1, { mostMs: 1 })).toBe('NOT_AS_BID')
  })

  it('declines a lease if the bid is missing, expired or lost in a restart', () => {
    expect(refusal(0, 1n, 1, { jobId: 'j-bbbbbbbbbbbbbbbb' })).toBe('BUSY')
    bench.now += 120_001
    expect(refusal(1, 1n)).toBe('BUSY')
    bench.say({ announce: announceOf(JOB, 2) })
    expect(refusal(2, 1n)).toBeUndefined()
    // A restart drops the connection and its bids.
    bench.turn({ kind: 'peer-down', peer: 'c' }, { kind: 'peer-up', peer: 'c', role: 'coordinator' })
    const view = bench.state.coordinators.get('c')
    if (view !== undefined) view.admitted = true
    expect(refusal(3, 1n)).toBe('BUSY')
  })

  it("rechecks the owner's rules on each lease", () => {
    bench.state.owner.rules = rulesOf({ apps: { deny: ['*'] } })
    expect(refusal(0, 1n)).toBe('OWNER_DENIES')
  })

  it.each(['apps', 'coordinators'])('releases queued leases when the owner denies their %s', list => {
    for (let chunk = 0; chunk < 40; chunk++) bench.lease(chunk, 1n)
    const waits = (): boolean => [...bench.state.attempts.values()].some(({ state }) => state === 'QUEUED')
    if (list === 'coordinators') bench.turn({ kind: 'peer-down', peer: bench.peer })
    expect(waits()).toBe(true)
    bench.turn({ kind: 'owner', news: { rules: rulesOf({ profile: 'always', [list]: { deny: ['*'] } }) } })
    expect(waits()).toBe(false)
  })

  it.each([
    ['computes', 1],
    ['runs, whatever is known of the processor,', 0]
  ])('counts unpaid time in which it %s as a loss', (_, load) => {
    bench.lease(0, 1000n, 1, { mostMs: 1000 })
    bench.finish(0, 1000)
    expect(bench.account?.lost).toBe('0')
    const day = 24 * 3600 * 1000
    bench.bid(UNITS_PER_BYC / 100n, 1000)
    bench.lease(1, UNITS_PER_BYC / 100n, 1, { mostMs: 1000 })
    bench.finish(1, day, day * load)
    expect(refusal(2, UNITS_PER_BYC / 100n, 1, { mostMs: 1000 })).toBe('CREDIT_LIMIT')
  })
})

it('a worker with weak container isolation declines untrusted and member containers, even after bidding', () => {
  const bench = new Bench()
  const offered = { platforms: ['docker', 'wasm'], runtimes: [], egress: false }
  bench.turn({ kind: 'offered', offered })
  bench.meet()
  const announce = (round: number, ofMember = false) => {
    const usual = { ...announceOf(JOB, round), ...(ofMember ? { member: 'eve' } : {}) }
    return bench
      .say({
        announce: { ...usual, requirements: usual.requirements && { ...usual.requirements, platform: 'docker' } }
      })
      .at(-1)
  }
  expect(announce(2)?.bid).toBeDefined()
  const [offer] = bench.turn({ kind: 'offered', offered: { ...offered, exposure: 'memory is not counted' } })
  expect(offer?.offer?.platforms).toEqual(['wasm'])
  expect(bench.lease(0, 1n)?.decline).toBeDefined()
  expect(announce(3)?.noBid?.reason?.text).toContain('memory is not counted')
  bench.turn({ kind: 'offered', offered: { ...offered, exposure: 'memory is not counted', isPrivate: true } })
  expect(announce(4)?.bid).toBeDefined()
  expect(announce(5, true)?.noBid?.reason?.text).toContain('memory is not counted')
})
