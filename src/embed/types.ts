import type { Nightshift } from '../sdk/client/nightshift.ts'
import type { ImageRules, PriceRules } from '../model/owner-rules.ts'
import type { WorkerFaults } from '../cluster/chaos/faults.ts'
import type { ServedCoordinator, ServedCoordinatorOptions } from '../api/coordinator.ts'
import type { ContainerOptions } from '../runtime/containers/owner-settings.ts'
import type { ReachOptions } from '../network/transport.ts'
import type { WorkerNode } from '../node/worker-handle.ts'
import type { Executor } from '../model/task.ts'
import type { OwnerOptions } from '../node/owner-watch.ts'
import type { Logger } from '../util/logger.ts'

export interface NodeOptions {
  readonly dataDir: string
  /** multiaddrs; default: a free port on loopback */
  readonly listen?: readonly string[]
  /** multiaddrs to stay connected to */
  readonly peers?: readonly string[]
  /** find peers on the local network; default false */
  readonly mdns?: boolean
  /** `local` lifts the limits per address and uses no DHT; default `local` without `listen`, else `open` */
  readonly profile?: 'local' | 'open'
  readonly reach?: ReachOptions
  /** default: no container apps */
  readonly containers?: Omit<ContainerOptions, 'rules' | 'names'> & {
    readonly rules: ImageRules & { readonly allow?: readonly string[]; readonly deny?: readonly string[] }
  }
  /** peer ids of the same owner's nodes */
  readonly own?: readonly string[]
  /** run apps although this machine cannot sandbox them */
  readonly allowProcessIsolation?: boolean
  /** default: warnings and errors on stderr */
  readonly log?: Logger
}

export interface ServedOptions
  extends
    NodeOptions,
    Pick<ServedCoordinatorOptions, 'openingBalance' | 'adoptReceipts' | 'keepJobsDays' | 'remoteApi' | 'admit'> {
  /** of the HTTP API on loopback; default: a free one */
  readonly apiPort?: number
  /** workers whose results are accepted without verification */
  readonly trusted?: readonly string[]
}

export interface EmbeddedCoordinator extends ServedCoordinator {
  /** a client with the owner's rights */
  readonly connect: () => Promise<Nightshift>
}

// Not derived from the node's own options: their test hooks would pull unpublished packages into the published types.
export interface EmbeddedWorkerOptions extends NodeOptions {
  /** concurrent tasks; default: half of the cores */
  readonly slots?: number
  /** what it offers; default: all */
  readonly cores?: number
  readonly memoryMiB?: number
  /** default: the host name */
  readonly name?: string
  /** who runs this worker, as the owners of jobs see it */
  readonly operator?: string
  /** executors that the caller shares between workers, and closes */
  readonly sandboxes?: ReadonlyMap<string, Executor>
  /** default: it lends the whole machine, always */
  readonly ownerSettings?: OwnerOptions
  /** what a new coordinator may owe, in units; default 1 BYC */
  readonly creditLimit?: bigint
  /** per mille of the suggested tariff; default 1000 */
  readonly priceLevel?: number
  /** `minimum` and `maximum` bound the bid for a chunk. The owner's settings take precedence */
  readonly price?: Partial<PriceRules>
  /** faults to inject, for tests */
  readonly behaviour?: WorkerFaults
}

export type EmbeddedWorker = WorkerNode
