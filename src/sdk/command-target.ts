import { availableParallelism } from 'node:os'
import { findCoordinator, ifCoordinatorRunning, noteRemoteCoordinator } from './client/connect.ts'
import { isUnisolated } from './client/isolation.ts'
import type { Nightshift } from './client/nightshift.ts'
import type { MachineView } from '../coordinator/reports/views.ts'
import { NightshiftError } from '../model/errors.ts'
import type { CommandMode } from '../commands/client/types.ts'
import type { Frontend } from './frontend.ts'
import type { TeardownEvents } from './temporary-cluster.ts'

/** The coordinator of `data`, or else the default one if it runs. */
export async function commandCoordinator(
  frontend: Frontend,
  data: string | undefined
): Promise<Nightshift | undefined> {
  const client = data === undefined ? await ifCoordinatorRunning(findCoordinator()) : await findCoordinator(data)
  if (client === undefined) return undefined
  noteRemoteCoordinator(frontend, client)
  if (client.isElsewhere)
    frontend.say(
      'commands get only their inputs and the files that they name: ' +
        'other project files and your environment variables stay behind'
    )
  if (await isUnisolated(client))
    frontend.say('this cluster was started without isolation: commands can do everything you can')
  return client
}

/** The slots of all connected trusted machines, or else this machine's cores. */
export async function commandSlots(client: Nightshift | undefined): Promise<number> {
  const { machines = [] } = (await client?.get<{ machines: readonly MachineView[] }>('/v1/computing/machines')) ?? {}
  return (
    machines.reduce((sum, { connected, trusted, slots }) => sum + (connected && trusted ? slots : 0), 0) ||
    availableParallelism()
  )
}

interface CommandClusterOptions extends TeardownEvents {
  readonly mode: CommandMode
  readonly jobs: number | undefined
  readonly signal: AbortSignal
}

/** Runs `work` on a temporary cluster sized for the commands. Loads the cluster code lazily: few calls need it. */
export async function withCommandCluster<T>(
  frontend: Frontend,
  { mode, jobs, ...options }: CommandClusterOptions,
  work: (client: Nightshift) => Promise<T>
): Promise<T> {
  const { localMachineRole, runsWithoutWorker } = await import('../cluster/machine-role.ts')
  if (await runsWithoutWorker())
    throw new NightshiftError('NS_E_NO_COORDINATOR', 'the coordinator is stopped, and was set up with --no-worker', {
      remedy: 'start it with "nightshift up"; add --worker to run commands on this machine too'
    })
  const { coordinatorOnOtherHost, wrongHost } = await import('../node/other-hosts.ts')
  const other = await coordinatorOnOtherHost()
  // inside an allocation, this host is meant for computing
  if (other?.hasNoWorker === true && process.env['SLURM_JOB_ID'] === undefined) throw wrongHost(other)
  if (other?.isRunning === true) frontend.say(`your coordinator is on ${other.host}; this call uses only this machine`)
  const { withTemporaryCluster } = await import('./temporary-cluster.ts')
  const { MAX_WORKERS } = await import('../cluster/cluster.ts')
  const cores = availableParallelism()
  // an isolated job exceeds the cores only with more workers
  const size =
    mode === 'isolated' ? { workers: Math.min(jobs ?? cores, MAX_WORKERS) } : { slots: cores, isForCommands: true }
  const role = await localMachineRole()
  frontend.say(
    role?.kind === 'joined'
      ? `this call uses only this machine, which has joined ${role.coordinator} but is not logged in there: ` +
          `"nightshift login --new" on ${role.coordinator} prints a code for that`
      : 'no coordinator runs: starting one for this call; "nightshift up" keeps one'
  )
  return await withTemporaryCluster(
    frontend,
    { ...size, ...options },
    async ({ connect }) => await work(await connect())
  )
}
