import { describe, expect, it } from 'vitest'
import { BASE_CREDIT } from '../../src/ledger/payment-channel.ts'
import { TokenBucket } from '../../src/util/limits/rate.ts'
import type { AttemptId } from '../../src/model/task.ts'
import type { Message } from '../../src/protocol/control.ts'
import { BoundedMap } from '../../src/util/bounded-map.ts'
import { merkleRoot } from '../../src/util/merkle-tree.ts'
import { localKey } from '../../src/worker/attempts.ts'
import { initialWorkerState, type WorkerEvent, WorkerTurn } from '../../src/worker/state.ts'
import { finishWorkerTurn, handleWorkerEvent, isQuiet } from '../../src/worker/worker.ts'
import { RAN } from '../simulation/jobs.ts'
import { namedSigner } from '../support/signer.ts'
import { announceOf } from './bench.ts'

const C = 'coordinator'
const HASH = new Uint8Array(32).fill(7)

/** A one-slot worker with an admitted coordinator. */
class Worker {
  readonly state = initialWorkerState(
    namedSigner('w1'),
    {
      slots: 1,
      priceLevel: 1,
      isolation: 'namespaces',
      operator: '',
      memoryMiB: 8192,
      cores: 4,
      creditLimit: BASE_CREDIT,
      hardware: {
        cores: 4,
        cpuModel: 'sim',
        arch: 'x64',
        platform: 'linux',
        memoryMiB: 8192,
        memoryAvailableMiB: 8192,
        diskFreeMiB: 10_000,
        gpus: []
      }
    },
    { platforms: ['wasm'], runtimes: [], egress: false }
  )
  now = 1_000_000

  constructor() {
    this.state.coordinators.set(C, {
      peer: C,
      bids: new BoundedMap(1),
      admitted: true,
      nextHeartbeatMs: Infinity,
      nextOfferMs: Infinity,
      nextSettleRequestMs: Infinity,
      starts: new TokenBucket(1, 1, 0)
    })
    this.turn({ kind: 'tick' })
    this.turn({ kind: 'message', peer: C, message: { announce: announceOf('j-aaaaaaaaaaaaaaaa') } })
  }

  turn(...events: readonly WorkerEvent[]): readonly Message[] {
    const turn = new WorkerTurn(this.state, this.now)
    for (const event of events) handleWorkerEvent(turn, event)
    finishWorkerTurn(turn)
    return turn.sends.map(({ message }) => message)
  }

  lease(chunk: number): readonly Message[] {
    return this.turn({
      kind: 'message',
      peer: C,
      message: {
        lease: {
          attempt: idOf(chunk),
          incarnation: 1,
          spec: { sha256: HASH, size: 1, inline: new Uint8Array() },
          input: { sha256: HASH, size: 1, inline: new Uint8Array() },
          price: 1n,
          mostMs: 1,
          chunkSeed: HASH,
          lotHash: HASH
        }
      }
    })
  }

  /** Finishes a task. Returns the kinds of the sent messages, and the commitment. */
  done(chunk: number): { readonly said: readonly string[]; readonly commitment: Uint8Array } {
    const sends = this.turn({
      kind: 'task-done',
      key: localKey(C, idOf(chunk)),
      content: [],
      result: {
        ok: true,
        value: '11'.repeat(32),
        nonce: '22'.repeat(32),
        files: [],
        ran: RAN,
        usage: { wallMs: 100, cpuMs: 1, peakMemoryBytes: 1 }
      }
    })
    return {
      said: kinds(sends),
      commitment: sends.find(({ commit }) => commit !== undefined)?.commit?.commitment ?? new Uint8Array()
    }
  }

  asked(chunk: number, commitment: Uint8Array): readonly Message[] {
    return this.turn({
      kind: 'message',
      peer: C,
      message: {
        revealRequest: {
          merkleRoot: Uint8Array.from(merkleRoot([Buffer.from(commitment)])),
          attempts: [idOf(chunk)],
          drawFollows: false
        }
      }
    })
  }
}

function idOf(chunk: number): AttemptId {
  return { jobId: 'j-aaaaaaaaaaaaaaaa', chunk, epoch: 1 }
}

function kinds(messages: readonly Message[]): string[] {
  return messages.map(message => Object.keys(message)[0] ?? '')
}

describe('deferred messages', () => {
  it('are piggybacked on the next commit while leases are queued', () => {
    const worker = new Worker()
    expect(kinds(worker.lease(0))).toEqual(['leaseAck'])
    expect(worker.lease(1)).toEqual([])
    const { said, commitment } = worker.done(0)
    expect(said).toEqual(['leaseAck', 'commit'])
    expect(worker.lease(2)).toEqual([])
    expect(worker.asked(0, commitment)).toEqual([])
    expect(worker.done(1).said).toEqual(['leaseAck', 'reveal', 'commit'])
  })

  it('are flushed on a tick if no commit follows', () => {
    const worker = new Worker()
    worker.lease(0)
    worker.lease(1)
    worker.now += 100
    expect(worker.turn({ kind: 'tick' })).toEqual([])
    worker.now += 250
    expect(kinds(worker.turn({ kind: 'tick' }))).toEqual(['leaseAck'])
    worker.now += 250
    expect(worker.turn({ kind: 'tick' })).toEqual([])
  })

  it('are sent immediately when no lease is queued', () => {
    const worker = new Worker()
    worker.lease(0)
    worker.lease(1)
    const first = worker.done(0).commitment
    expect(kinds(worker.asked(0, first))).toEqual(['reveal'])
    const last = worker.done(1).commitment
    expect(kinds(worker.asked(1, last))).toEqual(['reveal'])
  })

  it('are dropped on reconnect', () => {
    const worker = new Worker()
    worker.lease(0)
    worker.lease(1)
    expect(
      worker
        .turn({ kind: 'peer-down', peer: C }, { kind: 'peer-up', peer: C, role: 'coordinator' })
        .filter(message => message.leaseAck !== undefined)
    ).toEqual([])
  })
})

describe('a worker', () => {
  it('is quiet unless working, awaiting a verdict, connecting or draining', () => {
    const worker = new Worker()
    expect(isQuiet(worker.state)).toBe(true)
    worker.lease(0)
    expect(isQuiet(worker.state)).toBe(false)
    const { commitment } = worker.done(0)
    worker.asked(0, commitment)
    expect(isQuiet(worker.state)).toBe(false)
    worker.turn({ kind: 'message', peer: C, message: { verdict: { attempt: idOf(0), accepted: true, amount: 1n } } })
    expect(isQuiet(worker.state)).toBe(true)
    worker.turn({ kind: 'peer-up', peer: 'another', role: 'coordinator' })
    expect(isQuiet(worker.state)).toBe(false)
    worker.turn({ kind: 'peer-down', peer: 'another' })
    worker.turn({ kind: 'drain' })
    expect(isQuiet(worker.state)).toBe(false)
  })
})
