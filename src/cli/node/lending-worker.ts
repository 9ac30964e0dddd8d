import { coordinatorLabel } from '../../model/invitation.ts'
import { lendingTerms, readLending } from '../../node/lending.ts'
import type { WorkerOptions } from '../../node/worker-options.ts'
import type { WorkerStatus } from '../../worker/reports.ts'
import type { NodeCommand } from './node-command.ts'
import type { OwnCluster } from '../../node/own-cluster.ts'

export interface LendingCommand extends NodeCommand {
  readonly name?: string
  readonly publicNames?: WorkerOptions['publicNames']
  readonly ownCluster?: OwnCluster
  /** not a flag: the coordinators that `lend` has stored */
  readonly lentTo?: WorkerOptions['lentTo']
}

/**
 * Merges in what `lend` wrote to the data directory: the worker dials those coordinators, and looks for no others.
 * `--peer`, a local profile and the owner's own cluster each take precedence.
 */
export async function withLending<T extends LendingCommand>(command: T, dataDir: string): Promise<T & LendingCommand> {
  if (command.peer !== undefined || command.profile === 'local' || command.ownCluster !== undefined) return command
  const lending = await readLending(dataDir)
  if (lending === undefined) return command
  const { containersOfOthers: flag } = command
  const coordinators = lending.coordinators.map(saved =>
    flag === undefined ? saved : { ...saved, containers: flag, needsCgroups: false }
  )
  const { addresses, needsCgroups, lentTo } = lendingTerms(coordinators)
  return {
    ...command,
    name: command.name ?? lending.name,
    publicNames: { publicName: lending.publicName, team: lending.team },
    peer: addresses,
    mdns: false,
    dht: false,
    // `lentTo` has each coordinator's consent, which can be given while the worker runs
    containersOfOthers: flag !== false,
    needsCgroups,
    lentTo
  }
}

/** For the banner: whose work the worker takes. */
export function audienceLine({ lentTo, rules, coordinatorNames = {} }: WorkerStatus): string {
  const allowed = lentTo ?? rules?.coordinators.allow ?? []
  if (allowed.length === 0)
    return '  accepts work from any coordinator that finds it; "nightshift lend INVITATION" lends to chosen ones only'
  return `  works only for ${allowed.map(peer => coordinatorLabel(peer, coordinatorNames[peer])).join(', ')}`
}
