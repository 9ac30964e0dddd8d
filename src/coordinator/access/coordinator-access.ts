import type { ImageLibrary } from '../../runtime/images/library.ts'
import type { Reachability } from '../../model/machine.ts'
import { shortPeer } from '../../model/labels.ts'
import type { PeerIntroduction } from '../../protocol/transport.ts'
import { VERSION } from '../../util/program-files.ts'
import type { BlockRegistry } from '../io/block-registry.ts'
import type { CoordinatorIo } from '../io/coordinator-io.ts'
import { behindReason } from '../billing/takeover.ts'
import { type CoordinatorGauges, coordinatorGauges } from '../reports/metrics.ts'
import { type MachineActivity, machineActivity } from '../reports/machine-load.ts'
import {
  isLongGone,
  offlineMachines,
  type MachineRecord,
  type MachineView,
  viewMachine,
  viewMachines
} from '../reports/views.ts'
import type { Donation, Incident } from '../state.ts'
import { ContentAccess } from './content.ts'
import { EphemeralAccess } from './ephemeral.ts'
import { JobAccess } from './jobs.ts'
import { OpenJobAccess } from './open-jobs.ts'
import { LedgerAccess } from './ledger.ts'
import { isNewer, versionOfAgent } from '../../model/versions.ts'
import { findWorker } from '../reports/find-worker.ts'
import { sharedAddressAmong } from '../reports/shared-addresses.ts'
import type { SharedAddress } from '../../model/shared-address.ts'
import { calendarOf } from '../../model/services.ts'
import { viewVolunteers, type VolunteersView } from '../reports/volunteers.ts'
import { eraseNames } from '../workers.ts'
import type { OpenInvitation, RefusedMachine } from '../../model/admission.ts'
import { admitsAnyone } from '../gate.ts'
import { noteFetched } from '../removal.ts'
import { AssetAccess } from './assets.ts'

const MAX_OFFLINE_LISTED = 10
/** Only the most recent incidents are returned. */
const MAX_INCIDENTS = 1000

export type CommandWork = Pick<MachineView, 'running' | 'accepted' | 'gpusInUse'>

const NO_COMMANDS: CommandWork = { running: 0, accepted: 0, gpusInUse: 0 }

/** The HTTP API's facade over a coordinator. Queries return views, never raw state; commands resolve once durable. */
export class CoordinatorAccess {
  readonly jobs: JobAccess
  readonly openJobs: OpenJobAccess
  readonly ledger: LedgerAccess
  readonly blocks: BlockRegistry
  readonly content: ContentAccess
  readonly ephemeral: EphemeralAccess
  readonly images: ImageLibrary
  readonly assets: AssetAccess
  readonly #io: CoordinatorIo
  readonly #startedAt: number
  readonly #commandsOn: (peer: string) => CommandWork

  /** @param commandsOn a worker's share of command jobs */
  constructor(io: CoordinatorIo, commandsOn: (peer: string) => CommandWork = () => NO_COMMANDS) {
    this.#commandsOn = commandsOn
    this.jobs = new JobAccess(io)
    this.openJobs = new OpenJobAccess(io, this.jobs)
    this.ledger = new LedgerAccess(io)
    this.blocks = io.blocks
    this.content = new ContentAccess(io)
    this.ephemeral = new EphemeralAccess(io)
    this.images = io.images
    this.assets = new AssetAccess(io)
    this.#io = io
    this.#startedAt = calendarOf(io.clock).date()
  }

  status() {
    const { state, transport, clock, executors } = this.#io
    return {
      peerId: state.self,
      version: VERSION,
      uptimeMs: Math.round(calendarOf(clock).ageOf(this.#startedAt)),
      incarnation: state.incarnation,
      addresses: transport.addresses(),
      unreached: transport.unreached(),
      platforms: [...executors.keys()],
      /** apps outside containers run with the full privileges of the coordinator's user */
      isUnisolated: executors.values().some(({ isolation }) => isolation === 'process'),
      workers: [...state.workers.values()].filter(worker => worker.connected && worker.offer !== undefined).length,
      away: offlineMachines(state, clock.now()).slice(0, MAX_OFFLINE_LISTED),
      sharedAddress: this.sharedAddress(),
      jobs: state.jobs.size,
      ownOnly: state.config.ownOnly === true,
      admitsAnyone: admitsAnyone(state),
      isPrivate: state.config.ownOnly === true || state.config.isPrivate === true,
      /** private jobs may run on allowlisted third-party workers */
      trustsOthers:
        state.config.ownOnly !== true && [...state.config.trusted].some(peer => !state.ownMachines.has(peer)),
      condition: behindReason(state)
    }
  }

  /** Snapshot of the current metrics. */
  gauges(): CoordinatorGauges {
    const { state, clock } = this.#io
    return coordinatorGauges(state, offlineMachines(state, clock.now()).length)
  }

  volunteers(): VolunteersView {
    return viewVolunteers(this.#io.state, this.#io.clock.now())
  }

  addresses(): readonly string[] {
    return this.#io.transport.addresses({ isSure: true })
  }

  /** Whether other machines can reach this one. */
  reachability(): Reachability {
    return this.#io.transport.reachability()
  }

  /** Peers that this node advertises to others. */
  introductions(): readonly PeerIntroduction[] {
    return this.#io.transport.introductions()
  }

  /** Workers that are connected, or were not long ago. */
  workers(): readonly MachineView[] {
    return this.#allWorkers().filter(machine => !isLongGone(machine, this.#io.clock.now()))
  }

  #allWorkers(): readonly MachineView[] {
    const versions = this.#versions()
    return viewMachines(this.#io.state, this.#io.clock.now()).map(machine => ({
      ...this.#withCommands(machine),
      ...versions.get(machine.peer)
    }))
  }

  /**
   * A worker and its penalties.
   * @param end its name, peer id or a unique suffix of the id
   */
  worker(end: string): MachineRecord | undefined {
    const record = viewMachine(this.#io.state, this.#find(end), this.#io.clock.now())
    if (record === undefined) return undefined
    const machine = { ...this.#withCommands(record.machine), ...this.#versions().get(record.machine.peer) }
    return { ...record, machine }
  }

  /** @param end as for `worker` */
  activity(end: string): MachineActivity & { readonly peer: string } {
    const peer = this.#find(end)
    return { peer, ...machineActivity(this.#io.state.workers.get(peer), this.#io.clock.now()) }
  }

  /**
   * Marks or unmarks a worker as an own worker. Names and short suffixes only match own workers, because an untrusted
   * peer can pick any name and brute-force a short id suffix.
   * @param end the peer id, or its short form from listings; for an own worker, as for `worker`
   */
  async setOwnMachine(end: string, isOwn: boolean): Promise<MachineRecord | undefined> {
    const refused = this.refusedMachines().map(machine => ({ ...machine, own: false }))
    const all = [...this.#allWorkers(), ...refused]
    const peer = findWorker(all, end, ({ own, peer }) => own || end.endsWith(shortPeer(peer)))
    await this.#io.request({ kind: 'own-machine', peer, isOwn })
    return this.worker(peer)
  }

  /**
   * Stops or resumes scheduling on a worker.
   * @param end its name, peer id or a unique suffix of the id
   * @param immediately reassign its running tasks instead of draining them
   */
  async dismiss(end: string, isDismissed: boolean, immediately = false): Promise<MachineRecord | undefined> {
    const peer = this.#find(end)
    await this.#io.request({ kind: 'dismiss', peer, isDismissed, immediately })
    return this.worker(peer)
  }

  /** @param end the peer id, or its short form from listings. A name could be taken by another key at the address */
  async setVouched(end: string, isVouched: boolean): Promise<MachineRecord | undefined> {
    const peer = this.#find(end, ({ vouched = false, peer }) => vouched || end.endsWith(shortPeer(peer)))
    await this.#io.request({ kind: 'vouch', peer, isVouched })
    return this.worker(peer)
  }

  /** The workers that were refused since the coordinator started, latest first. */
  refusedMachines(): readonly RefusedMachine[] {
    const { refused, ownMachines } = this.#io.state
    return [...refused.values()].filter(({ peer }) => !ownMachines.has(peer)).reverse()
  }

  /** @param end the peer id, or its short form from listings. Any machine can take a name */
  async admit(end: string): Promise<MachineRecord | undefined> {
    const all = [...this.#allWorkers(), ...this.refusedMachines()]
    const peer = findWorker(all, end, machine => end.endsWith(shortPeer(machine.peer)))
    await this.#io.request({ kind: 'admit', peer })
    return this.worker(peer)
  }

  /** @param endedAt of the run whose output the job's user now has */
  noteFetched(id: string, endedAt: number): void {
    this.#io.post({ kind: 'transaction', apply: turn => noteFetched(turn, id, endedAt) })
  }

  /** Replaces the invitations whose holders are let in. */
  acceptInvitations(open: readonly OpenInvitation[]): void {
    this.#io.post({ kind: 'invitations', open })
  }

  /** The totals of every volunteer that has been paid. */
  donations(): readonly (Donation & { readonly isDismissed: boolean })[] {
    const { donations, dismissed } = this.#io.state
    return Array.from(donations, ([peer, donation]) => ({ ...donation, isDismissed: dismissed.has(peer) }))
  }

  /** Deletes the public names and teams that match. Earnings and hours stay. */
  async eraseNames(matches: (name: string) => boolean): Promise<void> {
    await this.#io.request({ kind: 'transaction', apply: turn => eraseNames(turn, matches) })
  }

  sharedAddress(): SharedAddress | undefined {
    const { workers, dismissed } = this.#io.state
    return sharedAddressAmong([...workers.values()].filter(({ connected, peer }) => connected && !dismissed.has(peer)))
  }

  async pardon(end: string): Promise<MachineRecord | undefined> {
    const peer = this.#find(end)
    await this.#io.request({ kind: 'pardon', peer })
    return this.worker(peer)
  }

  /** Registers a machine that redeemed a join code. */
  async addOwnMachine(peer: string, name?: string): Promise<void> {
    await this.#io.request({ kind: 'own-machine', peer, isOwn: true, name })
  }

  #versions(): ReadonlyMap<string, Pick<MachineView, 'version' | 'outdated'>> {
    return new Map(
      this.introductions().flatMap(({ peer, agent }) => {
        const version = versionOfAgent(agent)
        return version === undefined ? [] : [[peer, { version, outdated: isNewer(VERSION, version) }] as const]
      })
    )
  }

  #withCommands(machine: MachineView): MachineView {
    if (!machine.own) return machine
    const { running, accepted, gpusInUse } = this.#commandsOn(machine.peer)
    return {
      ...machine,
      running: machine.running + running,
      accepted: machine.accepted + accepted,
      gpusInUse: machine.gpusInUse + gpusInUse
    }
  }

  #find(end: string, isCandidate?: (machine: MachineView) => boolean): string {
    return findWorker(this.#allWorkers(), end, isCandidate)
  }

  incidents(): readonly Incident[] {
    return this.#io.state.incidents.slice(-MAX_INCIDENTS)
  }
}
