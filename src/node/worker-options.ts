import type { ContainerOptions } from '../runtime/containers/owner-settings.ts'
import { findSocket } from '../runtime/containers/engine.ts'
import { type RunnerIsolation, sandboxProblem } from '../runtime/sandbox/isolation.ts'
import { NightshiftError } from '../model/errors.ts'
import type { Executor } from '../model/task.ts'
import type { ReachOptions } from '../network/transport.ts'
import type { Logger } from '../util/logger.ts'
import type { PriceRules } from '../model/owner-rules.ts'
import type { TaskHook } from '../worker/task-runner.ts'
import type { TurnHook } from './event-loop.ts'
import type { Beside, OwnCluster } from './own-cluster.ts'
import type { OwnerOptions } from './owner-watch.ts'

/** A draining worker waits this long for what runs, milliseconds. */
export const DRAIN_MS = 30_000
/** After that it waits this long for its last results to be taken, milliseconds. */
export const HANDOVER_MS = 3000
/** Longest time a worker takes to drain, seconds. */
export const DRAIN_SECONDS = (DRAIN_MS + HANDOVER_MS) / 1000

export interface WorkerOptions {
  readonly dataDir: string
  readonly listen: readonly string[]
  readonly peers: readonly string[]
  readonly mdns: boolean
  readonly profile: 'local' | 'open'
  readonly reach?: ReachOptions
  /** tasks at a time; default half of the cores, or all for the owner's own jobs; at least one */
  readonly slots?: number
  /** price relative to the suggested tariff, per mille; default 1000 */
  readonly priceLevel?: number
  /** the owner's settings take precedence */
  readonly price?: Partial<PriceRules>
  /** units a new coordinator may owe; default 1 BYC */
  readonly creditLimit?: bigint
  /** name of the one who runs several workers; one replica of a chunk per operator */
  readonly operator?: string
  /** what this machine is called in lists; default its host name */
  readonly name?: string
  /** coordinators of this machine's owner: their apps may call its programs */
  readonly own?: readonly string[]
  /** cores and memory offered; default what the machine has */
  readonly cores?: number
  readonly memoryMiB?: number
  /** the machines of its owner that it works with: then it lends all its cores; default: it works for others */
  readonly ownCluster?: OwnCluster
  /** nodes of its owner on this machine; default: none */
  readonly beside?: readonly Beside[]
  /** default: none */
  readonly containers?: ContainerOptions
  /** executors that several workers of one process share and their owner closes; default: its own */
  readonly sandboxes?: ReadonlyMap<string, Executor>
  /** run apps of the private network although this machine cannot isolate them; never those of strangers */
  readonly allowProcessIsolation: boolean
  /** the same for the jobs of this machine's owner only, in any network; default false */
  readonly unsandboxedForOwner?: boolean
  /** do not measure the CPU's speed, which only serves to compare workers; default false */
  readonly skipBenchmark?: boolean
  /** for test clusters; called with the number of slots */
  readonly hook?: (slots: number) => WorkerHook
  /** what the machine's owner allows; default: all of it, always */
  readonly ownerSettings?: OwnerOptions
  readonly log: Logger
}

/** Lets a test cluster make this worker misbehave. */
export interface WorkerHook extends TaskHook {
  readonly onTurn?: TurnHook
}

/**
 * How this machine isolates apps that need no container; undefined when it must not run them. Without isolation an app
 * can do everything that the user can. So then only a private network may send some, and only if the owner says so.
 * @throws NS_E_ISOLATION when there are no containers either, with what to install
 */
export async function isolationFor({
  allowProcessIsolation,
  unsandboxedForOwner,
  reach,
  containers
}: Pick<WorkerOptions, 'allowProcessIsolation' | 'unsandboxedForOwner' | 'reach' | 'containers'>): Promise<
  RunnerIsolation | undefined
> {
  const problem = await sandboxProblem()
  if (problem === undefined) return 'namespaces'
  if (unsandboxedForOwner === true || (allowProcessIsolation && reach?.networkKey !== undefined)) return 'process'
  if (containers?.enabled === true && (containers.socket ?? findSocket()) !== undefined) return undefined
  throw new NightshiftError('NS_E_ISOLATION', `this machine cannot sandbox apps: ${problem.cause}`, {
    remedy:
      `${problem.remedy}. Your own jobs can run without a sandbox: pass --allow-process-isolation ` +
      'to "up" or "join", or together with --network-key to "worker"'
  })
}
