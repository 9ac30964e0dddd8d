import { removeAttempt } from '../attempt-lifecycle.ts'
import { holdIdOf } from '../../ledger/accounts.ts'
import { highest, restoreFromAck, takeReceipt } from '../../ledger/payment-channel.ts'
import { type EquivocationProof, receiptFromWire, signAck } from '../../ledger/payment-receipt.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { Signer, Store } from '../../model/services.ts'
import type { AttemptId } from '../../model/task.ts'
import type { Receipt } from '../../protocol/control.ts'
import { MerkleTree } from '../../util/merkle-tree.ts'
import { signAttestation } from '../../verification/commitment.ts'
import { sealBody, type SealedLine, sealHead, sealLine } from '../../verification/sealed-file.ts'
import type { PaymentLine, WorkerStatement } from '../../verification/worker-receipt.ts'
import { type FinishedAttempt, isFinished } from '../attempts.ts'
import { type CoordinatorRecord, type Earnings, recordOf } from './accounts.ts'
import { EARNINGS, evictUnexplained, loadRecords, PAID_WORK, type PaidWork, saveRecord } from './coordinator-records.ts'
import { equivocationReason, rejectCoordinator } from '../coordinator-session.ts'
import { countEarnings, evictNewCoordinators, setOwedInSum, setPaid } from './credit.ts'
import { recordConduct } from '../verification/coordinator-fairness.ts'
import type { WorkerTurn } from '../state.ts'

/**
 * Applies a receipt, even from a rejected coordinator, and drops the results it pays for. The acknowledgement is sent
 * after the write. A receipt with a wrong total is not acknowledged, and its results still count as debt.
 */
export function onReceipt(turn: WorkerTurn, peer: string, wire: Receipt): void {
  const { signer } = turn.state
  try {
    const signed = receiptFromWire(wire, signer)
    const { channel } = recordOf(turn.state, peer)
    const unpaid = unpaidResults(turn, peer, signed.receipt.covers)
    const taken = takeReceipt(channel, signed, holdId => acceptedPrice(unpaid.get(holdId)?.attempt))
    if (taken.kind === 'equivocation') return banForEquivocation(turn, peer, taken.proof)
    if (taken.kind === 'refused') {
      const restored = restoreFromAck(channel, signed, wire.countersignature.toHex(), signer)
      if (restored !== undefined) {
        saveRecord(turn, peer, { channel: restored })
        evictUnexplained(turn)
      } else if (taken.code !== 'OLD')
        return turn.warn(`receipt ${signed.receipt.seq} is rejected: ${taken.text}`, { coordinator: peer })
    }
    if (taken.kind === 'accepted') {
      const paid = signed.receipt.covers.flatMap(holdId => unpaid.get(holdId) ?? [])
      const { owedInSum } = recordOf(turn.state, peer)
      const inSum = paid.reduce((rest, { attempt }) => rest - attempt.price, taken.amount)
      saveRecord(turn, peer, { channel: taken.channel })
      if (inSum > 0n && owedInSum > 0n) setOwedInSum(turn, peer, inSum < owedInSum ? owedInSum - inSum : 0n)
      sharePay(
        turn,
        paid.map(({ attempt }) => attempt),
        taken.amount
      )
      if (paid.length > 0)
        turn.write(
          PAID_WORK.put(
            [peer, signed.receipt.seq],
            paid.map(({ attempt }) => paidWork(attempt))
          )
        )
      for (const { key, attempt } of paid) finishPaid(turn, key, attempt)
      if (paid.length < Math.max(1, signed.receipt.covers.length)) {
        evictUnexplained(turn)
        // such receipts can arrive without a handshake
        evictNewCoordinators(turn)
      }
    }
    acknowledge(turn, peer)
  } catch (error) {
    if (!(error instanceof NightshiftError)) throw error
    turn.warn(error.message, { coordinator: peer })
  }
}

/** Cached: each ID costs a hash, and thousands of results may be pending. */
const HOLD_IDS = new WeakMap<AttemptId, string>()

function knownHoldId(id: AttemptId): string {
  const holdId = HOLD_IDS.get(id) ?? holdIdOf(id)
  HOLD_IDS.set(id, holdId)
  return holdId
}

/** Unpaid results that a receipt covers, by hold ID. */
function unpaidResults({ state }: WorkerTurn, coordinator: string, covers: readonly string[]) {
  const covered = new Set(covers)
  const unpaid = new Map<string, { readonly key: string; readonly attempt: FinishedAttempt }>()
  for (const [key, attempt] of state.attempts) {
    if (attempt.coordinator !== coordinator || !isFinished(attempt)) continue
    const holdId = knownHoldId(attempt.id)
    if (covered.has(holdId)) unpaid.set(holdId, { key, attempt })
  }
  return unpaid
}

/** What a coordinator owes for a result is known once its verdict is here. */
function acceptedPrice(attempt: FinishedAttempt | undefined): bigint | undefined {
  return attempt?.state === 'ACCEPTED' ? attempt.price : undefined
}

/** Results whose verdict was lost share the remainder of the receipt's amount. */
function sharePay(turn: WorkerTurn, paid: readonly FinishedAttempt[], amount: bigint): void {
  let left = paid.reduce((rest, attempt) => rest - (acceptedPrice(attempt) ?? 0n), amount)
  for (const attempt of paid) {
    if (attempt.state === 'ACCEPTED') continue
    setPaid(turn, attempt, left)
    left -= attempt.price
  }
}

function paidWork({ id, input, spec, price, outcome }: FinishedAttempt): PaidWork {
  const { value, ran } = outcome
  return {
    jobId: id.jobId,
    chunk: id.chunk,
    epoch: id.epoch,
    inputHash: input.sha256,
    ...ran,
    specHash: spec.sha256,
    resultHash: value,
    price: price.toString()
  }
}

function finishPaid(turn: WorkerTurn, key: string, attempt: FinishedAttempt): void {
  const { coordinator, price, state, outcome } = attempt
  recordConduct(turn, coordinator, 'paid')
  if (state !== 'ACCEPTED')
    countEarnings(turn, coordinator, { amount: price, accepted: 1, ranMs: outcome.usage.wallMs })
  removeAttempt(turn, key, attempt)
}

function acknowledge(turn: WorkerTurn, peer: string): void {
  const last = highest(recordOf(turn.state, peer).channel)
  if (last === undefined) return
  const signature = Uint8Array.fromHex(signAck(last.hash, turn.state.signer))
  turn.send(peer, { receiptAck: { seq: last.receipt.seq, hash: Uint8Array.fromHex(last.hash), signature } })
}

/** Stores the proof and bans the coordinator permanently. */
function banForEquivocation(turn: WorkerTurn, coordinator: string, proof: EquivocationProof): void {
  if (recordOf(turn.state, coordinator).proof !== undefined) return
  saveRecord(turn, coordinator, { proof })
  evictUnexplained(turn)
  const view = turn.state.coordinators.get(coordinator)
  if (view !== undefined) rejectCoordinator(turn, view, equivocationReason(coordinator))
}

/**
 * Streams all stored receipts and their results as one signed file.
 * @param at creation time, milliseconds
 */
export async function* lifetimeReceipt(store: Store, signer: Signer, at: number): AsyncGenerator<string> {
  const records = [...(await loadRecords(signer.self, signer, store))].sort(([a], [b]) => (a < b ? -1 : 1))
  const earnings = new Map<string, Earnings>()
  for await (const [coordinator, earned] of EARNINGS.entries(store)) earnings.set(coordinator, earned)
  const tree = new MerkleTree()
  let works = 0
  for await (const { leaf, count } of paymentLines(records, store, signer)) {
    tree.add(leaf)
    works += count
  }
  const known = new Map(records)
  const statement: WorkerStatement = {
    worker: signer.self,
    at,
    coordinators: [...new Set([...known.keys(), ...earnings.keys()])].sort().map(coordinator => {
      const { seq = 0, cumulative = 0n } = known.get(coordinator)?.channel ?? {}
      const { amount = 0n, accepted = 0, rejected = 0 } = earnings.get(coordinator) ?? {}
      return { coordinator, seq, cumulative: cumulative.toString(), earned: amount.toString(), accepted, rejected }
    }),
    receipts: tree.size,
    works,
    root: tree.root().toHex()
  }
  yield sealHead('worker', JSON.stringify(statement), '{}', signer)
  yield* sealBody(paymentLines(records, store, signer))
}

/** One line for each receipt. `count`: results that it pays for. */
async function* paymentLines(
  records: readonly (readonly [coordinator: string, record: CoordinatorRecord])[],
  store: Store,
  signer: Signer
): AsyncGenerator<SealedLine & { readonly count: number }> {
  for (const [coordinator, { channel }] of records) {
    for (const { body, signature, hash, receipt } of channel.kept) {
      const works = ((await PAID_WORK.get(store, [coordinator, receipt.seq])) ?? []).map(({ price, ...work }) => {
        const attestation = signAttestation({ ...work, worker: signer.self, coordinator, exitCode: 0 }, signer)
        return { ...work, price, attestation }
      })
      const line: PaymentLine = { coordinator, body, signature, countersignature: signAck(hash, signer), works }
      yield { ...sealLine(line), count: works.length }
    }
  }
}
