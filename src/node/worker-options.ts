import { findSocket } from '../runtime/containers/engine.ts'
import { type RunnerIsolation, sandboxProblem } from '../runtime/sandbox/isolation.ts'
import { NightshiftError } from '../model/errors.ts'
import type { Executor } from '../model/task.ts'
import type { PriceRules } from '../model/owner-rules.ts'
import type { WorkerConfig } from '../worker/state.ts'
import type { TaskHook } from '../worker/task-runner.ts'
import type { TurnHook } from './event-loop.ts'
import type { CommonNodeOptions } from './node-options.ts'
import type { OwnCluster } from './own-cluster.ts'
import type { OwnerOptions } from './owner-watch.ts'
import type { PublicNames } from '../model/lab-page.ts'

/** How long a draining worker waits for running tasks. */
export const DRAIN_MS = 30_000
/** How long it then waits for its results to be collected. */
export const HANDOVER_MS = 3000
/** Maximum total drain time. */
export const DRAIN_SECONDS = (DRAIN_MS + HANDOVER_MS) / 1000

export interface WorkerOptions extends CommonNodeOptions {
  /** concurrent tasks; default half the cores, or all of them in the owner's cluster; at least one */
  readonly slots?: number
  /** price relative to the suggested tariff, per mille; default 1000 */
  readonly priceLevel?: number
  /** the owner's settings take precedence */
  readonly price?: Partial<PriceRules>
  /** units a new coordinator may owe; default 1 BYC */
  readonly creditLimit?: bigint
  /** groups the workers of one operator, who gets at most one replica of a chunk */
  readonly operator?: string
  /** display name; default: the host name */
  readonly name?: string
  /** default: the owner is not ranked on public pages */
  readonly publicNames?: PublicNames
  /** the owner's coordinators, whose apps may call installed programs */
  readonly own?: readonly string[]
  /** cores and memory offered; default what the machine has */
  readonly cores?: number
  readonly memoryMiB?: number
  /** membership in the owner's cluster, to which it offers all cores; default: it works for others */
  readonly ownCluster?: OwnCluster
  readonly lentTo?: WorkerConfig['lentTo']
  readonly ephemeral?: WorkerConfig['ephemeral']
  /** called at least once a second while it has tasks */
  readonly onBusy?: () => void
  /** executors shared by the workers in one process, closed by the caller; default: opens its own */
  readonly sandboxes?: ReadonlyMap<string, Executor>
  /** run the private network's apps without a sandbox; never applies to untrusted peers */
  readonly allowProcessIsolation: boolean
  /** the same for the jobs of this machine's owner only, in any network; default false */
  readonly unsandboxedForOwner?: boolean
  /** do not measure the CPU's speed, which only serves to compare workers; default false */
  readonly skipBenchmark?: boolean
  /** for test clusters; called with the number of slots */
  readonly hook?: (slots: number) => WorkerHook
  /** the owner's restrictions; default: none */
  readonly ownerSettings?: OwnerOptions
}

/** Fault injection hooks for test clusters. */
export interface WorkerHook extends TaskHook {
  readonly onTurn?: TurnHook
}

/**
 * Selects the isolation for non-container apps; undefined if they must not run. An unsandboxed app has the user's full
 * privileges, so it needs the owner's opt-in and must come from the owner or a private network.
 * @throws NS_E_ISOLATION if containers are unavailable too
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
