import { describe, expect, it } from 'vitest'
import type { Attempt, RevealedAttempt } from '../../src/coordinator/attempt.ts'
import { newJob } from '../../src/coordinator/jobs.ts'
import { freshState } from '../../src/coordinator/restore.ts'
import { type Chunk, type Job, newChunk } from '../../src/coordinator/job-state.ts'
import type { CoordinatorState } from '../../src/coordinator/state.ts'
import { decideAuditedResult, decideChunk, type Plan } from '../../src/coordinator/verification/pipeline/decide.ts'
import { EMPTY_LEDGER, Ledger } from '../../src/ledger/ledger.ts'
import { newWorkerReputation } from '../../src/verification/worker-reputation.ts'
import { simulatedJob } from '../simulation/jobs.ts'
import { namedSigner } from '../support/signer.ts'

const NOW = 1_000_000

describe('decideChunk', () => {
  it('waits for a second result, and accepts two that agree', () => {
    expect(decide([revealed('a', 'x')])).toEqual({ kind: 'ask-for-reveals' })
    expect(decide([revealed('a', 'x'), revealed('b', 'x')])).toMatchObject({ kind: 'accept', value: 'x', wrong: [] })
  })

  it('disputes differing results and waits for a reference run if one is possible', () => {
    const differing = [revealed('a', 'x'), revealed('b', 'y')]
    expect(decide(differing)).toEqual({ kind: 'dispute' })
    expect(decide(differing, { disputed: true, platforms: ['wasm'] })).toEqual({ kind: 'wait', for: 'run' })
    expect(decide(differing, { disputed: true })).toEqual({ kind: 'run-again' })
  })

  it('waits for a running verifier only on a tie, regardless of credibility', () => {
    const byVeteran: typeof decideChunk = (state, job, chunk, now) => {
      const apps = { [job.appClass]: { passes: 200, at: now } }
      state.reputations.set('a', { ...newWorkerReputation('a'), apps })
      return decideChunk(state, { ...job, record: simulatedJob(job.record.id, { replicas: undefined }) }, chunk, now)
    }
    const tied = [revealed('a', 'x'), revealed('b', 'y')]
    const { commitment: _, result: __, ...lease } = revealed('c', '')
    const last: Attempt = { ...lease, state: 'RUNNING', isCheck: true }
    expect(decide([...tied, last], { disputed: true, quorum: 3 }, byVeteran).kind).toBe('ask-for-reveals')
    for (const attempts of [tied, [...tied, revealed('d', 'x'), last]])
      expect(decide(attempts, { disputed: true }, byVeteran)).toMatchObject({ kind: 'accept', value: 'x' })
  })

  it('requires the full replica count to agree in a dispute', () => {
    const ofFive: typeof decideChunk = (state, job, chunk, now) =>
      decideChunk(state, { ...job, record: simulatedJob(job.record.id, { replicas: 5 }) }, chunk, now)
    const disputed = { disputed: true, quorum: 5 }
    const quick = [revealed('a', 'x'), revealed('b', 'x'), revealed('c', 'y')]
    const bound = ['d', 'e'].map((worker): Attempt => {
      const { result: _, ...lease } = revealed(worker, '')
      return { ...lease, state: 'COMMITTED', commitment: { hash: '', at: NOW }, reveal: { askedAt: NOW, lost: 0 } }
    })
    expect(decide([...quick, ...bound], disputed, ofFive).kind).toBe('ask-for-reveals')
    const agreeing = (...workers: string[]) => [...quick, ...workers.map(worker => revealed(worker, 'x'))]
    expect(decide(agreeing('d', 'e'), disputed, ofFive).kind).toBe('run-again')
    expect(decide(agreeing('d', 'e', 'f'), disputed, ofFive)).toMatchObject({ kind: 'accept', value: 'x' })
  })

  it('accepts the reference result and blames the dissenting worker', () => {
    const reference = { ...revealed('coordinator', 'x'), trusted: true, holdId: '' }
    const plan = decide([revealed('a', 'x'), revealed('b', 'y'), ...repeated(reference)], {
      disputed: true,
      platforms: ['wasm']
    })
    expect(plan).toMatchObject({ kind: 'accept', value: 'x', risk: 0, comparisons: 1, disagreements: 0 })
    expect(plan.kind === 'accept' && plan.wrong.map(({ attempt, fault }) => [attempt.worker, fault])).toEqual([
      ['b', 'worker']
    ])
  })

  it('prefers the reference result to an earlier one from a trusted worker', () => {
    const friend = { ...revealed('a', 'y'), trusted: true }
    const reference = { ...revealed('coordinator', 'x'), trusted: true }
    const plan = decide([friend, ...repeated(reference)], { disputed: true, platforms: ['wasm'] })
    expect(plan).toMatchObject({ kind: 'accept', value: 'x', wrong: [{ attempt: { worker: 'a' } }] })
  })

  it('blames the app when no worker matches the reference result', () => {
    const reference = { ...revealed('coordinator', 'z'), trusted: true, holdId: '' }
    const plan = decide([revealed('a', 'x'), revealed('b', 'y'), ...repeated(reference)], {
      disputed: true,
      platforms: ['wasm']
    })
    expect(plan).toMatchObject({ kind: 'accept', disagreements: 1, wrong: [{ fault: 'app' }, { fault: 'app' }] })
  })

  it('blames no late result before the reference run was repeated', () => {
    const reference = { ...revealed('coordinator', 'x'), trusted: true, state: 'VERIFIED' as const }
    const stored = { state: 'VERIFIED' as const, value: 'x', risk: 0, storedAt: NOW - 1, platforms: ['wasm'] }
    expect(decide([revealed('a', 'y'), reference], stored)).toEqual({ kind: 'reopen' })
    expect(decide([revealed('a', 'y'), ...repeated(reference)], stored)).toMatchObject({ wrong: [{ fault: 'worker' }] })
  })

  it('compares a late result with the accepted one, and reopens only if a reference run is possible', () => {
    const verified = (worker: string) => ({ ...revealed(worker, 'x'), state: 'VERIFIED' as const })
    const late = [verified('a'), revealed('b', 'y')]
    const stored = { state: 'VERIFIED' as const, value: 'x', risk: 0, storedAt: NOW - 1 }
    expect(decide(late, stored)).toMatchObject({ kind: 'accept-late', wrong: [{ fault: 'unclear' }] })
    const others = ['c', 'd', 'e'].map(verified)
    expect(decide([...others, ...late], stored)).toMatchObject({ wrong: [{ fault: 'worker' }] })
    expect(decide(late, { ...stored, platforms: ['wasm'] })).toEqual({ kind: 'reopen' })
  })
})

describe('a result whose batch has passed its audits', () => {
  const ofLast: typeof decideChunk = (state, job, chunk, now) =>
    decideAuditedResult(state, job, chunk, chunk.attempts.at(-1) as RevealedAttempt, now)
  const own = revealed('b', 'y')

  it('is accepted alone or with a matching result', () => {
    expect(decide([own], {}, ofLast)).toMatchObject({ kind: 'accept', value: 'y' })
    expect(decide([revealed('a', 'y'), own], {}, ofLast)).toMatchObject({ kind: 'accept', value: 'y' })
  })

  it('does not redecide a chunk whose files are being fetched', () => {
    const accepted = { ...revealed('a', 'x'), state: 'VERIFIED' as const }
    expect(decide([accepted, own], { state: 'VERIFIED', value: 'x' }, ofLast).kind).toBe('wait')
  })

  it('does not outvote another while the dispute awaits a withheld result', () => {
    expect(decide([{ ...revealed('a', 'x'), trusted: true }, own], {}, ofLast).kind).toBe('wait')
  })

  it('is not accepted as equivalent to a discarded result', () => {
    expect(decide([{ ...own, result: { ...own.result, sameAs: 'x' } }], {}, ofLast).kind).toBe('wait')
  })
})

/** Decides a chunk of a two-replica job and asserts that the decision has no side effects. */
function decide(
  attempts: Attempt[],
  { platforms = [], ...fields }: Partial<Chunk> & { platforms?: string[] } = {},
  by = decideChunk
): Plan {
  const state = coordinator(platforms)
  const job = newJob({ ...simulatedJob('j-aaaaaaaaaaaaaaaa', { replicas: 2 }), state: 'RUNNING' })
  const chunk: Chunk = {
    ...newChunk(0, { sha256: 'a'.repeat(64), size: 1 }, 2),
    state: 'ACTIVE',
    attempts: attempts.map((attempt, index) => ({ ...attempt, epoch: index + 1 })),
    ...fields
  }
  job.chunks.push(chunk)
  ;(job.active as Set<number>).add(0)
  const before = snapshot(job, chunk)
  const plan = by(state, job, chunk, NOW)
  expect(snapshot(job, chunk)).toBe(before)
  return plan
}

function snapshot(job: Job, chunk: Chunk): string {
  return JSON.stringify(
    [chunk, job.record, [...job.active], [...job.needsAttempt], [...job.late]],
    (_, value: unknown) => (typeof value === 'bigint' ? `${value}` : value)
  )
}

function coordinator(platforms: readonly string[]): CoordinatorState {
  return freshState(
    { signer: namedSigner('coordinator'), bootId: '0'.repeat(32) },
    1,
    { trusted: new Set(), user: 'local', defaultBudget: 1n, leaseTtlMs: 10_000, platforms },
    new Ledger(EMPTY_LEDGER)
  )
}

/** A reference run, and a second one that confirmed it. */
function repeated(reference: RevealedAttempt): Attempt[] {
  return [reference, { ...reference, state: 'RECALLED', reason: { code: 'SUPERSEDED', text: '' } }]
}

function revealed(worker: string, value: string): RevealedAttempt {
  return {
    epoch: 0,
    worker,
    trusted: false,
    price: 1n,
    holdId: 'h',
    leasedAt: NOW - 100,
    ahead: 0,
    state: 'REVEALED',
    expiresAt: NOW + 100,
    commitment: { hash: '', at: NOW - 10 },
    result: { value, files: [], attestation: '' }
  }
}
