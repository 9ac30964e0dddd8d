import { describe, expect, it, vi } from 'vitest'
import { handleCoordinatorEvent } from '../../../src/coordinator/coordinator.ts'
import { exclude } from '../../../src/coordinator/scheduling/attempts.ts'
import { mayCheck } from '../../../src/coordinator/verification/collusion/verifiers.ts'
import { type Chunk, type Job, newChunk } from '../../../src/coordinator/job-state.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { MINT, peerAccount } from '../../../src/ledger/accounts.ts'
import type { Transfer } from '../../../src/ledger/journal-entry.ts'
import { MAX_COVERS } from '../../../src/ledger/payment-receipt.ts'
import {
  hostName,
  newWorkerReputation,
  withHostPenalty,
  withStrike
} from '../../../src/verification/worker-reputation.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const GIB = 1024 ** 3

describe('a lease that exceeds worker capacity', () => {
  it('is declined and never runs', () => {
    const network = new SimulatedNetwork(61, { platforms: [] })
    network.addWorker('w1', { taskMs: 100 })
    network.submit(simulatedJob(ID, { replicas: 1 }), 1, 20 * GIB)
    network.run(10_000)
    const job = network.coordinator.jobs.get(ID)
    expect(network.executions.size).toBe(0)
    expect(job?.record.state).toBe('STALLED')
    expect(job?.chunks[0]?.excluded).toEqual(['w1'])
  })
})

describe('a turn', () => {
  it('grants at most 256 leases regardless of free capacity', () => {
    const network = new SimulatedNetwork(62, { platforms: [], unchecked: true })
    for (let i = 0; i < 8; i++) {
      network.addWorker(`w${i}`, { taskMs: 1, slots: 8 })
      network.onCoordinator({ kind: 'own-machine', peer: `w${i}`, isOwn: true })
    }
    network.quiet(500)
    const turns = vi.spyOn(network, 'onCoordinator')
    const leased: number[] = []
    const record = simulatedJob(ID, { replicas: 1 })
    turns.mockImplementation(event => {
      const before = record.executions
      SimulatedNetwork.prototype.onCoordinator.call(network, event)
      leased.push(record.executions - before)
    })
    network.submit(record, 800)
    network.run(60_000)
    expect(record.state).toBe('COMPLETED')
    expect(Math.max(...leased)).toBe(256)
  })
})

describe('Sybil identities', () => {
  it('cannot exhaust memory with reputations or evict a ban', () => {
    const network = new SimulatedNetwork(63)
    const { reputations } = network.coordinator
    const turn = new Turn(network.coordinator, network.now)
    turn.saveReputation(withStrike(withStrike(newWorkerReputation('banned'), turn.now), turn.now))
    for (let i = 0; i < 30_000; i++) turn.saveReputation(newWorkerReputation(`x${i}`))
    expect(reputations.size).toBeLessThanOrEqual(21_000)
    expect([reputations.has('banned'), reputations.has('x0'), reputations.has('x29999')]).toEqual([true, false, true])
  })

  it('cannot exhaust memory with strikes or evict their host penalty', () => {
    const { coordinator, now } = new SimulatedNetwork(66)
    const turn = new Turn(coordinator, now)
    turn.saveReputation(withHostPenalty(newWorkerReputation(hostName('liar')), 'sim', now, 'app sim'))
    for (let i = 0; i < 60_000; i++) turn.saveReputation(withStrike(newWorkerReputation(`x${i}`), now))
    expect(coordinator.reputations.size).toBeLessThanOrEqual(41_000)
    expect(['x59999', hostName('liar')].map(name => coordinator.reputations.has(name))).toEqual([true, true])
  })

  it('leave no account behind for voided leases', () => {
    const { ledger } = new SimulatedNetwork(64).coordinator
    const before = [...ledger.accounts()].length
    const book = (key: string, ...transfers: Transfer[]) => ledger.apply({ key, at: 1, incarnation: 1, transfers })
    book('lease', { kind: 'hold', holdId: 'h', debit: MINT, credit: peerAccount('x'), amount: 5n, ref: {} })
    const { writes } = book('void', { kind: 'void', holdId: 'h', ref: {} })
    expect([...ledger.accounts()].length).toBe(before)
    expect(writes).toContainEqual({ key: 'ledger/account/peer:x', value: undefined })
  })

  it('cannot grow the exclusion list of a chunk without bound', () => {
    const chunk = newChunk(0, { sha256: '', size: 0 }, 1)
    for (let i = 0; i < 1000; i++) exclude(chunk, `x${i}`)
    expect(chunk.excluded).toHaveLength(256)
    expect(chunk.excluded.at(-1)).toBe('x999')
  })

  it('cannot exhaust memory with the file lists of unpaid results', () => {
    const network = new SimulatedNetwork(66)
    network.submit(simulatedJob(ID, { replicas: 1 }), 25)
    const { coordinator: state, now } = network
    const { chunks, active } = state.jobs.get(ID) ?? expect.fail()
    const files = Array.from({ length: 100_000 }, (_, i) => ({ path: String(i), size: 1, sha256: 'a'.repeat(64) }))
    for (const chunk of chunks) {
      const holdId = `h${chunk.index}`
      const hold = { kind: 'hold', holdId, debit: MINT, credit: peerAccount('x'), amount: 1n, ref: {} } as const
      state.ledger.apply({ key: holdId, at: now, incarnation: 1, transfers: [hold] })
      const about = {
        epoch: 1,
        worker: 'x',
        trusted: false,
        price: 1n,
        holdId,
        leasedAt: now,
        ahead: 0,
        expiresAt: now
      }
      const result = { value: 'aa', files, attestation: '' }
      Object.assign(chunk, { state: 'VERIFIED', value: 'aa', attempts: [{ ...about, state: 'VERIFIED', result }] })
      ;(active as Set<number>).add(chunk.index)
      const stored = { jobId: ID, chunk: chunk.index, value: 'aa', stored: true, unavailableAt: [] }
      handleCoordinatorEvent(new Turn(state, now), { kind: 'results-stored', ...stored })
    }
    const lists = chunks.flatMap(({ attempts }) => attempts.flatMap(({ result }) => result?.files ?? []))
    expect(lists.length).toBeGreaterThan(0)
    expect(lists.length).toBeLessThan(1_100_000)
  })

  it('get at most one incarnation claim verified per second', () => {
    const network = new SimulatedNetwork(65)
    network.addWorker('x', { taskMs: 1 })
    network.quiet(5000)
    const verify = vi.spyOn(network.coordinator.signer, 'verify')
    network.now += 10_000
    const seen = (incarnation: number) => ({
      incarnation,
      bootId: new Uint8Array(16).fill(incarnation),
      signature: new Uint8Array(64)
    })
    for (let i = 1; i < 50; i++)
      network.onCoordinator({
        kind: 'message',
        peer: 'x',
        message: { refusal: { reason: { code: 'NOT_AGREED', text: '' }, seen: seen(i) } }
      })
    // One invalid signature, tried in the current format and that of the first release.
    expect(verify.mock.calls.length).toBe(2)
  })
})

it('stops leasing to a worker that acknowledges no receipts once another full receipt is pending', () => {
  const network = new SimulatedNetwork(1, { unchecked: true })
  network.withholdReceipts = true
  network.addWorker('x', { taskMs: 10, slots: 1, asksForPay: true })
  network.quiet(500)
  const record = simulatedJob(ID, { replicas: 1 })
  network.submit(record, 100)
  network.run(10_000, () => (network.coordinator.channels.get('x')?.owed.length ?? 0) > 0)
  const owed = network.coordinator.channels.get('x')?.owed as unknown[]
  owed.push(...Array.from({ length: MAX_COVERS }, () => ({ holdId: '0'.repeat(32), amount: 0n })))
  network.run(3000)
  expect(record.verified).toBeLessThan(60)
  expect(record.reason?.text).toContain('has not acknowledged its receipts')
})

it('verifier selection for an often reassigned chunk is not quadratic in workers', () => {
  const network = new SimulatedNetwork(1, { unchecked: true })
  const hosts = 20
  for (let i = 0; i < hosts; i++) network.addWorker(`w${i}`, { taskMs: 1e6, slots: 1, network: `w${i}` })
  network.quiet(500)
  network.submit(simulatedJob(ID, { replicas: undefined }), 1)
  network.run(500)
  const { jobs, workers } = network.coordinator
  const job = jobs.get(ID) as Job
  const lender = 'lender'
  network.onCoordinator({ kind: 'peer-up', peer: lender, role: 'worker' })
  job.live.explanations.set(lender, [{ code: 'CREDIT_LIMIT', text: '' }])
  job.live.extraAwards.set(lender, { worker: lender, price: 1n, estimatedMs: 1, slots: 1, validUntil: Infinity })
  const chunk = { ...(job.chunks[0] as Chunk), epoch: 10 }
  const turn = new Turn(network.coordinator, network.now)
  const lookups = vi.spyOn(workers, 'get')
  for (const worker of workers.values()) expect(mayCheck(turn, job, chunk, worker)).toBe(true)
  expect(lookups.mock.calls.length).toBeLessThan(hosts * hosts)
})

it('an ended job drops refusal reasons, which can take kilobytes per worker', () => {
  const network = new SimulatedNetwork(1, { platforms: [] })
  network.onCoordinator({ kind: 'peer-up', peer: 'stranger', role: 'worker' })
  const reason = { code: 'BUSY', text: 'a'.repeat(2000) }
  network.onCoordinator({ kind: 'message', peer: 'stranger', message: { refusal: { reason } } })
  network.submit(simulatedJob(ID, { replicas: 1 }), 1)
  network.run(1000)
  const { explanations } = (network.coordinator.jobs.get(ID) as Job).live
  expect(explanations.get('stranger')).toEqual([reason])
  network.onCoordinator({ kind: 'abort', jobId: ID })
  expect(network.coordinator.jobs.get(ID)?.live.explanations.size).toBe(0)
})
