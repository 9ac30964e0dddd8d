import { expect, it } from 'vitest'
import { isFinished, type WorkerAttempt } from '../../src/worker/attempts.ts'
import { rulesOf } from '../../src/worker/owner/settings.ts'
import { Bench } from './bench.ts'

it('a stranger cannot use up the disk space that the owner gives with leases that it sends at once', () => {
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
    for (let chunk = 0; chunk < count; chunk++) expect(bench.lease(chunk, 1n)?.decline).toBeUndefined()
    for (let chunk = 0; chunk < count; chunk++) bench.finish(chunk, 1, 1, GIB / 2)
  }
  bench.turn({ kind: 'owner', news: { rules: rulesOf({ profile: 'always', diskGib: 10 }) } })
  leaseAtOnce('honest', '192.0.2.2', 1)
  leaseAtOnce('c', '192.0.2.1', 20)
  measure()
  expect(bench.state.owner.allowance.reason?.code).toBe('DISK_QUOTA')
  // a coordinator has time to decide
  expect(results()).toHaveLength(21)
  bench.now += 600_000
  measure()
  measure()
  expect(bench.state.owner.allowance.takesWork).toBe(true)
  expect(results().map(({ coordinator }) => coordinator)).toContain('honest')
})
