import { withoutWorker } from '../market/auction.ts'
import { LIMITS } from '../model/limits.ts'
import { machineName, type OfferView, type Isolation } from '../model/machine.ts'
import { inOneLine, reasonFromWire } from '../protocol/codec.ts'
import type { Offer } from '../protocol/control.ts'
import { InFlight } from './in-flight.ts'
import { isNamed } from '../verification/trust.ts'
import type { CoordinatorState, KnownMachine, WorkerView } from './state.ts'
import { MACHINES, OWN_MACHINES } from './tables.ts'
import type { Turn } from './turn.ts'

export function newWorker(peer: string, connected: boolean): WorkerView {
  return {
    peer,
    connected,
    inFlight: new InFlight(),
    draining: false,
    overheadMs: 0,
    roundTripMs: 0,
    commits: [],
    warm: new Set()
  }
}

/** Leases that a worker runs at a time for this coordinator. */
export function slotsOf({ offer }: WorkerView): number {
  return Math.max(1, offer?.slotsTotal ?? 1)
}

/** @param network its host network, if that is known */
export function onWorkerUp({ state, now }: Turn, peer: string, network?: string): void {
  const worker = state.workers.get(peer) ?? newWorker(peer, true)
  state.workers.set(peer, worker)
  worker.connectedAt = now
  worker.connected = true
  worker.draining = false
  delete worker.greetedAt
  worker.warm.clear()
  worker.cameFrom = network
  setHost(state, worker)
}

/** Machines that the operator named may well be behind one address. */
function setHost(state: CoordinatorState, worker: WorkerView): void {
  if (worker.cameFrom === undefined || isNamed(state, worker.peer)) delete worker.network
  else worker.network = worker.cameFrom
}

/** Its leases live on until they expire: a worker that comes back in time has lost nothing. */
export function onWorkerDown(turn: Turn, peer: string): void {
  const { state } = turn
  const worker = state.workers.get(peer)
  if (worker === undefined) return
  noteMachineLeft(turn, peer)
  worker.connected = false
  state.delayed.take(peer)
  if (worker.offer !== undefined && worker.offer.speed > 0) delete state.usualSpeed
  delete worker.offer
  delete worker.rejection
  for (const job of state.jobs.values()) {
    job.awards.delete(peer)
    job.extraAwards.delete(peer)
    job.explanations.delete(peer)
    job.outcomes.delete(peer)
  }
}

/** Adds a machine to those of the owner, or takes it out. */
export function setOwnMachine(turn: Turn, peer: string, isOwn: boolean, name?: string): void {
  const { state, now } = turn
  if (name !== undefined) noteMachine(turn, peer, name)
  if (isOwn) state.ownMachines.add(peer)
  else state.ownMachines.delete(peer)
  const worker = state.workers.get(peer)
  if (worker !== undefined) setHost(state, worker)
  turn.write(isOwn ? OWN_MACHINES.put(peer, { since: now }) : OWN_MACHINES.delete(peer))
  endAwards(state, peer)
}

/** What was agreed with a machine does not hold any more, so all jobs ask for bids again. */
export function endAwards({ jobs }: CoordinatorState, peer: string): void {
  for (const job of jobs.values()) {
    job.awards.delete(peer)
    job.extraAwards.delete(peer)
    if (job.round !== undefined) job.round = withoutWorker(job.round, peer)
    job.nextRoundAt = 0
  }
}

/** Workers come and go as often as they like, and each round asks all that have no award. */
const ASK_AGAIN_MS = 500

/** A worker says what it lends. When one comes, every job asks for bids at once, or very soon. */
export function onOffer(turn: Turn, worker: WorkerView, offer: Offer): void {
  const { state, now } = turn
  const before = worker.offer
  if (before !== undefined && offer.offerSeq < before.seq) return
  noteMachine(turn, worker.peer, offer.name ?? '')
  delete worker.rejection
  // its owner has taken the drain back
  if (offer.suspended === undefined) worker.draining = false
  worker.offer = viewOf(offer, now)
  if (before?.speed !== offer.speed) delete state.usualSpeed
  if (before !== undefined) return
  for (const job of state.jobs.values()) job.nextRoundAt = Math.min(job.nextRoundAt, job.askedAt + ASK_AGAIN_MS)
}

/** Tasks at a time a single worker is believed to run: more would only hoard leases. */
const MOST_SLOTS = LIMITS.workerSlots
/** An offer holds this long at most, whatever it says. */
const MOST_VALID_MS = 600_000
/** In the names of all its GPUs together. Each job that waits for a model searches them in every turn. */
const GPU_CHARS = 2048

/** Drivers write them in ASCII. Other letters can take twenty times as long to compare without their case. */
function plainModels(gpus: readonly string[]): readonly string[] {
  return gpus.map(model => model.slice(0, GPU_CHARS / gpus.length).replaceAll(/[^ -~]+/g, '?'))
}

/** Reports print its texts between their own lines. */
function viewOf(offer: Offer, now: number): OfferView {
  return {
    seq: offer.offerSeq,
    slotsTotal: Math.min(offer.slotsTotal, MOST_SLOTS),
    cores: offer.cores,
    memoryMiB: offer.memoryMiB,
    diskMiB: offer.diskMiB,
    gpus: plainModels(offer.gpus),
    platforms: offer.platforms.map(inOneLine),
    isolation: inOneLine(offer.isolation) as Isolation,
    runtimes: offer.runtimes.map(inOneLine),
    egress: offer.egress,
    priceLevel: offer.priceLevel,
    operator: inOneLine(offer.operator),
    cpuModel: inOneLine(offer.cpuModel),
    arch: inOneLine(offer.arch),
    numericClass: inOneLine(offer.numericClass),
    bandwidth: offer.bandwidth,
    speed: offer.speed,
    ...(offer.freeFor === 0 ? {} : { freeUntil: now + offer.freeFor }),
    validUntil: now + Math.min(offer.validForMs, MOST_VALID_MS),
    ...(offer.suspended === undefined ? {} : { suspended: reasonFromWire(offer.suspended) })
  }
}

/** Machines remembered at most, beside the owner's: strangers come with new identities all the time. */
const MOST_MACHINES = 5000
/** After a crash of the coordinator, `seenAt` is too old by this much at most, milliseconds. */
const STEP_MS = 600_000

/** A machine says what it is called, and is there. */
function noteMachine(turn: Turn, peer: string, said: string): void {
  const { machines, ownMachines } = turn.state
  const known = machines.get(peer)
  const name = machineName(said)
  if (known?.name === name && turn.now - known.seenAt < STEP_MS) return
  remember(turn, peer, { name, seenAt: turn.now })
  for (const oldest of machines.keys()) {
    if (machines.size <= MOST_MACHINES + ownMachines.size) return
    if (ownMachines.has(oldest)) continue
    machines.delete(oldest)
    turn.write(MACHINES.delete(oldest))
  }
}

function noteMachineLeft(turn: Turn, peer: string): void {
  const known = turn.state.machines.get(peer)
  if (known !== undefined) remember(turn, peer, { ...known, seenAt: turn.now })
}

function remember(turn: Turn, peer: string, machine: KnownMachine): void {
  const { machines } = turn.state
  // the order is that of the last word of each
  machines.delete(peer)
  machines.set(peer, machine)
  turn.write(MACHINES.put(peer, machine))
}
