import { hostname } from 'node:os'
import { resolve } from 'node:path'
import { type Command, Option } from 'commander'
import type { serveCoordinator } from '../../api/coordinator.ts'
import { crashHook } from '../../cluster/chaos/faults.ts'
import { enterDelegatedScope } from '../../runtime/programs/systemd-scope.ts'
import { continueDetachedJobs } from '../../commands/client/jobs/background.ts'
import { chooseCoordinator } from '../../sdk/client/chosen-coordinator.ts'
import { claimMachineRoot, dataDirectory } from '../../util/paths.ts'
import { numberIn, repeatable, type Run, integerInRange } from '../options.ts'
import { present } from '../../util/format.ts'
import { joinLines } from '../machine-lines.ts'
import { followParent, serveUntilStopped, hardenProcess, isBackgroundNode } from '../../node/process-lifecycle.ts'
import { type NodeCommand, nodeOptions, reportReady, withNodeOptions, withOwnCluster } from './node-command.ts'
import { type RemoteApiCommand, remoteApiOf, withRemoteApi } from './remote-api.ts'
import { say } from '../output.ts'
import { readSecret } from '../user-input.ts'
import { CertificateFiles } from '../../api/certificate-files.ts'
import { rotateLog } from '../../node/log-rotation.ts'
import { type LabOptions, readLabOptions } from './lab-options.ts'
import { pick } from '../../util/pick.ts'
import { ADMITTED_WORKERS } from '../../model/admission.ts'

const KEEP_JOBS_DAYS = 30

export function define(command: Command, run: Run): void {
  withNodeOptions(
    withRemoteApi(command),
    new Option('--profile <profile>', 'local disables per-address limits, for many nodes on one machine').choices([
      'local',
      'open'
    ])
  )
    .option(
      '--api-port <port>',
      'loopback port of the HTTP API; 0: any free port; default: a persistent port from 4700 up',
      integerInRange(0, 65_535)
    )
    .option('--opening-balance <byc>', 'initial ByteChip balance, at the first start only; default 1000')
    .option('--auto-topup', 'issue ByteChips as your own jobs need them, without a default budget')
    .addOption(
      new Option('--admit <who>', 'which workers get work, and so can read it; default invited').choices(
        ADMITTED_WORKERS
      )
    )
    .option('--trust <peer-id>', 'trusted worker, whose results need no replication; repeatable', repeatable)
    .option('--own <peer-id>', 'own worker, trusted and unbilled; repeatable', repeatable)
    .option(
      '--keep-jobs <days>',
      `how long a job is kept once its output was fetched or delivered; 0 keeps it forever; default ${KEEP_JOBS_DAYS}`,
      numberIn(0, 36_500)
    )
    .option(
      '--keep-results <gib>',
      'space for chunk results that completed jobs keep for --reuse; default 10',
      numberIn(0, 1e6)
    )
    .option('--join-token-file <file>', 'accept this join token; a new coordinator then uses own workers only')
    .option('--metrics-key-file <file>', 'accept this read-only API key')
    .option('--adopt-receipts', "accept workers' receipts after a disk loss or restore")
    .option('--allow-process-isolation', 'allow reference runs without a sandbox; apps then have your full privileges')
    .option(
      '--allow-inner-sources',
      'allow data sources and destinations at private addresses; every user can then reach your network (SSRF)'
    )
    .addOption(new Option('--worker-slots <n>').argParser(integerInRange(1, 256)).hideHelp())
    .addOption(new Option('--admitted <peer-id>').argParser(repeatable).hideHelp())
    .addOption(new Option('--commands-only').hideHelp())
    .action(run(runCoordinator))
}

type CoordinatorCommand = NodeCommand &
  RemoteApiCommand &
  LabOptions & {
    readonly apiPort?: number
    readonly openingBalance?: string
    readonly trust?: readonly string[]
    readonly own?: readonly string[]
    /** the workers of a test cluster that stay untrusted */
    readonly admitted?: readonly string[]
    readonly joinTokenFile?: string
    readonly metricsKeyFile?: string
    readonly adoptReceipts?: boolean
    readonly allowProcessIsolation?: boolean
    /** also run a worker with this many slots, see `serveStandalone` */
    readonly workerSlots?: number
    readonly commandsOnly?: boolean
  }

async function runCoordinator(given: CoordinatorCommand): Promise<void> {
  hardenProcess()
  followParent(given)
  if (given.data === undefined) claimMachineRoot()
  const dataDir = resolve(given.data ?? dataDirectory('coordinator'))
  const { joinTokenFile, metricsKeyFile, allowProcessIsolation = false } = given
  const isDeployed = joinTokenFile !== undefined
  const joinSecret = isDeployed
    ? await (await import('./provisioning.ts')).provisionCluster(dataDir, joinTokenFile)
    : undefined
  const command = await withOwnCluster({ ...(await readLabOptions(dataDir)), ...given }, dataDir)
  const remoteApi = await remoteApiOf(command)
  if (command.containersOfOthers === true || isBackgroundNode(command)) await enterDelegatedScope()
  // Imported lazily (about a second), so that --help and usage errors are instant.
  const [serve, { savePort, findStablePort }] = await Promise.all([
    loadServer(command),
    import('../../node/listen-port.ts')
  ])
  const onTurn = crashHook()
  const port = command.listen === undefined ? await findStablePort(dataDir) : undefined
  const common = nodeOptions(command, 'coordinator')
  const tls = remoteApi.webAccess?.tls
  if (tls instanceof CertificateFiles) tls.watch(common.log)
  const node = await serve({
    ...common,
    ...(port === undefined ? {} : { listen: [`/ip4/0.0.0.0/tcp/${port.port}`] }),
    dataDir,
    ...remoteApi,
    checkCertificate: tls instanceof CertificateFiles ? () => tls.check() : undefined,
    ...pick(command, ['apiPort', 'openingBalance', 'ownCluster', 'autoTopup', 'admit', 'admitted']),
    trusted: command.trust ?? [],
    own: command.own ?? [],
    keepJobsDays: command.keepJobs ?? KEEP_JOBS_DAYS,
    keepResultsGiB: command.keepResults,
    adoptReceipts: command.adoptReceipts === true,
    joinSecret,
    metricsKey: metricsKeyFile === undefined ? undefined : await readSecret('key', metricsKeyFile),
    // in a deployment the flag covers only the owner's jobs, as with `up`
    allowProcessIsolation: allowProcessIsolation && !isDeployed,
    unsandboxedForOwner: allowProcessIsolation || command.unsandboxedForOwner,
    allowInnerSources: command.allowInnerSources === true,
    isForCommands: command.commandsOnly,
    onTurn
  })
  if (port !== undefined) await savePort(dataDir, port)
  // services and background nodes name their directory, and a reboot is no choice
  if (given.data === undefined) await chooseCoordinator('own')
  const { peerId, addresses, apiUrl, remoteApiUrl, apiPortTaken } = node
  reportReady(
    command,
    { peerId, addresses, apiUrl },
    present(
      `coordinator ${peerId}`,
      ...joinLines(addresses, {
        ownOnly: command.ownCluster?.ownOnly === true,
        admitsAnyone: command.admit === 'anyone' || common.reach?.networkKey !== undefined
      }),
      ...takenLines(port?.taken, `this coordinator has ${port?.port}`),
      `  API: ${apiUrl}`,
      remoteApiUrl !== undefined && `  API for other machines: ${reachableUrl(remoteApiUrl, command.apiListen?.host)}`,
      ...takenLines(apiPortTaken, `the API has ${new URL(apiUrl).port}`)
    )
  )
  // They run in processes of their own, which a reboot has ended.
  if (command.exitWithParent !== true)
    void continueDetachedJobs(dataDir).then(notes => notes.forEach(note => say(note)))
  rotateLog(dataDir)
  await serveUntilStopped({
    say,
    failed: node.failed,
    stopping: 'stopping: everything is on disk, and jobs resume at the next start',
    close: node.close
  })
}

async function loadServer({ workerSlots }: CoordinatorCommand): Promise<typeof serveCoordinator> {
  if (workerSlots === undefined) return (await import('../../api/coordinator.ts')).serveCoordinator
  const { serveStandalone } = await import('../../api/standalone.ts')
  return async options => await serveStandalone(options, workerSlots)
}

/** A server on all interfaces reports its loopback URL, which is of no use to other machines. */
function reachableUrl(listening: string, host = ''): string {
  const url = new URL(listening)
  if (['0.0.0.0', '::'].includes(host)) url.hostname = hostname()
  return url.origin
}

function takenLines(port: number | undefined, instead: string): readonly string[] {
  return port === undefined ? [] : [`  port ${port} is taken by another program: ${instead} from now on`]
}
