import { setTimeout as delay } from 'node:timers/promises'
import type { Command } from 'commander'
import { TRUST_NOTICE } from '../../model/bundle.ts'
import { asNightshiftError } from '../../model/errors.ts'
import { coordinatorLabel } from '../../model/invitation.ts'
import type { Reachability } from '../../model/machine.ts'
import { counted, shortPeer } from '../../model/labels.ts'
import type { WorkerStatus } from '../../worker/reports.ts'
import { coordinatorOfflineText } from '../connection.ts'
import { LiveText } from '../progress.ts'
import { type Run, withOutput } from '../options.ts'
import { colours, type CommandOptions, print, printResult, say } from '../output.ts'
import { formatBytes, formatDuration, present, reasonText, roundedAmount } from '../../util/format.ts'
import { joinLines } from '../machine-lines.ts'
import { containerNotice } from '../../node/worker-notices.ts'
import { readNodes, type NodeStatus } from '../../cluster/node-status.ts'
import { describeRestriction, refusalOf } from '../../model/restriction.ts'
import { findMissingNode } from '../../cluster/missing-node.ts'
import { localNodeDirs } from '../../sdk/client/connect.ts'
import { machineAwayText, unreachedText } from '../../service/problems/checks.ts'
import { downloadText } from '../../model/download.ts'

export function define(command: Command, run: Run): void {
  withOutput(command)
    .option('--data <dir>', 'node data directory; default: all your nodes on this machine')
    .option('--watch', 'refresh every second')
    .action(run(status))
}

const WATCH_INTERVAL_MS = 1000

async function status(command: CommandOptions & { readonly watch?: boolean }): Promise<void> {
  if (command.watch !== true) {
    const nodes = await readNodes(command.data)
    printResult(command.output, nodes.length === 1 ? nodes[0] : { nodes }, ...nodes.flatMap(nodeLines))
    for (const dataDir of command.data === undefined ? localNodeDirs() : [command.data]) {
      const missing = await findMissingNode(dataDir)
      if (missing !== undefined) say(`${dataDir}: ${missing.message}\n  what to do: ${missing.remedy}`)
    }
    return
  }
  await watch(command.data)
}

/** Refreshes the status indefinitely, across node restarts. Fails only if the first poll fails. */
async function watch(dataDir: string | undefined): Promise<never> {
  const live = LiveText.on(process.stdout)
  const show = (text: string): void => {
    if (live === undefined) print(text)
    else live.show(text)
  }
  const poll = async (): Promise<string> => (await readNodes(dataDir)).flatMap(nodeLines).join('\n')
  show(await poll())
  for (let isOffline = false; ;) {
    await delay(WATCH_INTERVAL_MS)
    try {
      show(await poll())
      isOffline = false
    } catch (error) {
      if (!isOffline) show(coordinatorOfflineText(asNightshiftError(error).message))
      isOffline = true
    }
  }
}

function nodeLines(node: NodeStatus): string[] {
  const now = Date.now()
  const connectionLines = [
    ...node.unreached.flatMap(peer =>
      present(`  ${unreachedText(peer, now)}`, peer.remedy !== undefined && `    what to do: ${peer.remedy}`)
    ),
    ...(node.reachability.duplicates ?? []).flatMap(({ text, remedy }) => [
      colours.yellow(`  ${text}`),
      `    what to do: ${remedy}`
    ]),
    ...reachabilityLines(node.reachability, now)
  ]
  if (node.role === 'worker') return [...workerLines(node, now), ...connectionLines]
  const { condition, problems = [] } = node
  // these have lines of their own
  const shown = ['MACHINE_AWAY', 'PEER_UNREACHED', condition?.code]
  return present(
    `coordinator ${shortPeer(node.peerId)}, version ${node.version}, up for ${formatDuration(node.uptimeMs)}`,
    `  ${counted(node.workers, 'worker')} connected, ${counted(node.jobs, 'job')} known`,
    ...node.away.map(machine => `  away: ${machineAwayText(machine, now)}`),
    condition !== undefined && colours.yellow(`  ${condition.code}: ${condition.text}`),
    ...problems
      .filter(({ code }) => !shown.includes(code))
      .flatMap(({ code, text, remedy }) => [colours.yellow(`  ${code}: ${text}`), `    what to do: ${remedy}`]),
    ...connectionLines,
    ...joinLines(node.addresses, node)
  )
}

const REACHABILITY = {
  true: 'others can dial this node',
  false: 'others cannot dial this node, as far as peers have tried; it uses outbound connections',
  unknown: 'not known yet whether others can dial this node: no peer has tried'
} as const

function reachabilityLines({ dialable, checkedAt, addresses, relay }: Reachability, now: number): string[] {
  const when = checkedAt === undefined ? '' : `, checked ${formatDuration(now - checkedAt)} ago`
  const lines = [`  reach: ${REACHABILITY[String(dialable) as keyof typeof REACHABILITY]}${when}`]
  for (const { address, dialable: answer, reason, by } of addresses)
    lines.push(
      `    ${address}: ` +
        `${answer === true ? 'yes' : answer === false ? 'no' : 'not known'}, ${reason} (says ${shortPeer(by)})`
    )
  if (relay !== undefined)
    lines.push(
      `  relay: others get here through ${shortPeer(relay.peer)}, ` +
        `reserved for another ${formatDuration(Math.max(0, relay.expires - now))}`
    )
  return lines
}

const MAX_LISTED_TASKS = 10

/** A worker's status screen: state, earnings, limits and next scheduled change. */
export function workerLines(status: WorkerStatus, now: number): string[] {
  const { allowance, capacity, seen, today, running, reason, until, price } = status
  const lines = [
    `worker ${shortPeer(status.peerId)}: ` +
      `${stateText(status)}${until === undefined ? '' : `, until ${clockText(until, now)}`}`
  ]
  if (reason !== undefined) lines.push(`  why: ${reasonText(reason)}`)
  lines.push(
    status.state === 'suspended'
      ? '  may use now: nothing; running tasks are suspended'
      : `  may use now: ${allowance.tasks} of ${counted(capacity.tasks, 'task')} at a time, ` +
          `${Math.round(allowance.cores * 10) / 10} of ${counted(capacity.cores, 'core')}, ` +
          `${mebibytes(allowance.memoryMiB)} of ${mebibytes(capacity.memoryMiB)}${allowance.gpus ? '' : ', no GPU'}`,
    `  the machine: ${allowance.inUse ? 'in use' : 'idle'}` +
      `${seen.inputIdleMs === undefined ? '' : `, touched ${formatDuration(seen.inputIdleMs)} ago`}, ` +
      `other programs take ${Math.round(seen.otherLoad)} %${seen.onBattery ? ', on battery' : ''}`,
    `  coordinators: ${coordinatorsText(status)}`,
    ...standingLines(status, now),
    ...upgradeLines(status),
    `  running: ${running.length === 0 ? 'nothing' : counted(running.length, 'task')}` +
      (status.queued > 0 ? `, ${status.queued} more wait` : '')
  )
  const ofMembers = new Set(status.jobs?.filter(({ isOfMember }) => isOfMember).map(({ job }) => job))
  for (const task of running.slice(0, MAX_LISTED_TASKS))
    lines.push(
      `    ${task.job} chunk ${task.chunk}, for ${formatDuration(task.runningMs)}, ` +
        (ofMembers.has(task.job) ? 'from a member of ' : 'from ') +
        coordinatorLabel(task.coordinator, status.coordinatorNames?.[task.coordinator])
    )
  if (running.length > MAX_LISTED_TASKS) lines.push(`    and ${running.length - MAX_LISTED_TASKS} more`)
  for (const download of status.downloads ?? []) lines.push(`    ${download.job} waits: ${downloadText(download)}`)
  lines.push(
    `  today: ${roundedAmount(today.earned)} BYC earned for ${counted(today.accepted, 'result')}, ${today.rejected}` +
      ` rejected${Number(status.pending) === 0 ? '' : `; ${roundedAmount(status.pending)} BYC are still to be paid`}`
  )
  if (price.trouble !== undefined)
    lines.push(`  no bids: ${reasonText(price.trouble.reason)}, ${formatDuration(now - price.trouble.at)} ago`)
  lines.push(`  limits: ${limitsText(status)}`, ...containerNotice(status))
  if (status.scheduleChangesAt !== undefined)
    lines.push(`  next change: ${clockText(status.scheduleChangesAt, now)}, by the schedule`)
  return lines
}

function stateText({ state }: WorkerStatus): string {
  if (state === 'suspended') return colours.yellow(state)
  return state === 'working' || state === 'ready' ? colours.green(state) : state
}

function coordinatorsText(status: WorkerStatus & { readonly unreached?: readonly unknown[] }): string {
  const { coordinators, coordinatorNames = {}, lentTo = [], unreached = [] } = status
  const label = (peer: string): string => coordinatorLabel(peer, coordinatorNames[peer])
  const connected = coordinators.map(view => {
    if (view.admitted) return label(view.peer)
    if (refusalOf(view) !== undefined) return `${label(view.peer)} (it has refused this machine)`
    return `${label(view.peer)} (no work from it: ${view.rejection?.text ?? 'it has not answered yet'})`
  })
  const away = lentTo.filter(lent => !coordinators.some(({ peer }) => peer === lent))
  const all = [...connected, ...away.map(peer => `${label(peer)} (not connected)`)]
  if (all.length > 0) return all.join(', ')
  return unreached.length > 0
    ? 'none connected; it keeps dialling'
    : 'none connected; name one with --peer, or wait for one on this network'
}

function standingLines({ coordinators, coordinatorNames = {} }: WorkerStatus, now: number): readonly string[] {
  return coordinators.flatMap(({ peer, restrictions = [], lastRejection: last }) => {
    const texts = restrictions.map(describeRestriction)
    if (last !== undefined)
      texts.push(`a result was rejected ${formatDuration(now - last.at)} ago: ${last.reason.text}`)
    return texts.map(text => colours.yellow(`    at ${coordinatorLabel(peer, coordinatorNames[peer])}, ${text}`))
  })
}

function upgradeLines({ upgrades = [], coordinatorNames = {} }: WorkerStatus): readonly string[] {
  return upgrades.flatMap(({ coordinator, version, lines }) => [
    colours.yellow(
      `  ${coordinatorLabel(coordinator, coordinatorNames[coordinator])} has the later release ${version}`
    ),
    lines.length === 0 ? '    ask the lab for its download' : `    ${TRUST_NOTICE} To upgrade, paste:`,
    ...lines.map(line => `      ${line}`)
  ])
}

function limitsText({ rules, seen }: WorkerStatus): string {
  if (rules === undefined) return 'none, all of the machine is lent'
  const { inUse, idle, traffic } = rules
  return [
    `in use ${rules.whenInUse === 'pause' ? 'nothing' : `${inUse.cpu} % CPU, ${inUse.memory} % memory`}`,
    `idle ${idle.cpu} % CPU, ${idle.memory} % memory`,
    `disk ${formatBytes(seen.diskBytes)} of ${rules.diskGib} GiB`,
    traffic === null
      ? `traffic ${formatBytes(seen.trafficBytes)} today`
      : `traffic ${formatBytes(seen.trafficBytes)} of ${traffic.gib} GiB in ${traffic.days} days`
  ].join('; ')
}

/** Formats a future time like "Mon 21:00 (in 25 h 3 min)". The weekday is omitted within 20 hours. */
function clockText(at: number, now: number): string {
  const isSoon = at - now <= 20 * 3600_000
  const time = new Date(at).toLocaleString('en-GB', {
    ...(isSoon ? {} : { weekday: 'short' }),
    hour: '2-digit',
    minute: '2-digit'
  })
  return `${time} (in ${formatDuration(at - now)})`
}

function mebibytes(value: number): string {
  return value < 1024 ? `${value} MiB` : `${(value / 1024).toFixed(1)} GiB`
}
