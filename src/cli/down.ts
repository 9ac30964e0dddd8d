import { resolve } from 'node:path'
import { type Command, Option } from 'commander'
import { stopBackgroundNode, stopNodeAt, waitForAll } from '../cluster/node-process.ts'
import { localMachineRole, runsWithoutWorker } from '../cluster/machine-role.ts'
import { leaveCluster } from '../cluster/own-machine.ts'
import { readLending } from '../node/lending.ts'
import { coordinatorOnOtherHost, wrongHost } from '../node/other-hosts.ts'
import { readPools, releaseAllocations } from '../service/pools/pool-file.ts'
import { dataDirectory } from '../util/paths.ts'
import { type Run, withOutput } from './options.ts'
import { type CommandOptions, printResult, say } from './output.ts'
import { managerOf, removeService } from '../cluster/service/service-node.ts'

export function define(command: Command, run: Run): void {
  withOutput(command)
    .option('--leave', "also detach this machine's worker from its coordinator")
    .addOption(new Option('--data <dir>', 'stop only the node with this data directory').conflicts('leave'))
    .action(
      run(async (given: DownCommand) => await (given.data === undefined ? down(given) : downAt(given.data, given)))
    )
}

interface DownCommand extends CommandOptions {
  readonly leave?: boolean
  readonly data?: string
}

async function downAt(given: string, { output }: DownCommand): Promise<void> {
  const dataDir = resolve(given)
  const role = await stopNodeAt(dataDir)
  await waitForAll((await readPools(dataDir)).map(async pool => await releaseAllocations(dataDir, pool)))
  const text = role === undefined ? `nothing runs in ${dataDir}` : `the ${role} in ${dataDir} is stopped`
  printResult(output, { stopped: role === undefined ? [] : [role], left: false }, text)
}

/** Stops the nodes started by `up` or `join`. Jobs, results and ledger are kept. */
async function down(command: DownCommand): Promise<void> {
  if (command.output !== 'json') say('stopping: running tasks may finish and hand over their results …')
  const stopped: string[] = []
  for (const role of ['worker', 'coordinator'] as const)
    if (await stopBackgroundNode(role, dataDirectory(role))) stopped.push(role)
  // A coordinator that crashed, or could not reach Slurm, has left its allocations behind.
  const dataDir = dataDirectory('coordinator')
  await waitForAll((await readPools(dataDir)).map(async pool => await releaseAllocations(dataDir, pool)))
  const other = stopped.length === 0 ? await coordinatorOnOtherHost() : undefined
  const isElsewhere = other?.isRunning === true
  // on a login node, "nothing runs here" would leave the user's allocations running
  if (isElsewhere && other.hasNoWorker && (await localMachineRole()) === undefined) throw wrongHost(other)
  const left = command.leave === true && (await localMachineRole()) !== undefined
  // Remove the service first: it would restart the worker without its network key, open to any coordinator.
  const manager = left ? await managerOf('worker', dataDirectory('worker')) : undefined
  if (manager !== undefined) await removeService(manager, 'worker')
  if (command.leave === true) await leaveCluster()
  const lending = await readLending(dataDirectory('worker')).catch(() => undefined)
  const resumeWith = await resumingCommand(stopped.includes('coordinator'), lending !== undefined)
  printResult(
    command.output,
    { stopped, left },
    stopped.length === 0
      ? 'nothing runs here'
      : `the ${stopped.join(' and the ')} of this machine ${stopped.length === 1 ? 'is' : 'are'} stopped`,
    isElsewhere && `  your coordinator runs on ${other.host}: stop it there`,
    manager !== undefined && '  the worker does not start by itself any more: its service is removed',
    command.leave === true
      ? '  this machine belongs to no coordinator now: ' +
          '"nightshift join CODE" joins one, "nightshift up" starts one here'
      : `  "nightshift ${resumeWith}" resumes where it stopped`
  )
}

/** Without `up` or `join`, a coordinator was started by `invite`, and a worker by `lend`. */
async function resumingCommand(hadCoordinator: boolean, isLending: boolean): Promise<string> {
  if ((await localMachineRole()) !== undefined || (await runsWithoutWorker())) return 'up'
  if (hadCoordinator) return 'invite'
  return isLending ? 'lend' : 'up'
}
