import { type Command, InvalidArgumentError } from 'commander'
import { findCoordinator } from '../../sdk/client/connect.ts'
import type { MachineRecord, MachineView } from '../../coordinator/reports/views.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { publicNamesText } from '../../model/lab-page.ts'
import { counted, shortPeer } from '../../model/labels.ts'
import { verifySignature } from '../../protocol/signing.ts'
import { checkEvidence, type Evidence, readEvidence } from '../../verification/evidence.ts'
import { readUserTextFile } from '../../fs/read-text.ts'
import { addCommand, coordinatorCommands, type Run } from '../options.ts'
import { type Columns, type CommandOptions, EXIT, type Format, printResult, printRows, say } from '../output.ts'
import { formatBytes, formatDuration, formatTime, reasonText, roundedAmount } from '../../util/format.ts'
import { defineOwnerCommands } from './node-owner.ts'
import { describeRestriction } from '../../model/restriction.ts'
import { versionText } from '../../model/versions.ts'
import { type SharedAddress, sharedAddressRemedy, sharedAddressText } from '../../model/shared-address.ts'
import { isObject, tryParseJson } from '../../util/json.ts'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import type { RefusedMachine } from '../../model/admission.ts'

export function define(node: Command, run: Run): void {
  const command = coordinatorCommands(node)
  command('list', 'list workers with their state and load')
    .option('--show <columns>', 'comma-separated column sets: capacity, offers, reputation', columnSets)
    .action(run(list))
  command('describe <peer>', "show a worker's details, strikes and evidence").action(run(describe))
  command('admit [peer...]', 'let in workers that have no invitation; without arguments, list them').action(run(admit))
  command('own <peer>', 'mark a worker as your own: trusted and unbilled')
    .option('--remove', 'remove the mark')
    .action(run(own))
  command('dismiss <peer>', 'stop assigning work to a worker; running tasks finish')
    .option('--now', 'reassign its running tasks immediately')
    .option('--remove', 'undo the dismissal')
    .action(run(dismiss))
  command('vouch <peer...>', 'let workers that share an address check each other')
    .option('--remove', 'count them by their address again')
    .action(run(vouch))
  command('pardon <peer>', "lift a worker's strikes, bans and exclusions").action(run(pardon))
  addCommand(node, 'verify <file>', 'verify evidence against a worker, offline').action(run(verifyEvidence))
  defineOwnerCommands(node, run)
  addCommand(node, 'doctor', 'alias of "nightshift doctor"')
    .option('--data <dir>', 'node data directory; default: all your nodes on this machine')
    .action(run(async (command: CommandOptions) => (await import('../doctor.ts')).doctor(command)))
}

const WORKER: Columns<MachineView> = {
  worker: ({ peer }) => shortPeer(peer),
  name: ({ name }) => name,
  state: node => `${stateOf(node)}${node.connected ? '' : awayText(node)}`
}
const EARNED: Columns<MachineView> = { earned: ({ earned }) => `${roundedAmount(earned)} BYC` }
const RESULTS: Columns<MachineView> = {
  accepted: ({ accepted }) => String(accepted),
  strikes: ({ strikes }) => String(strikes),
  evidence: ({ evidence }) => (evidence === 0 ? '' : String(evidence))
}
const MACHINE_COLUMNS: Columns<MachineView> = {
  ...WORKER,
  platforms: ({ platforms }) => platforms.join(' '),
  isolation: ({ isolation }) => isolation,
  cores: ({ cores }) => String(cores),
  slots: ({ slots }) => String(slots),
  running: ({ running }) => String(running),
  accepted: ({ accepted }) => String(accepted)
}
const COLUMN_SETS = {
  capacity: {
    platforms: ({ platforms }) => platforms.join(' '),
    cores: ({ cores }) => String(cores),
    memory: ({ memoryMiB }) => mebibytes(memoryMiB),
    disk: ({ diskMiB }) => mebibytes(diskMiB),
    gpus: ({ gpus }) => gpus.join(', '),
    cpu: ({ cpuModel, arch }) => `${cpuModel} ${arch}`.trim(),
    speed: ({ speed }) => (speed === 0 ? '' : String(speed)),
    bandwidth: ({ bandwidth }) => (bandwidth === 0 ? '' : `${formatBytes(bandwidth)}/s`)
  },
  offers: {
    slots: ({ slots }) => String(slots),
    running: ({ running }) => String(running),
    price: ({ priceLevel }) => (priceLevel === 0 ? '' : `${priceLevel / 10} %`),
    'free for': ({ freeUntil }) => (freeUntil === undefined ? '' : formatDuration(Math.max(0, freeUntil - Date.now()))),
    operator: ({ operator }) => operator,
    why: ({ suspended, refusal }) => (refusal ?? suspended)?.code ?? ''
  },
  reputation: { ...RESULTS, trusted: ({ trusted }) => (trusted ? 'yes' : ''), ...EARNED }
} satisfies Readonly<Record<string, Columns<MachineView>>>
type ColumnSet = keyof typeof COLUMN_SETS

function columnSets(text: string): readonly ColumnSet[] {
  const names = text.split(',').map(name => name.trim())
  if (names.every((name): name is ColumnSet => Object.hasOwn(COLUMN_SETS, name))) return names
  throw new InvalidArgumentError(`It must be some of ${Object.keys(COLUMN_SETS).join(', ')}.`)
}

/** JSON output has all fields, regardless of `--show`. */
async function list(command: CommandOptions & { readonly show?: readonly ColumnSet[] }): Promise<void> {
  const {
    machines: nodes,
    sharedAddress,
    refused = 0
  } = await (
    await findCoordinator(command.data)
  ).get<{ machines: readonly MachineView[]; sharedAddress?: SharedAddress; refused?: number }>('/v1/computing/machines')
  const sets = command.show?.map((name): Columns<MachineView> => COLUMN_SETS[name])
  // the user's own machines are neither paid nor verified
  const usual = nodes.every(({ own }) => own) ? MACHINE_COLUMNS : { ...MACHINE_COLUMNS, ...RESULTS, ...EARNED }
  printRows(command.output, 'nodes', nodes, {
    ...(sets === undefined ? usual : sets.reduce((all, set) => ({ ...all, ...set }), WORKER)),
    ...(nodes.some(({ outdated }) => outdated) && { version: versionText }),
    ...(nodes.some(node => publicNamesText(node) !== '') && { 'public name': publicNamesText })
  })
  if (sharedAddress !== undefined) say(`${sharedAddressText(sharedAddress)}; ${sharedAddressRemedy(sharedAddress)}`)
  if (refused > 0) say(`refused ${counted(refused, 'machine')} without an invitation; see "nightshift node admit"`)
}

const REFUSED_COLUMNS: Columns<RefusedMachine> = {
  worker: ({ peer }) => peer,
  name: ({ name }) => name,
  address: ({ host }) => host ?? '',
  'last refused': ({ at }) => formatTime(at)
}

async function admit(peers: readonly string[], command: CommandOptions): Promise<void> {
  const client = await findCoordinator(command.data)
  if (peers.length === 0) {
    const { machines } = await client.get<{ machines: readonly RefusedMachine[] }>('/v1/computing/refused-machines')
    return printRows(command.output, 'refused', machines, REFUSED_COLUMNS)
  }
  for (const peer of peers) await setMark(client, peer, 'admitted', true)
  const lines = peers.map(peer => `${peer} gets work from now on; its results are checked as usual`)
  printResult(command.output, { peers, admitted: true }, ...lines)
}

function stateOf({ dismissed, banned, own, trusted, connected, vouched }: MachineView): string {
  if (dismissed) return connected ? 'dismissed' : 'dismissed, away'
  if (own) return connected ? 'yours' : 'yours, away'
  if (banned) return 'banned'
  if (vouched === true && !trusted) return connected ? 'vouched' : 'vouched, away'
  return trusted && connected ? 'trusted' : connected ? 'connected' : 'away'
}

function awayText({ since }: MachineView): string {
  return since === undefined ? '' : ` for ${formatDuration(Date.now() - since)}`
}

function mebibytes(mib: number): string {
  return mib === 0 ? '' : formatBytes(mib * 1024 * 1024)
}

/** JSON has the evidence itself, for `node verify`. */
async function describe(peer: string, command: CommandOptions): Promise<void> {
  const client = await findCoordinator(command.data)
  const record = await client.get<MachineRecord>(`/v1/computing/machines/${encodeURIComponent(peer)}`)
  const { machine, passes, incidents, evidence } = record
  printResult(
    command.output,
    record,
    `worker ${machine.peer}${machine.name === '' ? '' : `, ${machine.name}`}: ` +
      `${stateOf(machine)}${sinceText(machine)}, ` +
      `${counted(machine.strikes, 'strike')}, earned ${roundedAmount(machine.earned)} BYC`,
    machine.version !== undefined && `  version ${versionText(machine)}`,
    ...restrictionLines(machine),
    ...Object.entries(passes).map(([app, count]) => `  ${counted(count, 'result')} verified for ${app}`),
    ...incidents.map(
      ({ at, jobId, chunk, reason }) => `  struck ${formatTime(at)} ${jobId}/${chunk}: ${reasonText(reason)}`
    ),
    ...evidence.map(piece => `  evidence: ${evidenceText(piece)}`)
  )
}

/** The time is that of the connection, not of a ban or dismissal. */
function sinceText({ since, connected, banned, dismissed }: MachineView): string {
  if (since === undefined) return ''
  return `${banned || dismissed ? `, ${connected ? 'connected' : 'offline'}` : ''} since ${formatTime(since)}`
}

function restrictionLines({ peer, restrictions }: MachineView): readonly string[] {
  if (restrictions.length === 0) return []
  return [...restrictions.map(one => `  ${describeRestriction(one)}`), `  to lift that: nightshift node pardon ${peer}`]
}

async function pardon(peer: string, command: CommandOptions): Promise<void> {
  const client = await findCoordinator(command.data)
  const { machine } = await client.post<MachineRecord>(`/v1/computing/machines/${encodeURIComponent(peer)}/pardon`)
  const next = machine.dismissed
    ? `It stays dismissed until "nightshift node dismiss ${machine.peer} --remove"`
    : 'It gets work again, and its results are checked as usual'
  printResult(command.output, { peer: machine.peer, pardoned: true }, `${peer} has no strikes or bans now. ${next}`)
}

async function dismiss(
  peer: string,
  command: CommandOptions & { readonly now?: boolean; readonly remove?: boolean }
): Promise<void> {
  const client = await findCoordinator(command.data)
  const isDismissed = command.remove !== true
  await setMark(client, peer, 'dismissed', isDismissed, { atOnce: command.now === true })
  const { machines } = await client.get<{ machines: readonly MachineView[] }>('/v1/computing/machines')
  const remaining = machines
    .filter(machine => machine.peer.endsWith(peer) || machine.name === peer)
    .flatMap(restrictionLines)
  const again = remaining.length === 0 ? 'gets work again' : 'is no longer dismissed, but it is'
  printResult(
    command.output,
    { peer, dismissed: isDismissed },
    isDismissed ? `${peer} gets no more work from here` : `${peer} ${again}`,
    ...remaining
  )
}

async function vouch(peers: readonly string[], command: CommandOptions & { readonly remove?: boolean }): Promise<void> {
  const client = await findCoordinator(command.data)
  const isVouched = command.remove !== true
  for (const peer of peers) await setMark(client, peer, 'vouched', isVouched)
  const effect = isVouched ? 'counts as a host of its own; its results are checked as usual' : 'counts by its address'
  printResult(command.output, { peers, vouched: isVouched }, ...peers.map(peer => `${peer} ${effect}`))
}

async function own(peer: string, command: CommandOptions & { readonly remove?: boolean }): Promise<void> {
  const client = await findCoordinator(command.data)
  await setMark(client, peer, 'own', command.remove !== true)
  printResult(
    command.output,
    { peer, own: command.remove !== true },
    command.remove === true
      ? `${peer} is treated like any other worker from now on`
      : `${peer} is yours: its results are trusted, one in a hundred is checked, and its work costs nothing`
  )
}

async function setMark(client: Nightshift, peer: string, mark: string, isSet: boolean, body?: object): Promise<void> {
  const path = `/v1/computing/machines/${encodeURIComponent(peer)}/${mark}`
  await (isSet ? client.put(path, body) : client.delete(path))
}

/** Takes the JSON of `node describe`, or evidence alone. */
export async function verifyEvidence(file: string, { output }: { readonly output: Format }): Promise<number> {
  const checked = piecesOf(await readUserTextFile(file), file).map(piece => {
    try {
      const evidence = readEvidence(piece)
      checkEvidence(evidence, { verify: verifySignature })
      return { ok: true, found: evidenceText(evidence) }
    } catch (error) {
      return { ok: false, found: errorMessage(error) }
    }
  })
  printResult(output, { checked }, ...checked.map(({ ok, found }) => `${ok ? 'ok' : 'NO'}  ${found}`))
  return checked.every(({ ok }) => ok) ? EXIT.done : EXIT.verification
}

function piecesOf(text: string, file: string): readonly unknown[] {
  const value = tryParseJson(text)
  if (value === undefined) throw new NightshiftError('NS_E_USAGE', `${file} is not JSON`)
  const evidence = isObject(value) ? (value['evidence'] ?? value) : value
  return Array.isArray(evidence) ? evidence : [evidence]
}

function evidenceText({ jobId, chunk, coordinator, accused, witness }: Evidence): string {
  const by = witness.worker === coordinator ? 'the coordinator itself' : shortPeer(witness.worker)
  return (
    `${shortPeer(accused.worker)} signed ${accused.resultHash.slice(0, 12)} for ${jobId}/${chunk} ` +
    `of ${shortPeer(coordinator)}, ${by} signed ${witness.resultHash.slice(0, 12)}; ` +
    'one of them is wrong, and running the chunk again shows which'
  )
}
