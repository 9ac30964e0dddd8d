import { beforeEach, describe, expect, it, vi } from 'vitest'
import * as accounts from '../../../src/ledger/accounts.ts'
import { signIncarnation } from '../../../src/ledger/incarnation.ts'
import {
  channelId,
  incarnationToWire,
  NO_RECEIPT_HASH,
  receiptToWire,
  signAck,
  type SignedReceipt,
  signReceipt
} from '../../../src/ledger/payment-receipt.ts'
import { recordOf } from '../../../src/worker/billing/accounts.ts'
import { UNITS_PER_BYC } from '../../../src/model/bytechip.ts'
import type { Message } from '../../../src/protocol/control.ts'
import { merkleRoot } from '../../../src/util/merkle-tree.ts'
import { isFinished, type WorkerAttempt } from '../../../src/worker/attempts.ts'
import { expectDraw } from '../../../src/worker/verification/coordinator-fairness.ts'
import { WorkerEffectRunner } from '../../../src/worker/effect-runner.ts'
import { WorkerTurn } from '../../../src/worker/state.ts'
import { Tally } from '../../../src/worker/billing/tally.ts'
import { handleWorkerEvent } from '../../../src/worker/worker.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { namedSigner } from '../../support/signer.ts'
import { announceOf, Bench, JOB } from '../bench.ts'

function receiptOf(payer: string, seq: number, prevHash: string, covers: readonly string[]): SignedReceipt {
  const ledger = { seq: 1, hash: NO_RECEIPT_HASH }
  const channel = channelId(payer, 'w')
  const receipt = { payer, payee: 'w', channel, seq, cumulative: BigInt(seq), prevHash, covers, ledger }
  return signReceipt(receipt, namedSigner(payer))
}

describe('a coordinator that leaves thousands of results undecided', () => {
  it('causes no full scan per message', () => {
    const bench = new Bench()
    bench.meet()
    for (let chunk = 0; chunk < 10; chunk++) {
      bench.lease(chunk, 1n)
      bench.finish(chunk)
    }
    const looks = vi.spyOn(bench.state.attempts, 'values')
    const messages = Array.from({ length: 100 }, (_, i) => announceOf(`j-${String(i).padStart(16, 'b')}`))
    const bids = bench.turn(
      ...messages.map(announce => ({ kind: 'message', peer: bench.peer, message: { announce } }) as const)
    )
    expect([bids.filter(({ bid }) => bid !== undefined).length, looks.mock.calls.length]).toEqual([100, 0])
  })

  it('gets a bounded number of resent commitments', () => {
    const bench = new Bench()
    bench.meet()
    bench.lease(0, 1n)
    bench.finish(0)
    const [result] = bench.state.attempts.values()
    if (result === undefined) expect.fail()
    for (let i = 1; i < 5000; i++) bench.state.attempts.set(`c/${JOB}/${i}/1`, { ...result })
    const commits = (sent: readonly Message[]): number => sent.filter(({ commit }) => commit !== undefined).length
    bench.turn({ kind: 'peer-down', peer: 'c' })
    expect(commits(bench.meet())).toBe(1000)
    bench.now += 6000
    expect(commits(bench.turn({ kind: 'tick' }))).toBe(1000)
  })

  it('causes no full scan per file request or deletion', () => {
    const bench = new Bench()
    bench.meet()
    bench.lease(0, 1n)
    bench.finish(0, 1, 1, 0, [{ path: 'out', size: 1, sha256: 'e'.repeat(64) }])
    bench.see(0)
    const { attempts } = bench.state
    const looks = vi.spyOn(attempts, 'values')
    const has = (peer: string): boolean => attempts.isRevealedTo(peer, 'e'.repeat(64))
    expect([
      has('c'),
      has('another'),
      attempts.isReferenced('e'.repeat(64)),
      attempts.isReferenced('f'.repeat(64))
    ]).toEqual([true, false, true, false])
    expect(looks).not.toHaveBeenCalled()
    bench.say({ recall: { attempt: { jobId: JOB, chunk: 0, epoch: 1 } } })
    expect([has('c'), attempts.isReferenced('e'.repeat(64))]).toEqual([false, false])
  })

  it('causes no rehashing per receipt', () => {
    const bench = new Bench()
    bench.meet()
    bench.lease(0, 1n)
    bench.finish(0)
    const ids = vi.spyOn(accounts, 'holdIdOf')
    const receipt = receiptToWire(receiptOf(bench.peer, 2, NO_RECEIPT_HASH, []))
    for (let i = 0; i < 3; i++) bench.say({ receipt })
    expect(ids).toHaveBeenCalledTimes(1)
  })

  it('is tallied correctly when leases come and go within a turn', () => {
    const bench = new Bench()
    bench.meet()
    const turn = new WorkerTurn(bench.state, bench.now)
    expect(turn.tally.live(bench.peer)).toBe(0)
    const ref = { sha256: new Uint8Array(32), size: 1, inline: new Uint8Array() }
    const hear = (message: Message): void => handleWorkerEvent(turn, { kind: 'message', peer: bench.peer, message })
    for (const chunk of [0, 1, 2])
      hear({
        lease: {
          attempt: { jobId: JOB, chunk, epoch: 1 },
          incarnation: 1,
          spec: ref,
          input: ref,
          price: 1n,
          mostMs: 1,
          chunkSeed: new Uint8Array(32),
          lotHash: new Uint8Array(32)
        }
      })
    hear({ recall: { attempt: { jobId: JOB, chunk: 1, epoch: 1 } } })
    expect(turn.tally.live(bench.peer)).toBe(2)
    expect(turn.tally.parts).toEqual(new Tally(bench.state).parts)
  })
})

describe('a coordinator attempting memory exhaustion', () => {
  /** Receipts for work that was never done. */
  function payForNothing(bench: Bench, peer: string): void {
    bench.peer = peer
    bench.meet()
    let prevHash = NO_RECEIPT_HASH
    for (let seq = 1; seq <= 2; seq++) {
      const covers = Array.from({ length: 8 }, (_, i) => (seq * 8 + i).toString(16).padStart(32, '0'))
      const signed = receiptOf(peer, seq, prevHash, covers)
      bench.say({ receipt: receiptToWire(signed) })
      prevHash = signed.hash
    }
    expect(recordOf(bench.state, peer).channel.kept).toHaveLength(2)
    bench.turn({ kind: 'peer-down', peer })
  }

  it('is evicted with its fabricated receipts', () => {
    const bench = new Bench()
    for (let i = 0; i < 24; i++) payForNothing(bench, `stranger-${i}`)
    expect(bench.state.records.size).toBeLessThan(20)
    expect(recordOf(bench.state, 'stranger-23').channel.seq).toBe(2)
  })

  const madeUp = Array.from({ length: 200 }, (_, i) => i.toString(16).padStart(32, '0'))

  it.each([
    ['pay for a moment of real work too', [accounts.holdIdOf({ jobId: JOB, chunk: 0, epoch: 1 }), ...madeUp]],
    ['come beside a result that it leaves undecided', madeUp]
  ])('is evicted even if its fabricated receipts %s', (_, covers) => {
    const bench = new Bench()
    for (let i = 0; i < 24; i++) {
      bench.peer = `stranger-${i}`
      bench.meet(0, '', '8.8.8.8')
      bench.lease(0, 1n)
      bench.finish(0)
      bench.say({ receipt: receiptToWire(receiptOf(bench.peer, 1, NO_RECEIPT_HASH, covers)) })
      bench.turn({ kind: 'peer-down', peer: bench.peer })
    }
    expect(bench.state.records.size).toBeLessThan(20)
  })

  it('is evicted again after replaying a countersigned fabricated receipt', () => {
    const bench = new Bench()
    for (let i = 0; i < 24; i++) {
      bench.peer = `stranger-${i}`
      bench.turn({ kind: 'peer-up', peer: bench.peer, role: 'coordinator' })
      const signed = receiptOf(bench.peer, 2, NO_RECEIPT_HASH, madeUp)
      bench.say({ receipt: receiptToWire(signed, signAck(signed.hash, namedSigner('w'))) })
      bench.turn({ kind: 'peer-down', peer: bench.peer })
    }
    expect(bench.state.records.size).toBeLessThan(20)
  })

  it('is evicted when a large receipt contradicts a small genuine one', () => {
    const bench = new Bench()
    for (let i = 0; i < 24; i++) {
      bench.peer = `stranger-${i}`
      bench.meet(0, '', '8.8.8.8')
      bench.lease(0, 1n)
      bench.finish(0)
      for (const covers of [[accounts.holdIdOf({ jobId: JOB, chunk: 0, epoch: 1 })], madeUp])
        bench.say({ receipt: receiptToWire(receiptOf(bench.peer, 1, NO_RECEIPT_HASH, covers)) })
      expect(recordOf(bench.state, bench.peer).proof).toBeDefined()
      bench.turn({ kind: 'peer-down', peer: bench.peer })
    }
    expect(bench.state.records.size).toBeLessThan(20)
  })

  it('cannot amplify traffic by repeating reveal requests', () => {
    const bench = new Bench()
    bench.meet()
    bench.lease(0, 1n)
    bench.finish(0)
    const commitment = bench.sent.find(({ commit }) => commit !== undefined)?.commit?.commitment as Uint8Array
    const ask = (times: number): readonly Message[] =>
      bench.say({
        revealRequest: {
          merkleRoot: Uint8Array.from(merkleRoot(Array.from({ length: times }, () => commitment))),
          attempts: Array.from({ length: times }, () => ({ jobId: JOB, chunk: 0, epoch: 1 })),
          drawFollows: true
        }
      })
    expect(ask(4096)).toEqual([])
    expect(bench.state.dueDraws.size).toBe(0)
    expect(ask(1).filter(({ reveal }) => reveal !== undefined)).toHaveLength(1)
    const shown = Array.from({ length: 1000 }, () => ask(1)).flat()
    expect(shown.filter(({ reveal }) => reveal !== undefined)).toHaveLength(99)
  })

  it('gets repeated large reveals only at the normal retry rate', () => {
    const bench = new Bench()
    bench.meet()
    bench.lease(0, 1n)
    const files = Array.from({ length: 900 }, (_, i) => ({ path: `${i}`, size: 0, sha256: 'e'.repeat(64) }))
    bench.finish(0, 1, 1, 0, files)
    const { commitment } = bench.sent.find(({ commit }) => commit !== undefined)?.commit ?? {}
    const revealRequest = {
      merkleRoot: Uint8Array.from(merkleRoot([commitment ?? new Uint8Array()])),
      attempts: [{ jobId: JOB, chunk: 0, epoch: 1 }],
      drawFollows: false
    }
    const request = { kind: 'message', peer: bench.peer, message: { revealRequest } } as const
    const shown = (): number => bench.turn(request, request, request).filter(it => it.reveal !== undefined).length
    expect(shown()).toBe(1)
    bench.now += 1000
    expect(shown()).toBe(0)
    const ASK_AGAIN_MS = 10_000
    bench.now += ASK_AGAIN_MS
    expect(shown()).toBe(1)
  })

  it('cannot accumulate unbounded pending audit draws', () => {
    const { state, now } = new Bench()
    const turn = new WorkerTurn(state, now)
    const results = Array.from({ length: 1000 }, () => ({ lotHash: '' }) as WorkerAttempt)
    for (let batch = 0; batch < 100; batch++)
      expectDraw(turn, 'c', { merkleRoot: Uint8Array.of(batch), attempts: [], drawFollows: true }, results, [])
    const awaited = [...state.dueDraws.values()].reduce((sum, { members }) => sum + members.length, 0)
    expect(awaited).toBe(65_000)
  })
})

it('a coordinator cannot fetch a result by hash before the reveal', () => {
  const bench = new Bench()
  bench.meet()
  bench.lease(0, 1n)
  bench.finish(0, 1, 1, 0, [{ path: 'out', size: 1, sha256: 'e'.repeat(64) }])
  expect(bench.state.attempts.isRevealedTo('c', 'e'.repeat(64))).toBe(false)
  expect(bench.see(0)).toHaveLength(1)
  expect(bench.state.attempts.isRevealedTo('c', 'e'.repeat(64))).toBe(true)
})

it("bounds the disk used by an untrusted host's undecided results", () => {
  const bench = new Bench()
  const leaseAll = (from: number): number => {
    let taken = 0
    for (let chunk = from; chunk < from + 20; chunk++) {
      if (bench.lease(chunk, 1n)?.decline !== undefined) continue
      bench.finish(chunk, 1, 1, 1024 ** 3)
      taken++
    }
    return taken
  }
  bench.meet(0, '', '192.0.2.1')
  expect(leaseAll(0)).toBe(10)
  bench.turn({ kind: 'peer-down', peer: bench.peer })
  bench.peer = 'another-key'
  bench.meet(0, '', '192.0.2.1')
  expect(leaseAll(0)).toBe(0)
  bench.peer = 'elsewhere'
  bench.meet(0, '', '192.0.2.2')
  expect(leaseAll(0)).toBe(10)
})

it("bounds the number of an untrusted host's undecided results", () => {
  const bench = new Bench()
  bench.meet(0, '', '192.0.2.1')
  bench.lease(0, 1n)
  bench.finish(0)
  const [result] = bench.state.attempts.values()
  if (result === undefined) expect.fail()
  for (let i = 1; i < 10_000; i++) bench.state.attempts.set(`c/${JOB}/${i}/1`, result)
  expect(bench.lease(10_000, 1n)?.decline?.reason?.text).toMatch(/10000 results are awaiting/)
  bench.turn({ kind: 'peer-down', peer: bench.peer })
  bench.peer = 'elsewhere'
  bench.meet(0, '', '192.0.2.2')
  expect(bench.lease(0, 1n)?.decline).toBeUndefined()
})

it("bounds the memory used by an untrusted host's file lists", () => {
  const bench = new Bench()
  const files = [{ path: 'd'.repeat(1000), size: 0, sha256: '' }]
  bench.meet(0, '', '192.0.2.1')
  bench.lease(0, 1n)
  bench.lease(1, 1n)
  bench.finish(0, 1, 1, 0, files)
  const [first] = bench.state.attempts
  if (first === undefined || !isFinished(first[1])) expect.fail()
  const [key, result] = first
  expect(result.listBytes).toBeGreaterThan(1000)
  // Equivalent to half a million short paths.
  bench.state.attempts.set(key, { ...result, listBytes: 64 * 1024 ** 2 })
  bench.finish(1, 1, 1, 0, files)
  expect(bench.sent[0]?.decline?.reason?.text).toMatch(/no memory is left for its result file list/)
  expect(bench.lease(2, 1n)?.decline?.reason?.text).toMatch(/exceed the memory quota/)
  bench.peer = 'elsewhere'
  bench.meet(0, '', '192.0.2.2')
  bench.lease(0, 1n)
  bench.finish(0, 1, 1, 0, files)
  expect(bench.sent[0]?.commit).toBeDefined()
})

describe('an untrusted coordinator cannot starve others', () => {
  let bench: Bench
  beforeEach(() => {
    bench = new Bench()
    bench.meet(0, '', '192.0.2.1')
  })

  function othersRun(inputBytes = 1): number {
    bench.peer = 'honest'
    bench.meet(0, '', '192.0.2.2')
    for (let chunk = 0; chunk < 100; chunk++) bench.lease(chunk, 1n, inputBytes)
    return [...bench.state.attempts.values()].filter(
      ({ coordinator, state }) => coordinator === 'honest' && state === 'RUNNING'
    ).length
  }

  it('with inputs that need the whole disk', () => {
    for (let chunk = 0; chunk < 20; chunk++) bench.lease(chunk, 1n, 1000 * 1024 ** 2)
    expect(othersRun(1024 ** 2)).toBeGreaterThanOrEqual(bench.state.config.slots)
  })

  it('with inputs for the whole disk from two hosts', () => {
    for (const host of ['192.0.2.1', '192.0.2.3']) {
      bench.peer = host
      bench.meet(0, '', host)
      for (let chunk = 0; chunk < 20; chunk++) bench.lease(chunk, 1n, 1000 * 1024 ** 2)
    }
    expect(othersRun(1024 ** 2)).toBeGreaterThanOrEqual(bench.state.config.slots)
  })

  it('with a price that it never pays', () => {
    bench.lease(0, 100n * UNITS_PER_BYC)
    bench.finish(0)
    expect(othersRun()).toBeGreaterThanOrEqual(bench.state.config.slots)
  })
})

it("rate-limits a coordinator's restarts and eventually accepts the latest", () => {
  const bench = new Bench()
  bench.meet()
  const start = (incarnation: number): void => {
    const claim = incarnationToWire(signIncarnation(incarnation, '0'.repeat(32), namedSigner('c')))
    bench.say({ resumeReply: { drop: [], claim, receiptSeq: 0, receiptHash: new Uint8Array() } })
  }
  const heard = (): number | undefined => recordOf(bench.state, 'c').agreedStart?.incarnation
  for (let i = 2; i <= 100; i++) start(i)
  expect(heard()).toBe(2)
  expect(bench.turn({ kind: 'tick' }).some(({ resume }) => resume !== undefined)).toBe(false)
  bench.now += 5000
  expect(bench.turn({ kind: 'tick' }).some(({ resume }) => resume !== undefined)).toBe(true)
  start(100)
  expect(heard()).toBe(100)
})

it('scopes an image failure to the coordinator that caused it', () => {
  const bench = new Bench()
  const image = 'python:3.12'
  const announce = announceOf(JOB, 2)
  if (announce.requirements !== undefined) announce.requirements.image = image
  const bids = (): boolean => bench.say({ announce }).some(({ bid }) => bid !== undefined)
  for (const peer of ['honest', 'c']) {
    bench.peer = peer
    bench.meet(0, '', 'relay')
    expect(bids()).toBe(true)
  }
  bench.lease(0, 1n)
  bench.turn({
    kind: 'task-done',
    key: `c/${JOB}/0/1`,
    content: [],
    result: {
      ok: false,
      failureClass: 'transport',
      code: 'IMAGE_UNAVAILABLE',
      message: 'it never came',
      exitCode: 0,
      stderrTail: '',
      usage: { wallMs: 0, cpuMs: 0, peakMemoryBytes: 0 },
      image
    }
  })
  expect(bids()).toBe(false)
  bench.peer = 'honest'
  expect(bids()).toBe(true)
})

it('rate-limits log lines caused by a coordinator', async () => {
  const { state, now } = new Bench()
  const turn = new WorkerTurn(state, now)
  handleWorkerEvent(turn, { kind: 'peer-up', peer: 'c', role: 'coordinator' })
  turn.sends.length = 0
  const receipt = { body: Uint8Array.of(1), signature: new Uint8Array(64), countersignature: new Uint8Array() }
  for (let i = 0; i < 5000; i++) handleWorkerEvent(turn, { kind: 'message', peer: 'c', message: { receipt } })
  expect(turn.effects).toHaveLength(5000)
  let lines = 0
  const log = createLogger('info', {}, () => {
    lines++
  })
  await new WorkerEffectRunner({ log, hook: {} } as ConstructorParameters<typeof WorkerEffectRunner>[0]).runEffects(
    turn
  )
  expect(lines).toBeGreaterThan(0)
  expect(lines).toBeLessThan(1500)
})
