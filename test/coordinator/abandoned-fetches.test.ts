import { once } from 'node:events'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import type { RevealedAttempt } from '../../src/coordinator/attempt.ts'
import { EffectRunner } from '../../src/coordinator/io/effect-runner.ts'
import { tidyContent } from '../../src/coordinator/io/job-content.ts'
import { endUnneeded } from '../../src/coordinator/scheduling/attempts.ts'
import { type Found, newChunk } from '../../src/coordinator/job-state.ts'
import { Turn } from '../../src/coordinator/turn.ts'
import { askForFiles } from '../../src/coordinator/verification/awaited-files.ts'
import { NightshiftError } from '../../src/model/errors.ts'
import type { FileRef } from '../../src/model/files.ts'
import { Bench } from './support.ts'

const ENDLESS = { path: 'endless', sha256: 'e'.repeat(64), size: 2 ** 30 }
let bench: Bench
let runner: EffectRunner
beforeEach(async () => {
  bench = await Bench.open()
  runner = new EffectRunner(bench.io)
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

/** Two workers have given a result with these files, and the first is asked for them. */
async function asked(files: readonly FileRef[]): Promise<readonly Found[]> {
  const job = await bench.job('j-1', 'RUNNING')
  const chunk = newChunk(0, await bench.put('input'), 1)
  const attempts = [1, 2].map((epoch): RevealedAttempt => ({
    ...{ epoch, worker: `w${epoch}`, trusted: false, price: 0n, holdId: '', leasedAt: 0, ahead: 0, expiresAt: 0 },
    state: 'REVEALED',
    result: { value: 'v', attestation: '', files }
  }))
  job.chunks.push(Object.assign(chunk, { state: 'ACTIVE', attempts }))
  await inTurn(turn => askForFiles(turn, job, chunk, attempts.slice(0, 1)))
  return attempts.map(attempt => ({ job, chunk, attempt }))
}

it('the files of a result are fetched, and kept, only while it may still count', async () => {
  const junk = await bench.put('junk')
  const coming = Promise.withResolvers<AbortSignal>()
  bench.fetch = async (_peer, _ref, _into, signal) => {
    coming.resolve(signal)
    await once(signal, 'abort')
    signal.throwIfAborted()
  }
  const holders = await asked([junk, ENDLESS])
  const signal = await coming.promise
  for (const found of holders) {
    expect(signal.aborted).toBe(false)
    await inTurn(turn => endUnneeded(turn, found))
  }
  expect(signal.aborted).toBe(true)
  await vi.waitFor(async () => {
    bench.now += 3_600_000
    await tidyContent(bench.io, new AbortController().signal)
    expect(await bench.has(junk)).toBe(false)
  })
  expect(bench.posted).toEqual([])
})

it('a result that names files with false sizes does not keep them on a full disk while it waits for room', async () => {
  const junk = await bench.put('gigabytes of junk')
  bench.fetch = () => Promise.reject(new NightshiftError('NS_E_DISK', 'the disk is full'))
  vi.spyOn(bench.io.reserve, 'room').mockImplementation(async signal => {
    if (signal !== undefined) await once(signal, 'abort')
  })
  await asked([{ ...junk, size: 1 }, ENDLESS])
  await vi.waitFor(() => expect(bench.posted).toMatchObject([{ stored: false, unavailableAt: ['w1'] }]))
})
