import { expect, it } from 'vitest'
import { LIMITS } from '../../src/model/limits.ts'
import { encodeMessage } from '../../src/network/control/frames.ts'
import { type FinishedAttempt, localKey } from '../../src/worker/attempts.ts'
import { Bench, JOB } from './bench.ts'

// a member can leave results undecided, and the tasks of all other users would lose their leases
it('a worker with as many results as it keeps can still renew its leases and greet', () => {
  const bench = new Bench()
  bench.meet()
  bench.lease(0, 1n)
  bench.finish(0)
  const [result] = [...bench.state.attempts.values()] as [FinishedAttempt]
  for (let chunk = 1; chunk < 8191; chunk++) {
    const id = { ...result.id, chunk }
    bench.state.attempts.set(localKey(bench.peer, id), { ...result, id, acknowledged: true })
  }
  for (const chunk of [9000, 9001]) bench.lease(chunk, 1n)
  bench.now += 3000
  const heartbeats = bench.turn({ kind: 'tick' }).filter(({ heartbeat }) => heartbeat !== undefined)
  expect(heartbeats.flatMap(({ heartbeat }) => heartbeat?.live)).toHaveLength(8193)
  for (const heartbeat of heartbeats) encodeMessage(heartbeat)
  // the coordinator does not know of this result yet, and would take its attempt for lost
  bench.finish(9000)
  const [greeting = {}] = bench.turn({ kind: 'peer-up', peer: bench.peer, role: 'coordinator' })
  // a long receipt may be in it too
  expect(encodeMessage(greeting).length).toBeLessThan(LIMITS.frameBytes / 2)
  for (const chunk of [9000, 9001]) expect(greeting.resume?.live).toContainEqual({ jobId: JOB, chunk, epoch: 1 })
})
