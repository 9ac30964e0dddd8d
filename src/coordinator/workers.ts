import { removeBidder } from '../market/auction.ts'
import { LIMITS } from '../model/limits.ts'
import { machineName, type OfferView, type Isolation } from '../model/machine.ts'
import { inOneLine, reasonFromWire } from '../protocol/codec.ts'
import type { Offer } from '../protocol/control.ts'
import { InFlight } from './in-flight.ts'
import { isOwnOrAllowlisted } from './verification/trust.ts'
import type { CoordinatorState, KnownMachine, WorkerView } from './state.ts'
import { MACHINES, OWN_MACHINES, VOUCHED } from './tables.ts'
import type { Turn } from './turn.ts'
import { invalidatePoolFacts } from './scheduling/pool-scans.ts'
import { tellRestrictions } from './verification/restrictions.ts'
import { publicNameOf } from '../model/invitation.ts'
import { renameDonor } from './billing/donations.ts'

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

export function slotsOf({ offer }: WorkerView): number {
  return Math.max(1, offer?.slotsTotal ?? 1)
}

export function hasFreeSlot(worker: WorkerView | undefined): worker is WorkerView {
  return worker !== undefined && worker.inFlight.size < slotsOf(worker)
}

/** Call when a worker's capacity may have grown: makes it a candidate in this turn, and indexes its free slot. */
export function wakeWorker({ state, woken }: Turn, worker: WorkerView): void {
  woken.push(worker.peer)
  if (!hasFreeSlot(worker)) return
  for (const { live } of state.unfinishedJobs) if (live.awards.has(worker.peer)) live.awards.free.add(worker.peer)
}

/** @param network its host network, if that is known */
export function onWorkerUp({ state, now }: Turn, peer: string, network?: string): void {
  const worker = state.workers.getOrInsertComputed(peer, () => newWorker(peer, true))
  worker.connectedAt = now
  worker.connected = true
  worker.draining = false
  delete worker.handshakeAt
  worker.toldRestrictions = undefined
  worker.warm.clear()
  worker.sourceNetwork = network
  setHost(state, worker)
}

/** Allowlisted and vouched workers may share an address, so each counts as its own host. */
function setHost(state: CoordinatorState, worker: WorkerView): void {
  const isIndependent = isOwnOrAllowlisted(state, worker.peer) || state.vouched.has(worker.peer)
  if (worker.sourceNetwork === undefined || isIndependent) delete worker.network
  else worker.network = worker.sourceNetwork
  invalidatePoolFacts(state)
}

/** Leases survive until they expire, so a worker that reconnects in time loses nothing. */
export function onWorkerDown(turn: Turn, peer: string): void {
  const { state } = turn
  const worker = state.workers.get(peer)
  if (worker === undefined) return
  noteMachineLeft(turn, peer)
  worker.connected = false
  invalidatePoolFacts(state)
  state.delayed.take(peer)
  if (worker.offer !== undefined && worker.offer.speed > 0) delete state.usualSpeed
  delete worker.offer
  delete worker.rejection
  for (const job of state.jobs.values()) {
    job.live.awards.delete(peer)
    job.live.extraAwards.delete(peer)
    job.live.explanations.delete(peer)
    job.live.outcomes.delete(peer)
  }
}

export function setOwnMachine(turn: Turn, peer: string, isOwn: boolean, name?: string): void {
  const { state, now } = turn
  if (name !== undefined) noteMachine(turn, peer, { name })
  if (isOwn) state.ownMachines.add(peer)
  else state.ownMachines.delete(peer)
  const worker = state.workers.get(peer)
  if (worker !== undefined) setHost(state, worker)
  turn.write(isOwn ? OWN_MACHINES.put(peer, { since: now }) : OWN_MACHINES.delete(peer))
  endAwards(state, peer)
}

/** Lets a worker check others at its address. It stays untrusted. */
export function setVouched(turn: Turn, peer: string, isVouched: boolean): void {
  const { state, now } = turn
  if (isVouched) state.vouched.add(peer)
  else state.vouched.delete(peer)
  turn.write(isVouched ? VOUCHED.put(peer, { since: now }) : VOUCHED.delete(peer))
  const worker = state.workers.get(peer)
  if (worker !== undefined) setHost(state, worker)
  endAwards(state, peer)
}

/** Cancels a worker's awards and has every job ask for bids again. */
export function endAwards(state: CoordinatorState, peer: string): void {
  invalidatePoolFacts(state)
  for (const job of state.jobs.values()) {
    job.live.awards.delete(peer)
    job.live.extraAwards.delete(peer)
    if (job.live.round !== undefined) removeBidder(job.live.round, peer)
    job.nextRoundAt = 0
  }
}

/** Rate-limits auction rounds: workers can reconnect at will, and each round asks all workers without an award. */
const MIN_ROUND_INTERVAL_MS = 500

/** Records a worker's offer. Its first offer triggers an early auction round in every job. */
export function onOffer(turn: Turn, worker: WorkerView, offer: Offer): void {
  const { state, now } = turn
  const before = worker.offer
  if (before !== undefined && offer.offerSeq < before.seq) return
  noteMachine(turn, worker.peer, offer)
  delete worker.rejection
  // its owner cancelled the drain
  if (offer.suspended === undefined) worker.draining = false
  worker.offer = viewOf(offer, now)
  tellRestrictions(turn, worker.peer)
  wakeWorker(turn, worker)
  if (before?.numericClass !== worker.offer.numericClass) invalidatePoolFacts(state)
  if (before?.speed !== offer.speed) delete state.usualSpeed
  if (before !== undefined) return
  for (const job of state.jobs.values())
    job.nextRoundAt = Math.min(job.nextRoundAt, job.askedAt + MIN_ROUND_INTERVAL_MS)
}

/** Caps advertised slots, to prevent lease hoarding. */
const MAX_SLOTS = LIMITS.workerSlots
/** Caps the validity that an offer declares. */
const MAX_OFFER_TTL_MS = 600_000
/** Total length of an offer's GPU names, which every job that waits for a GPU searches in every turn. */
const MAX_GPU_CHARS = 2048

/** Drivers report ASCII names. Case-insensitive matching of other characters can be twenty times slower. */
function asciiModels(gpus: readonly string[]): readonly string[] {
  return gpus.map(model => model.slice(0, MAX_GPU_CHARS / gpus.length).replaceAll(/[^ -~]+/g, '?'))
}

/** Reduces strings to one line, so that they cannot inject lines into reports. */
function viewOf(offer: Offer, now: number): OfferView {
  return {
    seq: offer.offerSeq,
    slotsTotal: Math.min(offer.slotsTotal, MAX_SLOTS),
    cores: offer.cores,
    memoryMiB: offer.memoryMiB,
    diskMiB: offer.diskMiB,
    gpus: asciiModels(offer.gpus),
    ...(offer.gpuMemory === undefined ? {} : { gpuMemory: offer.gpuMemory }),
    ...(offer.whyNoGpus === undefined ? {} : { whyNoGpus: inOneLine(offer.whyNoGpus) }),
    ...(offer.whyNoContainers === undefined ? {} : { whyNoContainers: inOneLine(offer.whyNoContainers) }),
    platforms: offer.platforms.map(inOneLine),
    isolation: inOneLine(offer.isolation) as Isolation,
    runtimes: offer.runtimes.map(inOneLine),
    egress: offer.egress,
    ...(offer.baseCredit === undefined ? {} : { baseCredit: Number(offer.baseCredit) }),
    ...(offer.pinsCpus === true ? { pinsCpus: true } : {}),
    priceLevel: offer.priceLevel,
    operator: inOneLine(offer.operator),
    cpuModel: inOneLine(offer.cpuModel),
    arch: inOneLine(offer.arch),
    numericClass: inOneLine(offer.numericClass),
    bandwidth: offer.bandwidth,
    speed: offer.speed,
    ...(offer.freeFor === 0 ? {} : { freeUntil: now + offer.freeFor }),
    validUntil: now + Math.min(offer.validForMs, MAX_OFFER_TTL_MS),
    ...(offer.suspended === undefined ? {} : { suspended: reasonFromWire(offer.suspended) })
  }
}

/** Remembered machines besides own workers. Untrusted peers can rotate identities freely. */
const MAX_MACHINES = 5000
/** How often `seenAt` is persisted, and so its maximum staleness after a crash. */
const SEEN_INTERVAL_MS = 600_000

/** Records a machine's names and last-seen time. */
export function noteMachine(turn: Turn, peer: string, reported: Pick<Offer, 'name' | 'publicName' | 'team'>): void {
  const { machines, ownMachines } = turn.state
  const known = machines.get(peer)
  const name = machineName(reported.name ?? '')
  const [publicName, team] = [publicNameOf(reported.publicName), publicNameOf(reported.team)]
  const hasSameNames = known?.name === name && known.publicName === publicName && known.team === team
  if (hasSameNames && turn.now - known.seenAt < SEEN_INTERVAL_MS) return
  remember(turn, peer, { name, seenAt: turn.now, publicName, team })
  renameDonor(turn, peer, { publicName, team })
  for (const oldest of machines.keys()) {
    if (machines.size <= MAX_MACHINES + ownMachines.size) return
    if (ownMachines.has(oldest)) continue
    machines.delete(oldest)
    turn.write(MACHINES.delete(oldest))
  }
}

/** A machine whose public name matches loses its host name too, which often names its owner. */
export function eraseNames(turn: Turn, matches: (name: string) => boolean): void {
  const { machines, donations } = turn.state
  const kept = (name?: string): string | undefined => (name !== undefined && matches(name) ? undefined : name)
  for (const [peer, { publicName, team }] of donations)
    renameDonor(turn, peer, { publicName: kept(publicName), team: kept(team) })
  for (const [peer, known] of machines) {
    const [publicName, team] = [kept(known.publicName), kept(known.team)]
    if (publicName === known.publicName && team === known.team) continue
    const machine = { ...known, publicName, team, name: publicName === known.publicName ? known.name : '' }
    machines.set(peer, machine)
    turn.write(MACHINES.put(peer, machine))
  }
}

function noteMachineLeft(turn: Turn, peer: string): void {
  const known = turn.state.machines.get(peer)
  if (known !== undefined) remember(turn, peer, { ...known, seenAt: turn.now })
}

function remember(turn: Turn, peer: string, machine: KnownMachine): void {
  const { machines } = turn.state
  // reinsert to maintain LRU order
  machines.delete(peer)
  machines.set(peer, machine)
  turn.write(MACHINES.put(peer, machine))
}
