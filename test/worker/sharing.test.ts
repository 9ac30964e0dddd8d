import { describe, expect, it } from 'vitest'
import { shareOf } from '../../src/worker/bidding.ts'
import { WorkerTurn } from '../../src/worker/state.ts'
import { failure } from '../simulation/simulated-worker.ts'
import { Bench, JOB } from './bench.ts'

const HOST = '203.0.113.0/24'

/** Coordinators that all have work for a worker of four slots, each with the host it is on. */
function busyBench(coordinators: Readonly<Record<string, string | undefined>>): Bench {
  const bench = new Bench()
  for (const [peer, network] of Object.entries(coordinators)) {
    bench.peer = peer
    bench.meet(0, '', network)
  }
  for (const peer of Object.keys(coordinators)) {
    bench.peer = peer
    for (let chunk = 0; chunk < 20; chunk++) bench.lease(chunk, 1n)
  }
  return bench
}

describe('machine time of a worker', () => {
  it('is shared among strangers by their hosts, however many keys they have there', () => {
    const bench = busyBench({ a1: HOST, a2: HOST, a3: HOST, honest: '198.51.100.0/24' })
    expect(shareOf(new WorkerTurn(bench.state, bench.now), 4, 'honest')).toBe(2)
    for (let round = 0; round < 30; round++) {
      const running = [...bench.state.attempts].find(([, { state }]) => state === 'RUNNING')
      if (running === undefined) break
      const [key, { coordinator, id }] = running
      expect(key).toContain(coordinator)
      bench.peer = coordinator
      bench.now += 100
      bench.finish(id.chunk, 100)
    }
    const done = [...bench.state.attempts.values()].filter(({ state }) => state !== 'QUEUED')
    const honest = done.filter(({ coordinator }) => coordinator === 'honest').length
    expect(honest / done.length).toBeGreaterThan(0.4)
  })

  it('is not kept from others by a coordinator whose content never comes', () => {
    const bench = busyBench({ silent: HOST })
    const running = (coordinator: string): string[] =>
      [...bench.state.attempts].flatMap(([key, attempt]) =>
        attempt.coordinator === coordinator && attempt.state === 'RUNNING' ? [key] : []
      )
    const taken = running('silent')
    expect(taken.length).toBeGreaterThanOrEqual(bench.state.config.slots)
    bench.peer = 'honest'
    bench.meet(0, '', '198.51.100.0/24')
    for (let chunk = 0; chunk < 40; chunk++) bench.lease(chunk, 1n)
    bench.turn(...taken.map(key => ({ kind: 'content-late', key, isLate: true }) as const))
    for (let chunk = 0; chunk < 40; chunk++) {
      expect(running('honest')).toContain(`honest/${JOB}/${chunk}/1`)
      bench.now += 100
      bench.finish(chunk, 100)
    }
    expect(running('silent').length).toBeLessThanOrEqual(17 * bench.state.config.slots)
    // what came after all counts again
    bench.turn(...taken.map(key => ({ kind: 'content-late', key, isLate: false }) as const))
    for (let chunk = 40; chunk < 80; chunk++) bench.lease(chunk, 1n)
    expect(running('honest').length).toBeLessThan(40)
  })

  describe.each(['are recalled', 'fail', 'hide their time'])(
    'where a stranger has short tasks, and then long ones that %s,',
    end => {
      const HOUR_MS = 3600_000

      /** The slots are taken by the oldest tasks. Returns whose these were. */
      function runOldest(bench: Bench): string | undefined {
        const [key, attempt] = [...bench.state.attempts].find(([, { state }]) => state === 'RUNNING') ?? []
        if (key === undefined || attempt === undefined) return undefined
        bench.peer = attempt.coordinator
        if (bench.peer === 'honest') bench.finish(attempt.id.chunk, 1000)
        else {
          if (end === 'are recalled') bench.say({ recall: { attempt: attempt.id, reason: undefined } })
          bench.now += HOUR_MS
          const wallMs = end === 'hide their time' ? 0 : HOUR_MS
          const result = { ...failure('app'), usage: { wallMs, cpuMs: HOUR_MS, peakMemoryBytes: 0 } }
          bench.turn({ kind: 'task-done', key, result, content: [] })
        }
        return attempt.coordinator
      }

      it('is kept from others for no more than two of them in each slot', () => {
        const bench = busyBench({ greedy: HOST })
        bench.finish(0, 1)
        for (let chunk = 20; chunk < 200; chunk++) bench.lease(chunk, 1n)
        bench.peer = 'honest'
        bench.meet(0, '', '198.51.100.0/24')
        for (let chunk = 0; chunk < 20; chunk++) bench.lease(chunk, 1n)
        const order = Array.from({ length: 2 * bench.state.config.slots + 20 }, () => runOldest(bench))
        expect(order.filter(peer => peer === 'honest')).toHaveLength(20)
      })
    }
  )

  it('is shared by key where hosts say nothing, as on a private network', () => {
    const bench = busyBench({ a: undefined, b: undefined })
    expect(shareOf(new WorkerTurn(bench.state, bench.now), 4, 'a')).toBe(2)
  })
})
