import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { finishCoordinatorTurn, handleCoordinatorEvent } from '../../src/coordinator/coordinator.ts'
import type { CoordinatorEvent } from '../../src/coordinator/events.ts'
import { Turn } from '../../src/coordinator/turn.ts'
import { newPayerChannel, owe } from '../../src/ledger/payment-channel.ts'
import { Bench } from './support.ts'

describe('a coordinator after an outage', () => {
  let bench: Bench
  beforeEach(async () => {
    bench = await Bench.open()
  })
  afterEach(async () => {
    await bench.close()
  })

  it('does not expire leases for heartbeats missed during the outage', async () => {
    const { state } = bench.io
    const [loadedAt, ttl] = [1_000_000, state.config.leaseTtlMs]
    const job = await bench.job('j-open', 'RUNNING', await bench.put('input'))
    const chunk = job.chunks[0] ?? expect.fail()
    Object.assign(chunk, { state: 'ACTIVE', epoch: 1 })
    chunk.attempts = [
      {
        epoch: 1,
        worker: 'w1',
        trusted: false,
        price: 1n,
        holdId: '',
        leasedAt: loadedAt,
        ahead: 0,
        state: 'RUNNING',
        expiresAt: loadedAt + ttl
      }
    ]
    ;(job.active as Set<number>).add(0)
    // Longer than the task timeout.
    const outageMs = 3_600_000
    const startedAt = loadedAt + outageMs
    handleCoordinatorEvent(new Turn(state, startedAt), { kind: 'start' })
    const tick = (at: number): void => {
      handleCoordinatorEvent(new Turn(state, at), { kind: 'tick' })
    }
    tick(startedAt + ttl - 1)
    expect(chunk.attempts).toMatchObject([{ worker: 'w1', state: 'RUNNING' }])
    const wokeAt = startedAt + outageMs
    tick(wokeAt)
    expect(chunk.attempts).toMatchObject([{ worker: 'w1', state: 'RUNNING' }])
    // The grace period is a tenth of the task's elapsed time.
    for (let ms = 0; ms <= outageMs / 4; ms += 1000) tick(wokeAt + ms)
    expect(chunk.attempts).toMatchObject([{ worker: 'w1', state: 'EXPIRED' }])
  })

  it('waits for late results until their workers reconnect', async () => {
    const { state } = bench.io
    const [storedAt, startedAt] = [1_000_000, 1_600_000]
    const job = await bench.job('j-open', 'RUNNING', await bench.put('input'))
    const chunk = job.chunks[0] ?? expect.fail()
    Object.assign(chunk, { state: 'VERIFIED', epoch: 2, value: 'aa', storedAt })
    const attempt = {
      trusted: false,
      price: 1n,
      holdId: '',
      leasedAt: storedAt - 5000,
      ahead: 0,
      expiresAt: storedAt + 10_000
    }
    chunk.attempts = [
      { ...attempt, epoch: 1, worker: 'w1', state: 'VERIFIED', result: { value: 'aa', attestation: '' } },
      {
        ...attempt,
        epoch: 2,
        worker: 'w2',
        state: 'COMMITTED',
        commitment: { hash: 'bb', at: storedAt },
        reveal: { lost: 0 }
      }
    ]
    ;(job.late as Set<number>).add(0)
    handleCoordinatorEvent(new Turn(state, startedAt), { kind: 'start' })
    handleCoordinatorEvent(new Turn(state, startedAt + 30_000), { kind: 'tick' })
    handleCoordinatorEvent(new Turn(state, startedAt + 30_000), { kind: 'peer-up', peer: 'w2', role: 'worker' })
    const turn = new Turn(state, startedAt + 30_000)
    handleCoordinatorEvent(turn, {
      kind: 'message',
      peer: 'w2',
      message: { resume: { live: [{ jobId: 'j-open', chunk: 0, epoch: 2 }] } }
    })
    expect([...turn.reveals.values()]).toMatchObject([{ worker: 'w2', items: [{ chunk: 0, epoch: 2 }] }])
    for (let ms = 31_000; ms <= 36_000; ms += 1000)
      handleCoordinatorEvent(new Turn(state, startedAt + ms), { kind: 'tick' })
    expect(chunk.attempts).toMatchObject([{ state: 'VERIFIED' }, { state: 'RECALLED' }])
    expect(job.late.size).toBe(0)
  })

  it('sends no receipt before the worker resumes, since a restored ledger may be stale', () => {
    const { state } = bench.io
    const owed = [{ holdId: 'a'.repeat(32), amount: 1n }]
    state.channels.set('w1', owe(newPayerChannel(state.self, 'w1'), owed))
    const receipts = (event: CoordinatorEvent): readonly unknown[] => {
      const turn = new Turn(state, 1_000_000)
      handleCoordinatorEvent(turn, event)
      finishCoordinatorTurn(turn)
      return turn.sends.flatMap(({ message }) => message.receipt ?? [])
    }
    expect(receipts({ kind: 'peer-up', peer: 'w1', role: 'worker' })).toEqual([])
    expect(receipts({ kind: 'tick' })).toEqual([])
    expect(receipts({ kind: 'message', peer: 'w1', message: { resume: { live: [] } } })).toHaveLength(1)
  })
})
