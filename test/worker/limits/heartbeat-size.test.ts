import { expect, it } from 'vitest'
import { LIMITS } from '../../../src/model/limits.ts'
import { encodeMessage } from '../../../src/network/control/frames.ts'
import { type FinishedAttempt, localKey } from '../../../src/worker/attempts.ts'
import { Bench, JOB } from '../bench.ts'

// Otherwise one member's undecided results would cost all other users their leases.
it('heartbeats and resume messages fit a frame at the maximum result count', () => {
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
  // The coordinator has not seen this result, and would treat the attempt as lost if it were omitted.
  bench.finish(9000)
  const [greeting = {}] = bench.turn({ kind: 'peer-up', peer: bench.peer, role: 'coordinator' })
  // Leave space for a large receipt.
  expect(encodeMessage(greeting).length).toBeLessThan(LIMITS.frameBytes / 2)
  for (const chunk of [9000, 9001]) expect(greeting.resume?.live).toContainEqual({ jobId: JOB, chunk, epoch: 1 })
})
