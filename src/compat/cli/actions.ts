import { resolve } from 'node:path'
import { findCoordinator } from '../../sdk/client/connect.ts'
import { up } from '../../cli/cluster.ts'
import { type CommandOptions, printResult, say } from '../../cli/output.ts'
import { readCluster } from '../../cluster/cluster.ts'
import { clusterDirectory } from '../../util/paths.ts'
import { nodeIsRunning } from '../../cluster/node-process.ts'

/** Unlike `cluster up`, succeeds when the cluster is running already. */
export async function ensureCluster(options: CommandOptions): Promise<void> {
  const cluster = await readCluster(resolve(options.data ?? clusterDirectory()))
  if (cluster === undefined || !(await nodeIsRunning(cluster.coordinator))) return await up(options)
  const { coordinator, workers } = cluster
  printResult(options.output, { coordinator, workers }, 'the cluster is running already')
}

/** Asks a program that embeds a quarantined coordinator to restart it. */
export async function endQuarantine(dataDir?: string): Promise<void> {
  try {
    await (await findCoordinator(dataDir)).post('/v1/quarantine/end')
    say('the quarantined coordinator was told to start again')
  } catch {
    // Usually there is none: the node is stopped for a repair.
  }
}
