import { describe, expect, it } from 'vitest'
import { shareOf } from '../../src/worker/bidding.ts'
import { rulesOf } from '../../src/worker/owner/settings.ts'
import { WorkerTurn } from '../../src/worker/state.ts'
import { announceOf, Bench, JOB } from './bench.ts'

interface Lab {
  readonly weight?: number
  readonly taskMs?: number
  readonly network?: string
  /** when it has work; default: always */
  readonly isBusy?: (ms: number) => boolean
}

interface Run {
  /** leases that a lab keeps for each offered slot: 1 for long chunks, more for short ones */
  readonly depth: number
  readonly slots: number
}

const STEP_MS = 1000
const MINUTE_MS = 60_000

/**
 * Runs the worker's core for labs that send a task's successor a step after its end.
 * @returns each lab's fraction of the slot time after `fromMs`, and the longest time that a lease waited
 */
function simulate({ slots, depth }: Run, labs: Readonly<Record<string, Lab>>, fromMs = 0) {
  const untilMs = fromMs + 60 * MINUTE_MS
  const bench = new Bench(slots)
  const entries = Object.entries(labs)
  const weights = Object.fromEntries(entries.flatMap(([peer, { weight }]) => (weight ? [[peer, weight]] : [])))
  bench.turn({ kind: 'owner', news: { rules: rulesOf({ profile: 'always', weights }) } })
  for (const [peer, { network = peer }] of entries) {
    bench.peer = peer
    bench.meet(0, '', network)
  }
  const used = Object.fromEntries(entries.map(([peer]) => [peer, 0]))
  const leasedAt: number[] = []
  let longestWaitMs = 0
  const inSandbox: { key: string; peer: string; chunk: number; ranMs: number }[] = []
  const collect = (): void => {
    for (const [key, { state, coordinator, id }] of bench.state.attempts.unfinished)
      if (state === 'RUNNING' && !inSandbox.some(task => task.key === key))
        inSandbox.push({ key, peer: coordinator, chunk: id.chunk, ranMs: 0 })
  }
  for (let ms = 0; ms < untilMs; ms += STEP_MS) {
    for (const [peer, { isBusy = () => true }] of entries) {
      if (!isBusy(ms)) continue
      bench.peer = peer
      if (ms % 3000 === 0) bench.say({ announce: announceOf(JOB) })
      if (bench.state.coordinators.get(peer)?.bids.has(JOB) !== true) continue
      const turn = new WorkerTurn(bench.state, bench.now)
      for (let n = depth * shareOf(turn, slots, peer) - turn.tally.live(peer); n > 0; n--) {
        bench.lease(leasedAt.push(ms) - 1, 1n)
        collect()
      }
    }
    bench.turn({ kind: 'tick' })
    collect()
    bench.now += STEP_MS
    for (const task of inSandbox.slice(0, slots)) {
      if (task.ranMs === 0) longestWaitMs = Math.max(longestWaitMs, ms - (leasedAt[task.chunk] ?? 0))
      task.ranMs += STEP_MS
      if (ms >= fromMs) used[task.peer] = (used[task.peer] ?? 0) + STEP_MS / slots / (untilMs - fromMs)
      // lengths vary, or all slots would be in lockstep
      if (task.ranMs < (labs[task.peer]?.taskMs ?? 20_000) + (task.chunk % 3) * STEP_MS) continue
      inSandbox.splice(inSandbox.indexOf(task), 1)
      bench.peer = task.peer
      bench.finish(task.chunk, task.ranMs)
      // so that unpaid results do not reach the credit limit
      bench.state.attempts.delete(task.key)
      collect()
    }
  }
  return { used, longestWaitMs }
}

const near = (fraction: number): number => expect.closeTo(fraction, 1) as number

describe.each([
  { slots: 1, depth: 1 },
  { slots: 4, depth: 1 },
  { slots: 4, depth: 2 }
])('the time of $slots slots, with $depth leases each,', run => {
  it.each([2, 9])('is divided %i to 1 by weight', weight => {
    const { used } = simulate(run, { a: { weight }, b: {} })
    expect(used).toEqual({ a: near(weight / (weight + 1)), b: near(1 / (weight + 1)) })
    expect(used.b).toBeGreaterThan(0.7 / (weight + 1))
  })

  it('is divided by weight, whatever the length of the tasks', () => {
    const { used } = simulate(run, { a: { weight: 3, taskMs: 15_000 }, b: { taskMs: 60_000 } })
    expect(used).toEqual({ a: near(0.75), b: near(0.25) })
  })

  it('is divided by weight among labs on one host, whose other keys gain nothing', () => {
    const network = 'campus'
    const { a, b = 0, c = 0 } = simulate(run, { a: { weight: 3, network }, b: { network }, c: { network } }).used
    expect([a, b + c]).toEqual([near(0.75), near(0.25)])
  })

  it('goes to the others while a lab has no work', () => {
    const { used } = simulate(run, { a: { weight: 100, isBusy: ms => ms < MINUTE_MS }, b: {} }, 3 * MINUTE_MS)
    expect(used).toEqual({ a: 0, b: expect.closeTo(1, 3) as number })
  })

  it('is not owed to a lab that had no work', () => {
    const startMs = 30 * MINUTE_MS
    const { used } = simulate(run, { a: { weight: 3, isBusy: ms => ms >= startMs }, b: {} }, startMs)
    expect(used).toEqual({ a: near(0.75), b: near(0.25) })
  })

  it('keeps no lease of a light lab waiting until it expires', () => {
    const { used, longestWaitMs } = simulate(run, { a: { weight: 100 }, b: {} })
    expect(used.b).toBeGreaterThan(0)
    expect(longestWaitMs).toBeLessThan(2 * MINUTE_MS)
  })
})

it.each([0, 101, 1.5, '3'])('refuses the weight %j', weight => {
  expect(() => rulesOf({ weights: { a: weight } })).toThrow(expect.objectContaining({ code: 'NS_E_CONFIG' }))
})
