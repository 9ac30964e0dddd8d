import type { ImageLibrary } from '../../runtime/images/library.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { Reachability } from '../../model/machine.ts'
import { shortPeer } from '../../model/words.ts'
import type { PeerIntroduction } from '../../protocol/transport.ts'
import { VERSION } from '../../util/program-files.ts'
import type { BlockRegistry } from '../io/block-registry.ts'
import type { CoordinatorIo } from '../io/coordinator-io.ts'
import { behindReason } from '../../billing/coordinator/takeover.ts'
import { type CoordinatorFigures, figuresOf } from '../reports/figures.ts'
import { type MachineActivity, machineActivity } from '../reports/machine-load.ts'
import { awayMachines, type MachineRecord, type MachineView, viewMachine, viewMachines } from '../reports/views.ts'
import type { Incident } from '../state.ts'
import { ContentAccess } from './content.ts'
import { JobAccess } from './jobs.ts'
import { LedgerAccess } from './ledger.ts'

/** Missing machines in the status. */
const MOST_AWAY = 10
/** Incidents shown, the latest. */
const MAX_INCIDENTS = 1000

export type CommandWork = Pick<MachineView, 'running' | 'accepted'>

/**
 * All that the HTTP API may do with a coordinator. It reads views, never the state itself, and its commands resolve
 * when their decision is on disk.
 */
export class CoordinatorAccess {
  readonly jobs: JobAccess
  readonly ledger: LedgerAccess
  readonly blocks: BlockRegistry
  readonly content: ContentAccess
  readonly images: ImageLibrary
  readonly #io: CoordinatorIo
  readonly #startedAt: number
  readonly #commandsOn: (peer: string) => CommandWork

  /** @param commandsOn a worker's share of command jobs */
  constructor(io: CoordinatorIo, commandsOn: (peer: string) => CommandWork = () => ({ running: 0, accepted: 0 })) {
    this.#commandsOn = commandsOn
    this.jobs = new JobAccess(io)
    this.ledger = new LedgerAccess(io)
    this.blocks = io.blocks
    this.content = new ContentAccess(io)
    this.images = io.images
    this.#io = io
    this.#startedAt = io.clock.now()
  }

  status() {
    const { state, transport, clock, executors } = this.#io
    return {
      peerId: state.self,
      version: VERSION,
      uptimeMs: clock.now() - this.#startedAt,
      incarnation: state.incarnation,
      addresses: transport.addresses(),
      unreached: transport.unreached(),
      platforms: [...executors.keys()],
      /** apps outside of containers can do here all that the user of this coordinator can */
      isUnisolated: [...executors.values()].some(({ isolation }) => isolation === 'process'),
      workers: [...state.workers.values()].filter(worker => worker.connected && worker.offer !== undefined).length,
      away: awayMachines(state, clock.now()).slice(0, MOST_AWAY),
      jobs: state.jobs.size,
      ownOnly: state.config.ownOnly === true,
      isPrivate: state.config.ownOnly === true || state.config.isPrivate === true,
      /** private jobs may run on workers of other people, which its operator has named */
      trustsOthers:
        state.config.ownOnly !== true && [...state.config.trusted].some(peer => !state.ownMachines.has(peer)),
      condition: behindReason(state)
    }
  }

  /** This moment in figures, for graphs. */
  figures(): CoordinatorFigures {
    const { state, clock } = this.#io
    return figuresOf(state, awayMachines(state, clock.now()).length)
  }

  /** Where it listens. */
  addresses(): readonly string[] {
    return this.#io.transport.addresses({ isSure: true })
  }

  /** Whether other machines can reach this one. */
  reachability(): Reachability {
    return this.#io.transport.reachability()
  }

  /** Peers that this node tells others about. */
  introductions(): readonly PeerIntroduction[] {
    return this.#io.transport.introductions()
  }

  /** Workers that are connected, or that the coordinator remembers. */
  workers(): readonly MachineView[] {
    return viewMachines(this.#io.state, this.#io.clock.now()).map(machine => this.#withCommands(machine))
  }

  /**
   * One worker with all that is held against it.
   * @param end its name, its peer id, or any unique end of that
   */
  worker(end: string): MachineRecord | undefined {
    const record = viewMachine(this.#io.state, this.#find(end), this.#io.clock.now())
    return record && { ...record, machine: this.#withCommands(record.machine) }
  }

  /** @param end as for `worker` */
  activity(end: string): MachineActivity & { readonly peer: string } {
    const peer = this.#find(end)
    return { peer, ...machineActivity(this.#io.state.workers.get(peer), this.#io.clock.now()) }
  }

  /**
   * Adds a worker to the machines of the coordinator's owner, or takes it out. A stranger can take any name, and try
   * keys until its id ends in a short one.
   * @param end its peer id, or the end of that which lists show; of one that is the owner's, as for `worker`
   */
  async setOwnMachine(end: string, isOwn: boolean): Promise<MachineRecord | undefined> {
    const peer = this.#find(end, ({ own, peer }) => own || end.endsWith(shortPeer(peer)))
    await this.#io.request({ kind: 'own-machine', peer, isOwn })
    return this.worker(peer)
  }

  /**
   * Gives a worker no more work, or some again.
   * @param end its name, its peer id, or any unique end of that
   * @param atOnce what it runs goes to others, instead of being finished there
   */
  async dismiss(end: string, isDismissed: boolean, atOnce = false): Promise<MachineRecord | undefined> {
    const peer = this.#find(end)
    await this.#io.request({ kind: 'dismiss', peer, isDismissed, atOnce })
    return this.worker(peer)
  }

  /** Adds a machine that joined with a code of this coordinator. */
  async addOwnMachine(peer: string, name?: string): Promise<void> {
    await this.#io.request({ kind: 'own-machine', peer, isOwn: true, name })
  }

  #withCommands(machine: MachineView): MachineView {
    if (!machine.own) return machine
    const { running, accepted } = this.#commandsOn(machine.peer)
    return { ...machine, running: machine.running + running, accepted: machine.accepted + accepted }
  }

  #find(end: string, mayBeMeant: (machine: MachineView) => boolean = () => true): string {
    const all = this.workers()
    // a stranger can take the id of one of its keys as the name of another, so that the first cannot be sent away
    if (all.some(({ peer }) => peer === end)) return end
    const called = all.filter(({ peer, name }) => peer.endsWith(end) || name === end)
    const found = called.filter(mayBeMeant)
    const [worker] = found
    if (worker === undefined && called.length > 0)
      throw new NightshiftError('NS_E_USAGE', `${end} is not a machine of yours, and any stranger can be called so`, {
        remedy: 'name it by its id: "nightshift status" on that machine shows it'
      })
    if (worker === undefined || found.length > 1) {
      throw new NightshiftError(
        'NS_E_USAGE',
        found.length > 1 ? `${end} can be ${found.length} workers` : `no worker ${end} is known here`,
        { remedy: '"nightshift node list" shows all' }
      )
    }
    return worker.peer
  }

  incidents(): readonly Incident[] {
    return this.#io.state.incidents.slice(-MAX_INCIDENTS)
  }
}
