import { join } from 'node:path'
import { expect, it } from 'vitest'
import { finishCoordinatorTurn, handleCoordinatorEvent } from '../../../src/coordinator/coordinator.ts'
import type { CoordinatorEvent } from '../../../src/coordinator/events.ts'
import { channelOf, postedTo, promised } from '../../../src/coordinator/billing/receipts.ts'
import { loadCoordinator } from '../../../src/coordinator/restore.ts'
import type { CoordinatorState } from '../../../src/coordinator/state.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { receiptToWire, type SignedReceipt, signReceipt } from '../../../src/ledger/payment-receipt.ts'
import type { Write } from '../../../src/model/services.ts'
import { drawnNumber, auditSecretOf } from '../../../src/verification/audit-draw.ts'
import { commitment } from '../../../src/verification/commitment.ts'
import type { WorkerAttempt } from '../../../src/worker/attempts.ts'
import { folder } from '../../support/folder.ts'
import { openPlainStore } from '../../support/plain-store.ts'
import { proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { readReceipt, receiptOf } from '../receipt.ts'

/** A coordinator that has paid for one job, with its first receipt to w1 unacknowledged. */
function history(id: string, chunks: number): { net: SimulatedNetwork; receipt: SignedReceipt } {
  const net = new SimulatedNetwork(1, { unchecked: true })
  net.withholdReceipts = true
  for (const name of ['w1', 'w2']) net.addWorker(name, { taskMs: 100 })
  net.submit(simulatedJob(id), chunks)
  net.run(60_000)
  net.quiet(2000)
  return { net, receipt: channelOf(net.coordinator, 'w1').unacked[0] as SignedReceipt }
}

function resumeWith(receipt: SignedReceipt): CoordinatorEvent {
  return { kind: 'message', peer: 'w1', message: { resume: { live: [], receipt: receiptToWire(receipt) } } }
}

function oneTurn(state: CoordinatorState, now: number, ...events: readonly CoordinatorEvent[]): readonly Write[] {
  const turn = new Turn(state, now)
  for (const event of events) handleCoordinatorEvent(turn, event)
  finishCoordinatorTurn(turn)
  return turn.writes()
}

/** The coordinator state after a restart from disk. */
async function reloaded(net: SimulatedNetwork, more: readonly Write[] = []): Promise<CoordinatorState> {
  const { signer, bootId, config } = net.coordinator
  const store = await openPlainStore(join(await folder(), 'state'))
  try {
    await store.batch([...net.written(), ...more])
    return await loadCoordinator(store, { signer, bootId }, config, net.now)
  } finally {
    await store.close()
  }
}

/** The worker has two receipts with the same sequence number and total. The operator adopted the lost ledger's. */
function adopted() {
  const [lost, { net, receipt }] = [history('j-aaaaaaaaaaaaaaaa', 4).receipt, history('j-bbbbbbbbbbbbbbbb', 4)]
  net.onCoordinator(resumeWith(lost))
  expect(net.coordinator.ahead.size).toBe(1)
  net.onCoordinator({ kind: 'adopt-receipts' })
  return { net, other: receipt }
}

it('a worker cannot halt the coordinator with a second receipt after one was adopted', () => {
  const { net, other } = adopted()
  net.quiet(2000)
  net.onCoordinator(resumeWith(other))
  expect(net.coordinator.ahead.size).toBe(0)
  expect(channelOf(net.coordinator, 'w1').hash).toBe(other.hash)
})

it('after a restart, only a receipt from a longer ledger halts the coordinator', async () => {
  const { net, other } = adopted()
  const behind: number[] = []
  for (const receipt of [other, history('j-cccccccccccccccc', 20).receipt]) {
    const state = await reloaded(net)
    oneTurn(state, net.now, { kind: 'peer-up', peer: 'w1', role: 'worker' }, resumeWith(receipt))
    behind.push(state.ahead.size)
  }
  expect(behind).toEqual([0, 1])
})

it('a worker cannot halt a restarted coordinator by replaying a replaced receipt', async () => {
  const { net, other } = adopted()
  const state = await reloaded(net)
  const ledger = { ...other.receipt.ledger, seq: state.ledger.head.seq + 1 }
  const replaced = signReceipt({ ...other.receipt, ledger }, state.signer)
  oneTurn(state, net.now, { kind: 'peer-up', peer: 'w1', role: 'worker' }, resumeWith(other))
  oneTurn(state, net.now + 2000, resumeWith(replaced))
  expect([state.ahead.size, channelOf(state, 'w1').hash]).toEqual([0, replaced.hash])
})

it('sends no conflicting receipt before the one from the lost ledger is adopted', () => {
  const [lost, { net }] = [history('j-aaaaaaaaaaaaaaaa', 4).receipt, history('j-bbbbbbbbbbbbbbbb', 4)]
  net.onCoordinator(resumeWith(lost))
  const turn = new Turn(net.coordinator, net.now + 60_000)
  handleCoordinatorEvent(turn, { kind: 'message', peer: 'w1', message: { heartbeat: { live: [], sentAtMs: 0 } } })
  expect(turn.sends.filter(({ message }) => message.receipt !== undefined)).toEqual([])
})

it('a settlement requested in the turn of an adoption is owed once', async () => {
  const { receipt } = history('j-aaaaaaaaaaaaaaaa', 4)
  const net = new SimulatedNetwork(1, { unchecked: true })
  for (const name of ['w1', 'w2']) net.addWorker(name, { taskMs: 1000, slots: 1 })
  net.submit(simulatedJob('j-bbbbbbbbbbbbbbbb'), 20)
  net.run(60_000, ({ unpaid }) => unpaid.size > 2)
  const asking: CoordinatorEvent = { kind: 'message', peer: 'w1', message: { settleRequest: {} } }
  const writes = oneTurn(net.coordinator, net.now, asking, resumeWith(receipt), { kind: 'adopt-receipts' })
  const state = await reloaded(net, writes)
  expect(promised(channelOf(state, 'w1'))).toBe(postedTo(state, 'w1'))
})

it('detects an attacker that learned the audit secrets before the ledger was lost', async () => {
  const net = new SimulatedNetwork(1, { unchecked: true })
  const record = simulatedJob('j-bbbbbbbbbbbbbbbb', { replicas: undefined })
  const lies = ({ chunk, epoch }: { chunk: number; epoch: number }) => epoch === 1 && chunk % 5 !== 0
  net.addWorker('liar', { taskMs: 100, slots: 4, lies })
  for (const name of ['w1', 'w2']) net.addWorker(name, { taskMs: 1000, slots: 1 })
  proveAll(net, record)
  const handle = net.onWorker.bind(net)
  net.onWorker = (name, event) => {
    if (name !== 'liar' || event.kind !== 'task-done' || !event.result.ok) return handle(name, event)
    const { id } = net.worker(name).attempts.get(event.key) as WorkerAttempt
    const { value } = event.result
    const numberOf = (nonce: Uint8Array) =>
      drawnNumber(auditSecretOf(record.seed, id), commitment(id, name, Uint8Array.fromHex(value), nonce))
    // the lowest numbers are audited
    const nonces = Array.from({ length: 20 }, () => net.random.bytes(32)).sort((a, b) => numberOf(a) - numberOf(b))
    handle(name, { ...event, result: { ...event.result, nonce: (nonces.at(lies(id) ? -1 : 0) as Uint8Array).toHex() } })
  }
  net.quiet(2000)
  net.submit(record, 60)
  net.onCoordinator(resumeWith(history('j-aaaaaaaaaaaaaaaa', 4).receipt))
  net.onCoordinator({ kind: 'adopt-receipts' })
  net.run(600_000)
  expect([record.state, net.wrong(record.id).length]).toEqual(['COMPLETED', 0])
  expect(readReceipt(await receiptOf(net, record.id)).chunks).toHaveLength(60)
})

it('a worker accepts payment for attempt IDs reused after a ledger loss', () => {
  const runJob = (net: SimulatedNetwork): void => {
    net.submit(simulatedJob('j-aaaaaaaaaaaaaaaa', { replicas: 1 }), 4)
    net.run(60_000)
    net.quiet(2000)
  }
  const [before, after] = [new SimulatedNetwork(1), new SimulatedNetwork(2, { incarnation: 2 })]
  before.addWorker('w1', { taskMs: 100 })
  runJob(before)
  // As after a worker restart.
  before.worker('w1').ended.clear()
  after.takeWorker('w1', before.worker('w1'), { taskMs: 100 })
  after.quiet(1000)
  after.onCoordinator({ kind: 'adopt-receipts' })
  runJob(after)
  expect(channelOf(after.coordinator, 'w1')).toMatchObject({ cumulative: 2n * before.earned('w1'), unacked: [] })
})

it('audit draws do not depend only on a job seed that a receipt has disclosed', () => {
  const auditedWith = (chance: number): readonly number[] => {
    const net = new SimulatedNetwork(1, { unchecked: true })
    net.addWorker('w1', { taskMs: 100, slots: 4 })
    proveAll(net)
    // With one worker, randomness affects nothing else.
    Object.assign(net.coordinator, { chance: () => chance })
    net.quiet(100)
    net.submit({ ...simulatedJob('j-bbbbbbbbbbbbbbbb', { replicas: undefined }), areLotsKnown: true }, 60)
    const audited = new Set<number>()
    net.run(600_000, ({ chunks, record }) => {
      for (const { index, attempts } of chunks)
        if (attempts.some(({ commitment }) => commitment?.auditBy !== undefined)) audited.add(index)
      return record.state === 'COMPLETED'
    })
    return [...audited]
  }
  const audited = auditedWith(0.25)
  expect(auditedWith(0.25)).toEqual(audited)
  expect(auditedWith(0.75)).not.toEqual(audited)
})
