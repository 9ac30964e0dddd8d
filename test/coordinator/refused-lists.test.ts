import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import type { RevealedAttempt } from '../../src/coordinator/attempt.ts'
import { EffectRunner } from '../../src/coordinator/io/effect-runner.ts'
import { removeJobContent, tidyContent } from '../../src/coordinator/io/content/job-content.ts'
import { type Job, newChunk } from '../../src/coordinator/job-state.ts'
import { endUnneeded } from '../../src/coordinator/scheduling/attempts.ts'
import { LONG_LISTS, REJECTED } from '../../src/coordinator/tables.ts'
import { Turn } from '../../src/coordinator/turn.ts'
import type { FileRef } from '../../src/model/files.ts'
import { Bench } from './support.ts'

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

/** A result with these files is shown, and comes to nothing. */
async function refuse(files: readonly FileRef[]): Promise<void> {
  const chunk = newChunk(job.chunks.length, await bench.put('input'), 1)
  const attempt: RevealedAttempt = {
    ...{ epoch: 1, worker: 'w', trusted: false, price: 0n, holdId: '', leasedAt: 0, ahead: 0, expiresAt: 0 },
    state: 'REVEALED',
    result: { value: 'v', attestation: '', files }
  }
  job.chunks.push(Object.assign(chunk, { state: 'ACTIVE', attempts: [attempt] }))
  await inTurn(turn => turn.saveChunk(job, chunk))
  await inTurn(turn => endUnneeded(turn, { job, chunk, attempt }))
}

const madeUp = (count: number): FileRef[] =>
  Array.from({ length: count }, (_, i) => ({
    path: `${'long'.repeat(50)}${i}`,
    size: 1,
    sha256: `${i}`.padStart(64, '0')
  }))

async function listed(): Promise<readonly FileRef[]> {
  const all: FileRef[] = []
  for (const lists of [REJECTED, LONG_LISTS]) for await (const files of lists.values(bench.io.store)) all.push(...files)
  return all
}

// kept whole, those of one stranger took gigabytes an hour
it.each([10, 1000])('of a refused list of %i files only what is here is kept, to go with its job', async count => {
  const junk = await bench.put('junk')
  await refuse([junk, ...madeUp(count), junk])
  await vi.waitFor(async () => expect(await listed()).toHaveLength(1), 10_000)
  expect(await listed()).toEqual([{ ...junk, path: '' }])
  job.record.state = 'CANCELLED'
  await removeJobContent(bench.io, [job], signal)
  expect(await bench.has(junk)).toBe(false)
})

it('files that may still come are listed once for all refused results, and only until they cannot', async () => {
  const files = madeUp(300)
  for (const { sha256 } of files) await bench.io.locks.lock(sha256, job.record.id)
  for (let i = 0; i < 3; i++) await refuse(files)
  await inTurn(turn => turn.effect({ kind: 'tidy' }))
  await vi.waitFor(async () => expect(await listed()).toHaveLength(300), 10_000)
  await runner.close()
  bench.now += 3_600_000
  await tidyContent(bench.io, signal)
  expect(await listed()).toHaveLength(0)
})
