import { resolve } from 'node:path'
import { type Command, Option } from 'commander'
import type { ServedWorkerOptions } from '../../api/worker.ts'
import { faultyWorker, type WorkerFaults } from '../../cluster/chaos/faults.ts'
import { enterDelegatedScope } from '../../runtime/programs/systemd-scope.ts'
import { detectIsolation } from '../../runtime/sandbox/isolation.ts'
import { parseByc } from '../../model/bytechip.ts'
import { errorMessage } from '../../model/errors.ts'
import { PROFILES } from '../../model/owner-rules.ts'
import type { WorkerNode } from '../../node/worker-handle.ts'
import { systemRandom } from '../../node/system-services.ts'
import { DRAIN_SECONDS } from '../../node/worker-options.ts'
import { claimMachineRoot, dataDirectory } from '../../util/paths.ts'
import { numberIn, repeatable, type Run, integerInRange } from '../options.ts'
import { say } from '../output.ts'
import { type ContainerConsent, containerConsent } from './container-consent.ts'
import { audienceLine, type LendingCommand, withLending } from './lending-worker.ts'
import {
  followParent,
  serveUntilStopped,
  waitForParent,
  hardenProcess,
  isBackgroundNode
} from '../../node/process-lifecycle.ts'
import { nodeOptions, reportReady, usesTextLogs, withNodeOptions, withOwnCluster } from './node-command.ts'
import { containerNotice, WorkerNotices } from '../../node/worker-notices.ts'
import { rotateLog } from '../../node/log-rotation.ts'
import { pick } from '../../util/pick.ts'

export function define(command: Command, run: Run): void {
  withNodeOptions(
    command,
    new Option(
      '--profile <profile>',
      'desktop: shared with an interactive user; always: dedicated; nights: available at night; ' +
        'local: no resource or per-address limits, for many nodes on one machine; ' +
        'open: use the settings file, or else desktop'
    ).choices(['desktop', 'always', 'nights', 'local', 'open'])
  )
    .option('--no-containers-of-others', 'refuse containers of untrusted peers and members; remembered')
    .option('--slots <n>', 'concurrent tasks; default: half the cores', integerInRange(1, 256))
    .option(
      '--price-level <per-mille>',
      'price relative to the suggested one; default 1000. See "nightshift config" for other pricing rules',
      integerInRange(1, 1_000_000)
    )
    .option('--credit-limit <byc>', 'initial credit for a new coordinator; grows as it pays; default 1')
    .option('--name <name>', 'display name of this machine; default: its hostname')
    .option('--operator <name>', 'operator name shown to job owners')
    .option('--cores <n>', 'cores offered; default all', numberIn(0.1, 4096))
    .option('--memory <gib>', 'memory offered; default all', numberIn(0.0625, 100_000))
    .option(
      '--egress',
      "allow internet access for others' containers that request it; this host and its LAN stay blocked"
    )
    .option('--runtime <name>', 'OCI runtime that every container must use, e.g. runsc')
    .option(
      '--own <peer-id>',
      "a coordinator of yours: its apps may call this machine's own programs, repeatable",
      repeatable
    )
    .option(
      '--allow-process-isolation',
      'in a private network, run apps even if no sandbox is available. ' + 'Apps then have your full privileges'
    )
    .option('--config <file>', 'settings file, reloaded on change; default: owner.json in the data directory')
    .addOption(hidden('--simulate <file>', 'for tests: JSON that overrides the machine readings'))
    .addOption(
      hidden('--crew <n>', 'for large clusters: run N workers in this process, sharing sandboxes').argParser(
        integerInRange(2, 100)
      )
    )
    .addOption(
      hidden('--faults <json>', 'for tests: faults to inject').argParser(text => JSON.parse(text) as WorkerFaults)
    )
    .addOption(hidden('--wait-for-parent', 'load the program, then start at a message from the parent process'))
    .action(run(runWorker))
}

function hidden(flags: string, description: string): Option {
  return new Option(flags, description).hideHelp()
}

interface WorkerCommand extends LendingCommand {
  readonly slots?: number
  readonly priceLevel?: number
  readonly creditLimit?: string
  readonly operator?: string
  readonly cores?: number
  readonly memory?: number
  readonly own?: readonly string[]
  readonly allowProcessIsolation?: boolean
  readonly config?: string
  readonly simulate?: string
  readonly crew?: number
  readonly waitForParent?: boolean
  readonly faults?: WorkerFaults
}

const STOPPING =
  `stopping: running tasks may finish and hand over their results, for at most ${DRAIN_SECONDS} s; ` +
  'once more to stop at once'

async function runWorker(given: WorkerCommand): Promise<void> {
  hardenProcess()
  followParent(given)
  if (given.data === undefined) claimMachineRoot()
  // Imported lazily, so that --help and usage errors are instant.
  const { serveWorker } = await import('../../api/worker.ts')
  // The probe is cached, so run it while waiting.
  if (given.waitForParent === true) await Promise.all([waitForParent(), detectIsolation()])
  const dataDir = given.data ?? dataDirectory('worker')
  const command = await withLending(await withOwnCluster(given, dataDir), dataDir)
  if (command.crew !== undefined) return await runWorkerPool(command, command.crew)
  // `lend` keeps an answer for each coordinator.
  const consent: ContainerConsent =
    command.lentTo === undefined
      ? await containerConsent(command, dataDir)
      : { isGiven: command.containersOfOthers === true, needsCgroups: command.needsCgroups }
  if (consent.isGiven || isBackgroundNode(command)) await enterDelegatedScope()
  const options = workerOptions({ ...command, containersOfOthers: consent.isGiven, needsCgroups: consent.needsCgroups })
  const node = await serveWorker(options)
  await consent.remember?.().catch((error: unknown) => say(`the answer could not be saved: ${errorMessage(error)}`))
  const status = node.status()
  const isOpen = status.containersRefused === undefined
  reportReady(command, { peerId: node.peerId, addresses: node.addresses() }, [
    `worker ${node.peerId}`,
    `  runs ${node.platforms.join(' and ')}, ${node.slots} at a time, isolated by ${node.isolation}`,
    command.ownCluster === undefined ? audienceLine(status) : '  works for your own cluster',
    ...(isOpen ? ['  runs containers of other people too; --no-containers-of-others turns that off'] : []),
    ...containerNotice(status)
  ])
  const stopStatusUpdates = usesTextLogs(command) ? printStatusChanges(node, command.mdns || command.dht) : undefined
  let hasEndedLending = false
  void node.lendingEnded.then(() => {
    hasEndedLending = true
    process.kill(process.pid, 'SIGTERM')
  })
  rotateLog(dataDir)
  await serveUntilStopped({
    say,
    failed: node.failed,
    stopping: STOPPING,
    close: async hurry => {
      stopStatusUpdates?.()
      await node.close({ drain: true, hurry })
      if (hasEndedLending) await (await import('../../cluster/lender.ts')).cleanUpLending(dataDir)
    }
  })
}

async function runWorkerPool(command: WorkerCommand, count: number): Promise<void> {
  const { serveWorkerPool } = await import('../../api/worker-pool.ts')
  const pool = await serveWorkerPool(count, workerOptions(command))
  const members = pool.workers.map(({ node, dataDir }) => ({
    peerId: node.peerId,
    addresses: node.addresses(),
    dataDir
  }))
  reportReady(
    command,
    { peerId: members[0]?.peerId ?? '', addresses: members[0]?.addresses ?? [], crew: members },
    members.map(({ peerId }) => `worker ${peerId}`)
  )
  await serveUntilStopped({
    say,
    failed: pool.failed,
    stopping: STOPPING,
    close: async hurry => await pool.close({ drain: true, hurry })
  })
}

const STATUS_POLL_MS = 2000

/** Prints status changes to the terminal. Returns a function that stops it. */
function printStatusChanges(node: WorkerNode, searches: boolean): () => void {
  const news = new WorkerNotices()
  const timer = setInterval(() => {
    const seen = { status: node.status(), unreached: node.unreached(), searches }
    for (const line of news.next(seen, Date.now())) say(`  ${line}`)
  }, STATUS_POLL_MS)
  return () => clearInterval(timer)
}

function workerOptions(command: WorkerCommand): ServedWorkerOptions {
  const { ownCluster, creditLimit, memory, faults = {} } = command
  return {
    ...nodeOptions(command, 'worker'),
    dataDir: resolve(command.data ?? dataDirectory('worker')),
    ...pick(command, ['slots', 'cores', 'priceLevel', 'operator']),
    ...pick(command, ['ownCluster', 'lentTo', 'publicNames', 'unsandboxedForOwner']),
    creditLimit: creditLimit === undefined ? undefined : parseByc(creditLimit),
    name: command.name ?? ownCluster?.name,
    memoryMiB: memory === undefined ? undefined : Math.round(memory * 1024),
    own: [...(command.own ?? []), ...(ownCluster?.coordinator === undefined ? [] : [ownCluster.coordinator.peer])],
    allowProcessIsolation: command.allowProcessIsolation === true,
    ...ownerOptions(command),
    hook: count => faultyWorker(faults, systemRandom, count)
  }
}

/** A local-cluster worker has no owner limits unless --config is given. */
function ownerOptions({ config, profile, simulate }: WorkerCommand): Pick<ServedWorkerOptions, 'ownerSettings'> {
  if (profile === 'local' && config === undefined) return {}
  const known = PROFILES.find(name => name === profile)
  return { ownerSettings: { file: config, profile: known, simulate } }
}
