import { resolve } from 'node:path'
import type { Command } from 'commander'
import {
  type BehaviourName,
  type Cluster,
  clusterDown,
  type ClusterSize,
  clusterStop,
  clusterUp,
  readCluster
} from '../cluster/cluster.ts'
import { nodeIsRunning } from '../cluster/node-process.ts'
import { NightshiftError } from '../model/errors.ts'
import { counted, shortPeer } from '../model/labels.ts'
import { chooseCoordinator } from '../sdk/client/chosen-coordinator.ts'
import { clusterDirectory } from '../util/paths.ts'
import { defineChaos } from './cluster-chaos.ts'
import { addCommand, parseNonNegativeInt, type Run, integerInRange } from './options.ts'
import { type Columns, type CommandOptions, EXIT, printResult, printRows, say } from './output.ts'
import { warnIfUnsandboxed } from '../sdk/approval/sandbox-warning.ts'
import { confirmed } from './prompt.ts'
import { TERMINAL } from './terminal.ts'

export function define(cluster: Command, run: Run): void {
  const command = (name: string, description: string): Command =>
    addCommand(cluster, name, description).option('--data <dir>', 'cluster directory')
  command('up', 'start the cluster, or resume a stopped one')
    .option(
      '--workers <n>',
      `number of workers, at most 100; default ${DEFAULT_WORKERS}, or the previous count`,
      integerInRange(1, 100)
    )
    .option('--liars <n>', 'number of malicious workers', parseNonNegativeInt)
    .option('--slow <n>', 'number of slow workers', parseNonNegativeInt)
    .action(run(up))
  command('stop', 'stop the cluster; "cluster up" resumes its jobs').action(run(stop))
  command('down', 'stop the cluster and delete its jobs, results and ledger')
    .option('--yes', 'skip the confirmation')
    .action(run(down))
  defineChaos(
    addCommand(cluster, 'chaos', 'run a job on a temporary cluster with fault injection and print a report'),
    run
  )
  command('status', "list the cluster's processes").action(run(status))
}

function dirOf({ data }: CommandOptions): string {
  return resolve(data ?? clusterDirectory())
}

type ClusterUpCommand = CommandOptions & Partial<ClusterSize>

const DEFAULT_WORKERS = 3

export async function up(command: ClusterUpCommand): Promise<void> {
  const dir = dirOf(command)
  const before = await readCluster(dir)
  const size = sizeOf(command, before)
  const nodes = `a coordinator and ${counted(size.workers, 'worker')}`
  if (before === undefined) say(`starting ${nodes}`)
  else if (!(await nodeIsRunning(before.coordinator)))
    say(`starting the cluster again, with its jobs and its ledger: ${nodes}`)
  await warnIfUnsandboxed(TERMINAL)
  // also if it runs already
  if (dir === resolve(clusterDirectory())) await chooseCoordinator('cluster')
  const { workers, coordinator } = await clusterUp({ dir, ...size })
  const columns: Columns<(typeof workers)[number]> = {
    worker: row => shortPeer(row.peerId),
    behaviour: row => row.behaviour,
    pid: row => String(row.pid)
  }
  printRows(command.output, 'workers', workers, columns, { coordinator, workers })
}

/** The requested size, defaulting to that of the previous cluster. */
function sizeOf({ workers, liars, slow }: ClusterUpCommand, before: Cluster | undefined): ClusterSize {
  const count = (behaviour: BehaviourName): number =>
    // Previous behaviours carry over only if --workers is omitted.
    workers === undefined ? (before?.workers ?? []).filter(worker => worker.behaviour === behaviour).length : 0
  return {
    workers: workers ?? before?.workers.length ?? DEFAULT_WORKERS,
    liars: liars ?? count('liar'),
    slow: slow ?? count('slow')
  }
}

async function stop(command: CommandOptions): Promise<void> {
  const cluster = await readCluster(dirOf(command))
  if (cluster !== undefined) await clusterStop(cluster)
  printResult(
    command.output,
    { stopped: cluster !== undefined },
    cluster === undefined
      ? 'there is no cluster'
      : 'the cluster is stopped; "nightshift cluster up" resumes its jobs, "nightshift cluster down" removes it'
  )
}

/** Deletes results, so it asks for confirmation on a terminal. Scripts only get a notice. */
async function down(command: CommandOptions & { readonly yes?: boolean }): Promise<number> {
  const cluster = await readCluster(dirOf(command))
  if (cluster !== undefined) {
    const what = `the cluster in ${cluster.dir} with all its jobs, their results and its ledger`
    if (!process.stdin.isTTY) say(`removing ${what}`)
    else if (!(await confirmed(command, `Remove ${what}? "nightshift cluster stop" keeps them.`))) return EXIT.error
    await clusterDown(cluster)
  }
  printResult(
    command.output,
    { stopped: cluster !== undefined },
    cluster === undefined ? 'there is no cluster' : 'the cluster is down; nothing of it is left'
  )
  return EXIT.done
}

/** Exits with 1 if any node is not running. */
async function status(command: CommandOptions): Promise<number> {
  const cluster = await readCluster(dirOf(command))
  if (cluster === undefined)
    throw new NightshiftError('NS_E_CLUSTER', 'no cluster runs', {
      remedy: 'start one with "nightshift cluster up --workers 3"'
    })
  const nodes = [
    { ...cluster.coordinator, role: 'coordinator', behaviour: 'honest' },
    ...cluster.workers.map(worker => ({ ...worker, role: 'worker' }))
  ]
  const rows = await Promise.all(nodes.map(async node => ({ ...node, running: await nodeIsRunning(node) })))
  printRows(command.output, 'nodes', rows, {
    role: row => row.role,
    peer: row => shortPeer(row.peerId),
    behaviour: row => row.behaviour,
    pid: row => String(row.pid),
    state: row => (row.running ? 'running' : 'ended')
  })
  if (rows.every(({ running }) => running)) return EXIT.done
  say(
    'what to do: "nightshift cluster stop", then "nightshift cluster up": they start again with their jobs and ledger'
  )
  return EXIT.error
}
