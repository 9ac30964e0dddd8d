import { type Command, InvalidArgumentError } from 'commander'
import { chooseCoordinator } from '../sdk/client/chosen-coordinator.ts'
import { findCoordinator } from '../sdk/client/connect.ts'
import {
  newJoinCode,
  setUnsandboxed,
  startWithoutWorker,
  startFirstMachine,
  ensureLocalWorker,
  localWorkerStatus
} from '../cluster/own-machine.ts'
import { localMachineRole, runsWithoutWorker } from '../cluster/machine-role.ts'
import { awaitRelay, type OutsideAddresses } from '../cluster/outside-addresses.ts'
import { NightshiftError } from '../model/errors.ts'
import { hostPortToMultiaddr } from '../network/join-token.ts'
import { readOwnCluster } from '../node/own-cluster.ts'
import { claimMachineRoot, dataDirectory } from '../util/paths.ts'
import { continueDetachedJobs } from '../commands/client/jobs/background.ts'
import { requestDashboardUrl } from '../sdk/dashboard-link.ts'
import { tunnelLines } from './open.ts'
import { type Run, withOutput } from './options.ts'
import { type CommandOptions, printResult, say } from './output.ts'
import { lifecycleHints, nextMachineLines, workerLine } from './machine-lines.ts'
import { allowProcessIsolationOption, decideUnsandboxed, type SandboxFlags } from './sandbox-consent.ts'
import { requireNodeBinaries } from '../cluster/missing-node.ts'
import { type LabOptions, namesLabOptions, rememberLabOptions, withLabOptions } from './node/lab-options.ts'
import { interruptibly } from './wait-controller.ts'

export function define(command: Command, run: Run): void {
  withOutput(command)
    .option('--name <name>', 'display name of this machine; default: its hostname')
    .option('--worker', 'start a worker again after --no-worker')
    .option('--no-worker', 'start only the coordinator, as on a login node; remembered')
    .option(
      '--address <host:port>',
      'public address that leads to this machine, such as a forwarded port; repeatable, remembered until "none"',
      addAddress
    )
    .option(
      '--relay <host:port>',
      'node with --relay through which other networks reach this machine; repeatable, remembered until "none"',
      addAddress
    )
    .addOption(allowProcessIsolationOption())
    .action(run(up))
  withLabOptions(command)
}

const MAX_ADDRESSES = 4

/** Takes HOST:PORT, or a TCP multiaddr as nodes print it. */
function addAddress(text: string, before: readonly string[] = []): string[] {
  if (text === 'none') return []
  const [, host, port, peer = ''] = /^\/(?:ip4|dns4?)\/([^/]+)\/tcp\/(\d+)(\/p2p\/12D3Koo\w{45})?$/.exec(text) ?? []
  const address = hostPortToMultiaddr(host === undefined ? text : `${host}:${port}`)
  if (address === undefined) throw new InvalidArgumentError('It must be an address like home.example.org:4600.')
  if (before.length >= MAX_ADDRESSES) throw new InvalidArgumentError(`At most ${MAX_ADDRESSES} can be given.`)
  return [...before, address + peer]
}

interface UpCommand extends CommandOptions, SandboxFlags, LabOptions {
  readonly name?: string
  readonly worker?: boolean
  /** multiaddrs */
  readonly address?: string[]
  readonly relay?: string[]
}

/** Starts a coordinator and a worker, or only the worker if this machine has joined another cluster. */
async function up(command: UpCommand): Promise<void> {
  claimMachineRoot()
  const place = await localMachineRole()
  const hasWorker = command.worker ?? (place?.kind === 'joined' || !(await runsWithoutWorker()))
  if (!hasWorker && place?.kind === 'joined')
    throw new NightshiftError('NS_E_USAGE', `this machine is a worker of ${place.coordinator}`, {
      remedy: '"nightshift down --leave" detaches it; then start the coordinator'
    })
  if ((command.address ?? command.relay) !== undefined && place?.kind === 'joined')
    throw new NightshiftError('NS_E_USAGE', `this machine is a worker of ${place.coordinator}, and needs no address`, {
      remedy: 'give the option to "nightshift up" there; "nightshift join --address HOST:PORT" says where it has moved'
    })
  if (namesLabOptions(command) && place?.kind === 'joined')
    throw new NightshiftError(
      'NS_E_USAGE',
      `this machine is a worker of ${place.coordinator}, and has no coordinator`,
      { remedy: 'give the option to "nightshift up" there' }
    )
  await rememberLabOptions(dataDirectory('coordinator'), command)
  if (hasWorker || command.allowProcessIsolation === true) await setUnsandboxed(await decideUnsandboxed(command))
  await requireNodeBinaries(dataDirectory('coordinator'), dataDirectory('worker'))
  say('starting …')
  if (place?.kind === 'joined') {
    await ensureLocalWorker()
    for (const line of await continueDetachedJobs()) say(line)
    const status = await localWorkerStatus()
    printResult(
      command.output,
      { joined: place.coordinator, worker: status },
      workerLine(status),
      `  it belongs to ${place.coordinator}: submit jobs there`,
      ...lifecycleHints('worker')
    )
    return
  }
  await chooseCoordinator('own')
  await startUnlessInterrupted(command, hasWorker)
  const relayProblem = await awaitRelay()
  if (relayProblem !== undefined) say(`${relayProblem.message}\n  what to do: ${relayProblem.remedy}`)
  const data = dataDirectory('coordinator')
  for (const line of [...(await continueDetachedJobs(data)), ...(await continueDetachedJobs())]) say(line)
  const [status, join, page] = await Promise.all([
    hasWorker ? localWorkerStatus() : undefined,
    newJoinCode(),
    requestDashboardUrl({ data })
  ])
  const { ownOnly, announce = [], relays = [] } = (await readOwnCluster(data)) ?? {}
  const isLocalOnly = announce.length + relays.length === 0
  printResult(
    command.output,
    { worker: status, join, page },
    hasWorker
      ? workerLine(status)
      : 'the coordinator runs without a worker: "nightshift pool add slurm" gets workers from Slurm',
    ownOnly !== true &&
      '  its coordinator has run before and stays open to its volunteers: "--trust private" excludes them',
    '',
    ...nextMachineLines(join),
    isLocalOnly && '  (from another network: first "nightshift up --address HOST:PORT" or "--relay HOST:PORT")',
    '',
    'To see your jobs and machines in the browser:',
    `  ${page.url}`,
    '  (works once, within ten minutes; "nightshift open" makes another)',
    ...tunnelLines(page.url).map(line => `  (${line})`),
    '',
    'What to do next:',
    ...(await nextSteps()),
    ...lifecycleHints()
  )
}

/** The nodes are detached and do not receive Ctrl-C, so abort explicitly to avoid a partial start. */
async function startUnlessInterrupted({ name, address, relay }: UpCommand, hasWorker: boolean): Promise<void> {
  const outside: OutsideAddresses = { announce: address?.map(text => text.replace(/\/p2p\/.*/, '')), relays: relay }
  await interruptibly('the start', async signal => {
    await (hasWorker ? startFirstMachine(name, signal, outside) : startWithoutWorker(signal, outside))
  })
}

/** Suggests next commands, depending on whether any jobs exist. */
async function nextSteps(): Promise<readonly string[]> {
  const jobs = await (await findCoordinator(dataDirectory('coordinator'))).jobs.list({ limit: 1 })
  const machines = '  nightshift node list                         your machines and what they did'
  if (jobs.length > 0) return ['  nightshift job list                          your jobs', machines]
  return [
    "  nightshift map 'FOLDER/*' -- COMMAND {}      run a command for each file, on all your machines",
    '  nightshift app new hello                     make an app of your own, for larger work',
    machines
  ]
}
