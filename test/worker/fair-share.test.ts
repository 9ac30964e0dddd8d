import { describe, expect, it, vi } from 'vitest'
import { shareOf } from '../../src/worker/bidding.ts'
import { WorkerTurn } from '../../src/worker/state.ts'
import { failure } from '../simulation/simulated-worker.ts'
import { announceOf, Bench, JOB } from './bench.ts'

const HOST = '203.0.113.0/24'

function runningOf({ state }: Bench, peer: string): string[] {
  return [...state.attempts].flatMap(([key, it]) => (it.coordinator === peer && it.state === 'RUNNING' ? key : []))
}

/** A four-slot worker saturated by these coordinators, given as peer to host. */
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

describe('fair sharing of worker time', () => {
  it('shares by host, not by key (Sybil attack)', () => {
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

  it('prevents starvation by a coordinator that withholds content', () => {
    const bench = busyBench({ silent: HOST })
    const taken = runningOf(bench, 'silent')
    expect(taken.length).toBeGreaterThanOrEqual(bench.state.config.slots)
    bench.peer = 'honest'
    bench.meet(0, '', '198.51.100.0/24')
    for (let chunk = 0; chunk < 40; chunk++) bench.lease(chunk, 1n)
    bench.turn(...taken.map(key => ({ kind: 'content-wait', key, wait: 'late' }) as const))
    for (let chunk = 0; chunk < 40; chunk++) {
      expect(runningOf(bench, 'honest')).toContain(`honest/${JOB}/${chunk}/1`)
      bench.now += 100
      bench.finish(chunk, 100)
    }
    expect(runningOf(bench, 'silent').length).toBeLessThanOrEqual(17 * bench.state.config.slots)
    // Tasks count again once their content arrives.
    bench.turn(...taken.map(key => ({ kind: 'content-wait', key, wait: undefined }) as const))
    for (let chunk = 40; chunk < 80; chunk++) bench.lease(chunk, 1n)
    expect(runningOf(bench, 'honest').length).toBeLessThan(40)
  })

  it('prevents starvation by leases recalled just before their content is late', () => {
    const bench = new Bench()
    const running = (peer: string) =>
      [...bench.state.attempts].filter(([, { coordinator, state }]) => coordinator === peer && state === 'RUNNING')
    bench.meet(0, '', HOST)
    bench.lease(0, 1n)
    bench.finish(0, 1)
    for (let chunk = 1; chunk < 400; chunk++) bench.lease(chunk, 1n)
    bench.peer = 'honest'
    bench.meet(0, '', '198.51.100.0/24')
    let done = 0
    for (let round = 0; round < 5; round++) {
      for (let i = 0; i < 4; i++) bench.lease(4 * round + i, 1n)
      bench.now += 1900
      const taken = running('c')
      const held = { slotMs: 0, waitedMs: 0, idleMs: (4 * 1900) / taken.length }
      const result = { ...failure('transport'), usage: { wallMs: 0, cpuMs: 0, peakMemoryBytes: 0 }, held }
      bench.turn(
        ...taken.map(([, { id }]) => ({ kind: 'message', peer: 'c', message: { recall: { attempt: id } } }) as const),
        ...taken.map(([key]) => ({ kind: 'task-done', key, result, content: [] }) as const)
      )
      const own = running('honest')
      for (const [, { id }] of own) bench.finish(id.chunk, 1900)
      done += own.length
    }
    expect(done).toBeGreaterThanOrEqual(12)
  })

  it('lends slots that wait for content to others, for as long as the wait took', () => {
    const bench = new Bench()
    bench.meet(0, '', HOST)
    bench.lease(0, 1n)
    bench.finish(0, 1)
    for (let chunk = 1; chunk < 100; chunk++) bench.lease(chunk, 1n)
    const taken = runningOf(bench, 'c')
    bench.peer = 'honest'
    bench.meet(0, '', '198.51.100.0/24')
    for (let chunk = 0; chunk < 20; chunk++) bench.lease(chunk, 1n)
    expect(runningOf(bench, 'honest')).toEqual([])
    bench.now += 50
    bench.turn(...taken.map(key => ({ kind: 'content-wait', key, wait: 'moment' }) as const))
    const begun = runningOf(bench, 'honest').length
    expect(begun).toBeGreaterThanOrEqual(bench.state.config.slots)
    // A host on a slow link keeps its slots against hosts that have had more time.
    for (let chunk = 0; chunk < begun; chunk++) bench.finish(chunk, 1000)
    bench.lease(20, 1n)
    expect(runningOf(bench, 'honest')).toEqual([])
  })

  it.each(['are taken back', 'fail before they run'])('rate-limits leases that %s', how => {
    const bench = new Bench()
    const takenOf = (count: number, first: number): number =>
      Array.from({ length: count }, (_, i) => first + i).filter(chunk => {
        if (bench.lease(chunk, 1n)?.decline !== undefined) return false
        if (how === 'are taken back') bench.say({ recall: { attempt: { jobId: JOB, chunk, epoch: 1 } } })
        const key = `${bench.peer}/${JOB}/${chunk}/1`
        bench.turn({ kind: 'task-done', key, result: failure('transport'), content: [] })
        return true
      }).length
    bench.meet(0, '', HOST)
    expect(takenOf(2000, 0)).toBe(1536)
    bench.peer = 'other key'
    bench.meet(0, '', HOST)
    bench.now += 1000
    expect(takenOf(100, 0)).toBe(25)
    bench.peer = 'honest'
    bench.meet(0, '', '198.51.100.0/24')
    expect(takenOf(100, 0)).toBe(100)
  })

  it('does not rate-limit leases that run', () => {
    const bench = new Bench()
    bench.meet(0, '', HOST)
    for (let chunk = 0; chunk < 2000; chunk++) {
      expect(bench.lease(chunk, 1n)?.decline).toBeUndefined()
      bench.finish(chunk)
    }
  })

  it('lets no host bank time on a stalled lease while a colluding host recalls its own', () => {
    const bench = new Bench()
    bench.meet(0, '', HOST)
    bench.lease(0, 1n)
    bench.turn({ kind: 'content-wait', key: `c/${JOB}/0/1`, wait: 'late' })
    bench.peer = 'accomplice'
    bench.meet(0, '', '192.0.2.0/24')
    for (let chunk = 0; chunk < 200; chunk++) {
      bench.lease(chunk, 1n)
      bench.lease(chunk + 1, 1n)
      bench.say({ recall: { attempt: { jobId: JOB, chunk, epoch: 1 } } })
      bench.turn({ kind: 'task-done', key: `accomplice/${JOB}/${chunk}/1`, result: failure('transport'), content: [] })
    }
    bench.peer = 'c'
    for (let chunk = 1; chunk < 100; chunk++) bench.lease(chunk, 1n)
    bench.peer = 'honest'
    bench.meet(0, '', '198.51.100.0/24')
    bench.lease(0, 1n)
    bench.peer = 'c'
    for (let chunk = 1; chunk < 10; chunk++) bench.finish(chunk, 100)
    expect(bench.state.attempts.get(`honest/${JOB}/0/1`)?.state).toBe('RUNNING')
  })

  it("does not overcharge a recalled first lease after another host's day-long fetch", () => {
    const bench = new Bench()
    bench.meet(0, '', HOST)
    bench.lease(0, 1n)
    bench.now += 86_400_000
    bench.finish(0, 1)
    bench.peer = 'honest'
    bench.meet(0, '', '198.51.100.0/24')
    bench.lease(0, 1n)
    bench.say({ recall: { attempt: { jobId: JOB, chunk: 0, epoch: 1 } } })
    bench.turn({ kind: 'task-done', key: `honest/${JOB}/0/1`, result: failure('transport'), content: [] })
    bench.peer = 'accomplice'
    bench.meet(0, '', '192.0.2.0/24')
    bench.lease(0, 1n)
    bench.finish(0, 1)
    for (let chunk = 1; chunk < 100; chunk++) bench.lease(chunk, 1n)
    bench.peer = 'honest'
    bench.lease(1, 1n)
    bench.peer = 'accomplice'
    for (let chunk = 1; chunk < 80; chunk++) bench.finish(chunk, 10_000)
    expect(bench.state.attempts.get(`honest/${JOB}/1/1`)?.state).toBe('RUNNING')
  })

  describe.each(['are recalled', 'fail', 'hide their time', 'are recalled and hide their time'])(
    'when an untrusted host follows short tasks with long ones that %s,',
    end => {
      const HOUR_MS = 3600_000

      /** Finishes the oldest running task and returns its coordinator. */
      function runOldest(bench: Bench): string | undefined {
        const [key, attempt] = [...bench.state.attempts].find(([, { state }]) => state === 'RUNNING') ?? []
        if (key === undefined || attempt === undefined) return undefined
        bench.peer = attempt.coordinator
        if (bench.peer === 'honest') bench.finish(attempt.id.chunk, 1000)
        else {
          if (end.includes('recalled')) bench.say({ recall: { attempt: attempt.id, reason: undefined } })
          bench.now += HOUR_MS
          const wallMs = end.includes('hide') ? 0 : HOUR_MS
          const result = { ...failure('app'), usage: { wallMs, cpuMs: HOUR_MS, peakMemoryBytes: 0 } }
          const held = end === 'are recalled and hide their time' ? { held: { slotMs: HOUR_MS, waitedMs: 0 } } : {}
          bench.turn({ kind: 'task-done', key, result: { ...result, ...held }, content: [] })
        }
        return attempt.coordinator
      }

      it('delays others by at most two tasks per slot', () => {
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

  describe.each([
    ['memory', { minMemoryMiB: 2048 }, 2048],
    ['memory, though it asks for next to none', { minMemoryMiB: 1 }, 512],
    ['cores', { platform: 'docker', minCores: 4 }, 2048],
    ['GPUs', { gpuCount: 1 }, 2048]
  ])('when each untrusted task needs all %s,', (_, needs, memoryMiB) => {
    const HOUR_MS = 3600_000

    function greedyBench(leases: number): Bench {
      const bench = new Bench()
      const { machine, offered, owner } = bench.state
      owner.allowance = { ...owner.allowance, memoryMiB }
      const gpus = [{ model: 'Tesla T4', vramMiB: 16_000, driver: '550' }]
      bench.state.machine = { ...machine, hardware: { ...machine.hardware, gpus } }
      bench.state.offered = { ...offered, platforms: ['wasm', 'docker'] }
      bench.meet(0, '', HOST)
      const announce = announceOf(JOB)
      bench.say({ announce: { ...announce, requirements: { ...announce.requirements!, ...needs } } })
      bench.bid(1n, 1)
      for (let chunk = 0; chunk < leases; chunk++) expect(bench.lease(chunk, 1n)?.decline).toBeUndefined()
      return bench
    }

    it('starts only one more after a long task', () => {
      const bench = greedyBench(20)
      bench.finish(0, HOUR_MS)
      expect([...bench.state.attempts.values()].filter(({ state }) => state === 'RUNNING')).toHaveLength(1)
    })

    it('keeps two in the sandbox if all are long', () => {
      const bench = greedyBench(2)
      bench.finish(0, HOUR_MS)
      for (let chunk = 2; chunk < 20; chunk++) expect(bench.lease(chunk, 1n)?.decline).toBeUndefined()
      expect([...bench.state.attempts.values()].filter(({ state }) => state === 'RUNNING')).toHaveLength(2)
    })

    it('charges the host for all slots, and others nothing for waiting', () => {
      const bench = greedyBench(1)
      const charged = vi.spyOn(bench.state.queue, 'end')
      bench.peer = 'honest'
      bench.meet(0, '', '198.51.100.0/24')
      bench.lease(0, 1n)
      const end = (peer: string, slotMs: number, waitedMs: number): void => {
        bench.now += slotMs
        const result = { ...failure('app'), held: { slotMs, waitedMs } }
        bench.turn({ kind: 'task-done', key: `${peer}/${JOB}/0/1`, result, content: [] })
      }
      end('c', HOUR_MS, 0)
      end('honest', 1000, HOUR_MS)
      // Its 512 MiB count as one of four slots, or as all of them.
      const honestMs = (1000 * 2048) / memoryMiB
      expect(charged.mock.calls.map(([, , ranMs, besideMs = 0]) => ranMs + besideMs)).toEqual([4 * HOUR_MS, honestMs])
    })
  })

  it('shares by key when hosts are unknown, as on a private network', () => {
    const bench = busyBench({ a: undefined, b: undefined })
    expect(shareOf(new WorkerTurn(bench.state, bench.now), 4, 'a')).toBe(2)
  })
})
