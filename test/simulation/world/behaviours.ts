import type { Prng } from '../../../src/cluster/chaos/prng.ts'
import { attestationOf } from '../../../src/coordinator/scheduling/task.ts'
import { receiptFromWire, receiptToWire, signReceipt } from '../../../src/ledger/payment-receipt.ts'
import type { Evidence, Message, Receipt, Verdict } from '../../../src/protocol/control.ts'
import { signAttestation } from '../../../src/verification/commitment.ts'
import { evidenceOf, evidenceToWire } from '../../../src/verification/evidence.ts'
import type { LeasedTask } from '../../../src/worker/attempts.ts'
import type { SimulatedCoordinator } from './coordinator.ts'
import { simulatedSigner } from './signer.ts'
import { type AppShape, forgedResult, type ResultContent } from './truth.ts'
import type { SimulatedWorker } from './worker.ts'

type Failure = { readonly failureClass: 'app' | 'node' }

/** How a worker deviates from honest behaviour. It runs the production core with altered results and messages. */
export interface WorkerBehaviour {
  readonly name: string
  /** Whether its results may be wrong or copied. */
  readonly lies: boolean
  readonly result?: (
    worker: SimulatedWorker,
    attempt: LeasedTask,
    app: AppShape,
    honest: ResultContent | undefined
  ) => ResultContent | Failure | undefined | 'never'
  readonly outgoing?: (worker: SimulatedWorker, peer: string, message: Message) => readonly Message[]
  /** Never serves its result files. */
  readonly withholds?: boolean
  readonly garble?: (bytes: Uint8Array, dice: Prng) => Uint8Array
  readonly onRejected?: (worker: SimulatedWorker, coordinator: string) => void
}

export const HONEST: WorkerBehaviour = { name: 'honest', lies: false }

const LIAR: WorkerBehaviour = {
  name: 'liar',
  lies: true,
  result: (worker, { id }, app) => forgedResult(`${worker.name} ${id.epoch}`, id.jobId, id.chunk, app)
}

/** Honest until it has a reputation, then wrong half the time. Requests settlement before it can be detected. */
const ON_OFF: WorkerBehaviour = {
  name: 'on-off',
  lies: true,
  result: (worker, { id, coordinator }, app, honest) => {
    const accepted = worker.state?.earnings.get(coordinator)?.accepted ?? 0
    return accepted >= 5 && worker.world.dice.chance(0.5) ? forgedResult(worker.name, id.jobId, id.chunk, app) : honest
  },
  outgoing: (_, __, message) => (message.commit === undefined ? [message] : [message, { settleRequest: {} }])
}

/** All colluders return the same wrong result. */
const COALITION: WorkerBehaviour = {
  name: 'coalition',
  lies: true,
  result: (_, { id }, app) => forgedResult('coalition', id.jobId, id.chunk, app)
}

/**
 * Colluders share their leases. The first to run a chunk decides: it cheats if an accomplice also has the chunk, or
 * sometimes once it has a reputation. Later ones follow, including as verifiers.
 */
const INFORMED: WorkerBehaviour = {
  name: 'informed-coalition',
  lies: true,
  result: (worker, { id, coordinator }, app, honest) => {
    const { plots, workers, dice } = worker.world
    const key = `${id.jobId}/${id.chunk}`
    const isShared = (): boolean =>
      workers.some(
        other =>
          other !== worker &&
          other.shape.behaviour.name === 'informed-coalition' &&
          [...(other.state?.attempts.values() ?? [])].some(
            attempt => attempt.id.jobId === id.jobId && attempt.id.chunk === id.chunk
          )
      )
    const lies =
      plots.get(key) ??
      (isShared() || ((worker.state?.earnings.get(coordinator)?.accepted ?? 0) >= 5 && dice.chance(0.3)))
    plots.set(key, lies)
    return lies ? forgedResult('informed coalition', id.jobId, id.chunk, app) : honest
  }
}

/** Correct on a chunk's first attempt, wrong on later ones, where it may be the verifier. */
const LYING_AUDITOR: WorkerBehaviour = {
  name: 'lying-auditor',
  lies: true,
  result: (worker, { id }, app, honest) => (id.epoch > 1 ? forgedResult(worker.name, id.jobId, id.chunk, app) : honest)
}

/** Never computes: replays other workers' commitments and reveals. */
const COPIER: WorkerBehaviour = {
  name: 'copier',
  lies: true,
  result: (worker, { id }, app) => forgedResult(`guess of ${worker.name}`, id.jobId, id.chunk, app),
  outgoing: (worker, _, message) => {
    const { seen } = worker.world
    if (message.commit?.attempt !== undefined) {
      const { jobId, chunk } = message.commit.attempt
      const commitment = seen.commitment(jobId, chunk)
      return [commitment === undefined ? message : { commit: { ...message.commit, commitment } }]
    }
    if (message.reveal?.attempt !== undefined) {
      const { jobId, chunk } = message.reveal.attempt
      const reveal = seen.reveal(jobId, chunk)
      return [reveal === undefined ? message : { reveal: { ...reveal, attempt: message.reveal.attempt } }]
    }
    return [message]
  }
}

const NO_REVEAL: WorkerBehaviour = {
  name: 'no-reveal',
  lies: false,
  outgoing: (_, __, message) => (message.reveal === undefined ? [message] : [])
}

const SELECTIVE: WorkerBehaviour = {
  name: 'selective-failure',
  lies: false,
  result: (worker, _, __, honest) =>
    worker.world.dice.chance(0.5) ? { failureClass: worker.world.dice.chance(0.5) ? 'app' : 'node' } : honest
}

const WITHHOLDER: WorkerBehaviour = { name: 'withholder', lies: false, withholds: true }

const HOARDER: WorkerBehaviour = { name: 'hoarder', lies: false, result: () => 'never' }

/** Randomly replays its earlier messages. */
const REPLAYER: WorkerBehaviour = {
  name: 'replayer',
  lies: false,
  outgoing: (worker, peer, message) => {
    const { dice, memory } = worker.world
    const past = memory(worker.name)
    past.push({ peer, message })
    if (past.length > 500) past.shift()
    const again = dice.chance(0.3) ? past.filter(said => said.peer === peer) : []
    return again.length === 0 ? [message] : [message, dice.pick(again).message]
  }
}

/** Sends two conflicting commitments per attempt. */
const EQUIVOCATOR: WorkerBehaviour = {
  name: 'equivocator',
  lies: true,
  outgoing: (worker, _, message) => {
    const { dice } = worker.world
    if (message.commit !== undefined) {
      const other = { commit: { ...message.commit, commitment: Uint8Array.from(Buffer.from(dice.hex(32), 'hex')) } }
      return dice.chance(0.5) ? [message, other] : [other, message]
    }
    return [message]
  }
}

/** Corrupts random outgoing bytes. Whatever still decodes reaches the core. */
const GARBLER: WorkerBehaviour = {
  name: 'garbler',
  lies: true,
  garble: (bytes, dice) => {
    if (bytes.length === 0 || !dice.chance(0.1)) return bytes
    const copy = Uint8Array.from(bytes)
    for (let i = dice.whole(1, 3); i > 0; i--) copy[dice.whole(0, copy.length - 1)] = dice.whole(0, 255)
    return copy
  }
}

/** Cheats, and returns under a new identity when detected. */
const WHITEWASHER: WorkerBehaviour = {
  ...LIAR,
  name: 'whitewasher',
  onRejected: worker => {
    worker.world.reenter(worker)
  }
}

export const ATTACKERS: readonly WorkerBehaviour[] = [
  LIAR,
  ON_OFF,
  COALITION,
  INFORMED,
  LYING_AUDITOR,
  COPIER,
  NO_REVEAL,
  SELECTIVE,
  WITHHOLDER,
  HOARDER,
  REPLAYER,
  EQUIVOCATOR,
  GARBLER,
  WHITEWASHER
]

/** Adds to or replaces the messages of a coordinator's core. */
export interface CoordinatorBehaviour {
  readonly name: string
  readonly honest: boolean
  readonly outgoing?: (coordinator: SimulatedCoordinator, peer: string, message: Message) => readonly Message[]
}

export const HONEST_COORDINATOR: CoordinatorBehaviour = { name: 'honest', honest: true }

/** A receipt with the same sequence number and a lower total. */
function conflictingReceipt(wire: Receipt, name: string): Receipt {
  const signer = simulatedSigner(name)
  const { receipt } = receiptFromWire(wire, signer)
  return receiptToWire(signReceipt({ ...receipt, cumulative: receipt.cumulative / 2n }, signer))
}

/**
 * Duplicates leases, uses stale incarnations, forges verdicts, recalls finished work, signs conflicting receipts and
 * withholds payment.
 */
export const BYZANTINE_COORDINATOR: CoordinatorBehaviour = {
  name: 'byzantine',
  honest: false,
  outgoing: ({ world: { dice }, name }, _, message) => {
    const { lease, verdict, revealRequest, receipt } = message
    if (receipt !== undefined) {
      if (dice.chance(0.2)) return []
      if (dice.chance(0.1)) return [message, { receipt: conflictingReceipt(receipt, name) }]
    }
    if (lease !== undefined) {
      if (dice.chance(0.2)) return [message, message]
      if (dice.chance(0.1)) return [{ lease: { ...lease, incarnation: Math.max(0, lease.incarnation - 1) } }]
      if (dice.chance(0.1))
        return [message, { verdict: { attempt: lease.attempt, accepted: dice.chance(0.5), amount: 10n ** 12n } }]
      if (dice.chance(0.1))
        return [
          message,
          { recall: { attempt: lease.attempt, reason: { code: 'SUPERSEDED', text: 'changed its mind' } } }
        ]
    }
    if (verdict !== undefined && dice.chance(0.5))
      return dice.chance(0.5) ? [] : [{ verdict: { ...verdict, amount: verdict.amount * 1000n } }]
    if (revealRequest !== undefined && dice.chance(0.3))
      return [{ revealRequest: { ...revealRequest, merkleRoot: Uint8Array.from(Buffer.from(dice.hex(32), 'hex')) } }]
    return [message]
  }
}

/** Rigs audits: discloses secrets other than those it committed to, or a sample other than the one drawn. */
const RIGGER: CoordinatorBehaviour = {
  name: 'rigger',
  honest: false,
  outgoing: ({ world: { dice } }, _, message) => {
    const { draw } = message
    if (draw === undefined) return [message]
    const places = draw.lots.map((_lot, place) => place)
    const others = places.filter(place => !draw.drawn.includes(place)).slice(0, draw.drawn.length)
    if (dice.chance(0.5) && others.length === Math.max(1, draw.drawn.length))
      return [{ draw: { ...draw, drawn: others } }]
    return [{ draw: { ...draw, lots: draw.lots.map(() => Uint8Array.from(Buffer.from(dice.hex(32), 'hex'))) } }]
  }
}

/** Rejects correct results without evidence and withholds payment. */
const THIEF: CoordinatorBehaviour = {
  name: 'thief',
  honest: false,
  outgoing: (_, __, message) => {
    if (message.receipt !== undefined) return []
    return message.verdict?.accepted === true ? [{ verdict: refused(message.verdict) }] : [message]
  }
}

/** Rejects correct results with forged evidence and withholds payment. */
const SLANDERER: CoordinatorBehaviour = {
  name: 'slanderer',
  honest: false,
  outgoing: (coordinator, _, message) => {
    if (message.receipt !== undefined) return []
    if (message.verdict?.accepted !== true) return [message]
    const evidence = forgeEvidence(coordinator, message.verdict)
    if (evidence === undefined) return [{ verdict: refused(message.verdict) }]
    return [{ verdict: { ...refused(message.verdict), evidence } }]
  }
}

function refused(verdict: Verdict): Verdict {
  return {
    ...verdict,
    accepted: false,
    amount: 0n,
    reason: { code: 'WRONG_RESULT', text: 'it differs from the accepted one' }
  }
}

/** Evidence with the coordinator as witness of a fabricated result. */
function forgeEvidence({ state, name, world }: SimulatedCoordinator, { attempt: id }: Verdict): Evidence | undefined {
  const job = state?.jobs.get(id?.jobId ?? '')
  const chunk = job?.chunks[id?.chunk ?? 0]
  const attempt = chunk?.attempts.find(one => one.epoch === id?.epoch)
  if (job === undefined || chunk === undefined || attempt?.result === undefined) return undefined
  const accused = attestationOf(name, { job, chunk, attempt }, { value: attempt.result.value, exitCode: 0 })
  const witness = { ...accused, worker: name, epoch: accused.epoch + 1, resultHash: world.dice.hex(32) }
  return evidenceToWire(
    evidenceOf(accused, attempt.result.attestation, witness, signAttestation(witness, simulatedSigner(name)))
  )
}

export const BYZANTINE_COORDINATORS: readonly CoordinatorBehaviour[] = [BYZANTINE_COORDINATOR, RIGGER, THIEF, SLANDERER]
