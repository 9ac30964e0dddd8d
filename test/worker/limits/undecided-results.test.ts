import { describe, expect, it, vi } from 'vitest'
import { recordOf } from '../../../src/worker/billing/accounts.ts'
import { UNITS_PER_BYC } from '../../../src/model/bytechip.ts'
import { isFinished, type WorkerAttempt } from '../../../src/worker/attempts.ts'
import { rulesOf } from '../../../src/worker/owner/settings.ts'
import { announceOf, Bench, JOB } from '../bench.ts'

it.each(['results', 'inputs'])(
  'an untrusted coordinator cannot hold the disk quota indefinitely with its %s',
  large => {
    const GIB = 1024 ** 3
    const bench = new Bench()
    const results = (): readonly WorkerAttempt[] => [...bench.state.attempts.values()].filter(isFinished)
    const measure = (): void => {
      const diskBytes = (results().length * GIB) / 2
      bench.turn({ kind: 'owner', news: { seen: { ...bench.state.owner.seen, diskBytes } } })
    }
    const leaseAtOnce = (peer: string, host: string, count: number): void => {
      bench.peer = peer
      bench.meet(0, '', host)
      for (let chunk = 0; chunk < count; chunk++) {
        const [inputBytes, inputHash] = [large === 'inputs' ? GIB / 2 : 1, new Uint8Array(32).fill(chunk + count)]
        expect(bench.lease(chunk, 1n, inputBytes, { inputHash })?.decline).toBeUndefined()
        if (large === 'inputs') bench.finish(chunk)
      }
      if (large === 'results') for (let chunk = 0; chunk < count; chunk++) bench.finish(chunk, 1, 1, GIB / 2)
    }
    bench.turn({ kind: 'owner', news: { rules: rulesOf({ profile: 'always', diskGib: 10 }) } })
    leaseAtOnce('honest', '192.0.2.2', 1)
    leaseAtOnce('c', '192.0.2.1', 20)
    measure()
    expect(bench.state.owner.allowance.reason?.code).toBe('DISK_QUOTA')
    // The coordinator gets a grace period to decide.
    expect(results()).toHaveLength(21)
    bench.now += 600_000
    measure()
    measure()
    expect(bench.state.owner.allowance.takesWork).toBe(true)
    expect(results().map(({ coordinator }) => coordinator)).toContain('honest')
  }
)

// Every message scans all of them, so thousands would let one host starve other coordinators.
describe('per-host limit on parties with outstanding work', () => {
  const hasDone = (bench: Bench, chunk: number, member?: string): boolean => {
    bench.say({ announce: { ...announceOf(JOB), ...(member === undefined ? {} : { member }) } })
    if (bench.lease(chunk, 1n)?.decline !== undefined) return false
    bench.finish(chunk)
    return true
  }
  const hundred = Array.from({ length: 100 }, (_, i) => i)
  const setPaid = ({ state }: Bench, peer: string, amount: bigint): void => {
    const record = recordOf(state, peer)
    state.earnings.set(peer, { amount, accepted: 1, rejected: 0, ranMs: 3_600_000 })
    state.records.set(peer, { ...record, channel: { ...record.channel, cumulative: amount } })
  }

  it('caps members and requests settlement', () => {
    const bench = new Bench()
    bench.meet(0, '', '192.0.2.1')
    expect(hundred.filter(i => hasDone(bench, i, `m${i}`))).toHaveLength(32)
    expect(hasDone(bench, 100, 'm0')).toBe(true)
    expect(bench.turn({ kind: 'tick' })).toContainEqual({ settleRequest: {} })
    bench.say({ recall: { attempt: { jobId: JOB, chunk: 1, epoch: 1 } } })
    expect(hasDone(bench, 101, 'another')).toBe(true)
  })

  it('caps keys, except those that have paid', () => {
    const bench = new Bench()
    const isServed = (key: number, host = '192.0.2.1'): boolean => {
      bench.peer = `c${key}`
      bench.meet(0, '', host)
      return hasDone(bench, 0)
    }
    expect(hundred.filter(key => isServed(key))).toHaveLength(32)
    expect(isServed(100, '192.0.2.2')).toBe(true)
    setPaid(bench, 'c99', UNITS_PER_BYC)
    expect(isServed(99)).toBe(true)
  })

  it('caps members even across keys that paid in self-issued currency', () => {
    const bench = new Bench()
    const served = [1, 2, 3, 4, 5].map(key => {
      bench.peer = `c${key}`
      bench.meet(0, '', '192.0.2.1')
      setPaid(bench, bench.peer, UNITS_PER_BYC)
      const members = hundred.filter(i => hasDone(bench, i, `m${i}`))
      // A small loss makes the key unproven again, which must not free capacity for the next.
      setPaid(bench, bench.peer, 0n)
      return members.length
    })
    expect(served).toEqual([32, 32, 32, 0, 0])
  })
})

it('does not scan undecided results on every turn', () => {
  const bench = new Bench()
  bench.meet(0, '', '192.0.2.1')
  bench.lease(0, 1n)
  bench.finish(0)
  const [result] = [...bench.state.attempts.values()].filter(isFinished)
  const looks = vi.spyOn(result ?? expect.fail(), 'state', 'get')
  expect(bench.say({ announce: announceOf(JOB) }).at(-1)).toHaveProperty('bid')
  expect(looks).not.toHaveBeenCalled()
})
