import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import type { RevealedAttempt } from '../../../src/coordinator/attempt.ts'
import { handleCoordinatorEvent } from '../../../src/coordinator/coordinator.ts'
import { EffectRunner } from '../../../src/coordinator/io/effect-runner.ts'
import { collectContentGarbage } from '../../../src/coordinator/io/content/job-content.ts'
import { recallSuperseded } from '../../../src/coordinator/scheduling/attempts.ts'
import { type AttemptContext, newChunk } from '../../../src/coordinator/job-state.ts'
import { reviewStalled } from '../../../src/coordinator/stalled.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { onResultsStored } from '../../../src/coordinator/verification/pipeline/apply.ts'
import { askForFiles } from '../../../src/coordinator/verification/pipeline/awaited-files.ts'
import { NightshiftError } from '../../../src/model/errors.ts'
import type { FileRef } from '../../../src/model/files.ts'
import { Bench } from '../support.ts'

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

/** Two workers reveal a result with these files; the fetch goes to the first. */
async function asked(
  files: readonly FileRef[],
  more: Partial<RevealedAttempt> = {}
): Promise<readonly AttemptContext[]> {
  const job = bench.io.state.jobs.get('j-1') ?? (await bench.job('j-1', 'RUNNING'))
  const chunk = newChunk(job.chunks.length, await bench.put('input'), 1)
  const attempts = [1, 2].map((epoch): RevealedAttempt => ({
    ...{ epoch, worker: `w${epoch}`, trusted: false, price: 0n, holdId: '', leasedAt: 0, ahead: 0, expiresAt: 0 },
    state: 'REVEALED',
    result: { value: 'v', attestation: '', files },
    ...more
  }))
  job.chunks.push(Object.assign(chunk, { state: 'ACTIVE', attempts }))
  await inTurn(turn => askForFiles(turn, job, chunk, attempts.slice(0, 1)))
  return attempts.map(attempt => ({ job, chunk, attempt }))
}

it('aborts the fetch and deletes the files of a result that is no longer needed', async () => {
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
    await inTurn(turn => recallSuperseded(turn, found))
  }
  expect(signal.aborted).toBe(true)
  await vi.waitFor(async () => {
    bench.now += 3_600_000
    await collectContentGarbage(bench.io, new AbortController().signal)
    expect(await bench.has(junk)).toBe(false)
  })
  expect(bench.posted).toEqual([])
})

it('rejects a result with false file sizes without waiting for disk space', async () => {
  const junk = await bench.put('gigabytes of junk')
  bench.fetch = () => Promise.reject(new NightshiftError('NS_E_DISK', 'the disk is full'))
  vi.spyOn(bench.io.reserve, 'waitForSpace').mockImplementation(async signal => {
    if (signal !== undefined) await once(signal, 'abort')
  })
  await asked([{ ...junk, size: 1 }, ENDLESS])
  await vi.waitFor(() => expect(bench.posted).toMatchObject([{ stored: false, unavailableAt: ['w1'] }]))
})

describe('per-host disk quota for unchecked results', () => {
  const SIZE = 100_000
  const made = new Map<string, Buffer>()
  /** Resumes each fetch that is waiting for disk space. */
  let waiting: (() => void)[]

  function fileOf(fill: string): FileRef {
    const bytes = Buffer.alloc(SIZE, fill)
    const sha256 = createHash('sha256').update(bytes).digest('hex')
    made.set(sha256, bytes)
    return { path: fill, sha256, size: SIZE }
  }

  // The disk holds 4.5 files.
  beforeEach(() => {
    waiting = []
    bench.fetch = async (_peer, { sha256 }) => {
      await bench.io.blobs.put(made.get(sha256) ?? Buffer.alloc(0))
    }
    vi.spyOn(bench.io.reserve, 'spareBytes').mockImplementation(async () => {
      const here = await Promise.all([...made.keys()].map(async sha256 => await bench.io.blobs.has(sha256)))
      return (4.5 - here.filter(Boolean).length) * SIZE
    })
    vi.spyOn(bench.io.reserve, 'waitForSpace').mockImplementation(
      async signal =>
        await new Promise(resolve => {
          waiting.push(resolve)
          signal?.addEventListener('abort', () => resolve())
        })
    )
  })

  /** Resolves once the files are stored or waiting for disk space. */
  async function sent(fills: string, more: Partial<RevealedAttempt>): Promise<readonly AttemptContext[]> {
    const ended = (): number => bench.posted.filter(({ kind }) => kind === 'results-stored').length + waiting.length
    const before = ended()
    const holders = await asked(Array.from(fills, fileOf), more)
    await vi.waitFor(() => expect(ended()).toBe(before + 1))
    return holders
  }

  it('is half the disk, and counts rejected files until they are deleted', async () => {
    for (const fill of 'ab')
      for (const found of await sent(fill, { network: 'liar' })) await inTurn(turn => recallSuperseded(turn, found))
    await sent('c', { network: 'liar' })
    await sent('d', { network: 'honest' })
    expect(await Promise.all(['c', 'd'].map(async fill => await bench.has(fileOf(fill))))).toEqual([false, true])
    bench.now += 3_600_000
    await collectContentGarbage(bench.io, new AbortController().signal)
    waiting.pop()?.()
    await vi.waitFor(async () => expect(await bench.has(fileOf('c'))).toBe(true))
  })

  it('stalls the job with a reason while exhausted', async () => {
    const { state } = bench.io
    bench.onPost = event => handleCoordinatorEvent(new Turn(state, bench.now), event)
    const [{ job, chunk }] = (await sent('abc', { network: 'honest' })) as [AttemptContext]
    Object.assign(state.config, { platforms: [job.needs.platform, 'host'] })
    ;(job.active as Set<number>).add(chunk.index)
    job.live.resultChecksDue.set(chunk.index, 0)
    const stateLater = (): unknown => {
      for (const ms of [0, 2000]) reviewStalled(new Turn(state, bench.now + ms), job)
      return [job.record.state, job.record.reason?.code]
    }
    expect(stateLater()).toEqual(['STALLED', 'COORDINATOR_FULL'])

    bench.fetch = async (_peer, _ref, _into, signal) => {
      await once(signal, 'abort')
    }
    vi.spyOn(bench.io.reserve, 'spareBytes').mockResolvedValue(100 * SIZE)
    waiting.pop()?.()
    await vi.waitFor(() => expect(stateLater()).toEqual(['RUNNING', undefined]))
  })

  /** Accepts `value` for the chunk and marks its files as stored. */
  async function accept(holders: readonly AttemptContext[], value: string): Promise<void> {
    const [{ job, chunk }] = holders as [AttemptContext]
    Object.assign(job.record.spec.app.manifest, { determinism: 'fuzzy', comparator: 'like.wasm' })
    for (const { attempt } of holders) Object.assign(attempt, { state: 'VERIFIED' })
    Object.assign(chunk, { state: 'VERIFIED', value })
    const event = { kind: 'results-stored', jobId: 'j-1', chunk: chunk.index, value, stored: true } as const
    await inTurn(turn => onResultsStored(turn, job, { ...event, unavailableAt: [] }))
  }

  it.each([
    ['they are accepted', 'v'],
    ['a comparator has found them equal to the accepted ones', 'other']
  ])('stops counting files once %s', async (_, value) => {
    await accept(await sent('ab', { network: 'honest' }), value)
    await sent('c', { network: 'honest' })
    expect(waiting).toEqual([])
  })

  it('excludes files accepted from another worker during the transfer', async () => {
    const { fetch } = bench
    const accepted = Promise.withResolvers<void>()
    bench.fetch = async (...args) => await accepted.promise.then(async () => await fetch(...args))
    await accept(await asked(Array.from('ab', fileOf), { network: 'honest' }), 'v')
    accepted.resolve()
    await vi.waitFor(() => expect(bench.posted).toHaveLength(1))
    await sent('c', { network: 'honest' })
    expect(waiting).toEqual([])
  })

  it('does not apply to trusted workers', async () => {
    await sent('abcd', { trusted: true })
    expect(waiting).toEqual([])
  })
})
