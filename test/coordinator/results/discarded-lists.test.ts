import { afterEach, beforeEach, expect, it } from 'vitest'
import type { RevealedAttempt } from '../../../src/coordinator/attempt.ts'
import { EffectRunner } from '../../../src/coordinator/io/effect-runner.ts'
import { collectContentGarbage } from '../../../src/coordinator/io/content/job-content.ts'
import { type Job, newChunk } from '../../../src/coordinator/job-state.ts'
import { recallSuperseded } from '../../../src/coordinator/scheduling/attempts.ts'
import { LONG_LISTS } from '../../../src/coordinator/tables.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import type { FileRef } from '../../../src/model/files.ts'
import { Bench } from '../support.ts'

const { signal } = new AbortController()
let bench: Bench
let runner: EffectRunner
let job: Job
beforeEach(async () => {
  bench = await Bench.open()
  runner = new EffectRunner(bench.io)
  job = await bench.job('j-1', 'RUNNING')
})
afterEach(async () => {
  await runner.close()
  await bench.close()
})

async function inTurn(change: (turn: Turn) => void): Promise<void> {
  const turn = new Turn(bench.io.state, bench.now)
  change(turn)
  await bench.io.store.batch(turn.writes())
  await runner.run(turn)
}

/** Reveals a result with these files, then discards it. */
async function refuse(files: readonly FileRef[]): Promise<void> {
  const chunk = newChunk(job.chunks.length, await bench.put('input'), 1)
  const attempt: RevealedAttempt = {
    ...{ epoch: 1, worker: 'w', trusted: false, price: 0n, holdId: '', leasedAt: 0, ahead: 0, expiresAt: 0 },
    state: 'REVEALED',
    result: { value: 'v', attestation: '', files }
  }
  job.chunks.push(Object.assign(chunk, { state: 'ACTIVE', attempts: [attempt] }))
  await inTurn(turn => turn.saveChunk(job, chunk))
  await inTurn(turn => recallSuperseded(turn, { job, chunk, attempt }))
}

const madeUp = (count: number): FileRef[] =>
  Array.from({ length: count }, (_, i) => ({
    path: `${'long'.repeat(50)}${i}`,
    size: 1,
    sha256: `${i}`.padStart(64, '0')
  }))

// Retaining them would let one untrusted worker use gigabytes per hour.
it.each([10, 1000])('deletes a discarded list of %i files along with the files', async count => {
  const junk = await bench.put('junk')
  await refuse([junk, ...madeUp(count), junk])
  expect((await LONG_LISTS.values(bench.io.store).next()).done).toBe(true)
  await collectContentGarbage(bench.io, signal)
  expect(await bench.has(junk)).toBe(false)
})
