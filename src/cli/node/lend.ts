import { existsSync } from 'node:fs'
import { homedir } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import { BUNDLE_COMMAND } from '../../model/bundle.ts'
import type { Command } from 'commander'
import { applyLending, findBorrower, isOutdated, requireFreeWorker, runningWorkerStatus } from '../../cluster/lender.ts'
import { localWorkerStatus } from '../../cluster/own-machine.ts'
import { NightshiftError } from '../../model/errors.ts'
import { coordinatorLabel, publicNameOf } from '../../model/invitation.ts'
import { machineName } from '../../model/machine.ts'
import { type Borrower, hasSameNames, type Lending, readLending } from '../../node/lending.ts'
import { MAX_WEIGHT } from '../../model/owner-rules.ts'
import { changeSettings, settingsFile, withSetting } from '../../node/owner-settings.ts'
import { readOwnerRules } from '../../node/owner-watch.ts'
import { readWallet } from '../../node/wallet-file.ts'
import { containerNotice } from '../../node/worker-notices.ts'
import { present, reasonText, roundedAmount } from '../../util/format.ts'
import { claimMachineRoot, dataDirectory } from '../../util/paths.ts'
import { labWeightOf } from '../../worker/owner/weights.ts'
import type { WorkerStatus } from '../../worker/reports.ts'
import { addCommand, type Run, withOutput } from '../options.ts'
import { type CommandOptions, printResult, printRows, say } from '../output.ts'
import { readSecret } from '../user-input.ts'
import { askAboutContainers } from './container-consent.ts'
import { requireNodeBinaries } from '../../cluster/missing-node.ts'
import { refusalOf } from '../../model/restriction.ts'

export function define(command: Command, run: Run): void {
  withOutput(command)
    .argument('[invitation]', 'what "nightshift invite" printed; without it, resumes lending after "down"')
    .option('--containers-of-others', "run this coordinator's containers; a malicious one can freeze this machine")
    .option('--no-containers-of-others', "refuse this coordinator's containers")
    .option('--name <name>', 'display name of this machine; default: its hostname')
    .option('--public-name <name>', "rank your hours on the labs' public pages under this name; '' ends that")
    .option('--team <name>', "add your hours to a team on those pages; '' leaves it")
    .action(run(lend))
  addCommand(command, 'list', 'list the coordinators that this machine lends to').action(run(list))
  addCommand(
    command,
    'weight <coordinator> <weight>',
    `set a coordinator's share of this machine, from 1 (default) to ${MAX_WEIGHT}`
  ).action(run(setWeight))
  addCommand(command, 'remove <coordinator>', 'stop lending to a coordinator, by name or id').action(run(remove))
}

interface LendCommand extends CommandOptions {
  readonly containersOfOthers?: boolean
  readonly name?: string
  readonly publicName?: string
  readonly team?: string
}

type Consent = Pick<Borrower, 'containers' | 'needsCgroups'>

async function lend(given: string | undefined, command: LendCommand): Promise<void> {
  claimMachineRoot()
  await requireFreeWorker()
  const before = await currentLending()
  if (given === undefined && (before.coordinators.length === 0 || command.containersOfOthers !== undefined))
    throw new NightshiftError('NS_E_USAGE', 'this needs an invitation', {
      remedy: 'ask the coordinator\'s operator for what "nightshift invite" prints'
    })
  const text = given === '-' ? await readSecret('invitation') : given
  const accepted = text === undefined ? undefined : await accept(text, before, command)
  const lending: Lending = {
    name: machineName(command.name ?? before.name ?? '') || undefined,
    publicName: publicNameOf(command.publicName ?? before.publicName),
    team: publicNameOf(command.team ?? before.team),
    coordinators: withBorrower(before.coordinators, accepted?.borrower)
  }
  if (command.output !== 'json') await announceStart(!hasSameNames(lending, before))
  await applyLending(lending)
  await requireNodeBinaries(dataDirectory('worker'))
  const status = await localWorkerStatus(accepted?.borrower.peer)
  if (status === undefined)
    throw new NightshiftError('NS_E_NO_WORKER', 'the worker has ended', { remedy: '"nightshift doctor" says why' })
  const hasConsent = lending.coordinators.some(({ containers }) => containers === true)
  printResult(
    command.output,
    { coordinators: lending.coordinators, worker: status },
    ...lending.coordinators.flatMap(borrower => borrowerLines(borrower, status)),
    // Without any consent, the lines above have said so.
    ...containerNotice(hasConsent ? status : { ...status, containersRefused: undefined }),
    isOutdated(await runningWorkerStatus()) &&
      '  its service runs an earlier release from elsewhere; "nightshift service install worker" changes that',
    status.reason !== undefined && `  right now: ${reasonText(status.reason)}`,
    '',
    pathHint(),
    '  nightshift status                  what runs, your limits and your earnings',
    '  nightshift open --worker           the same, in your browser',
    '  nightshift config list             your limits; "nightshift node pause 2h" pauses',
    status.rules?.memberJobs === true &&
      "  nightshift config set memberJobs false    only the labs' own jobs; now other volunteers' may run too",
    accepted?.spending === true && '  nightshift login INVITATION        spend your earnings there',
    '  nightshift service install worker  go on after a reboot',
    '  nightshift down                    stop; "nightshift lend" starts again'
  )
}

/** A bundle's command is on the PATH only from the next login, if its directory is new. */
function pathHint(): string | false {
  const isOnPath = (process.env['PATH'] ?? '').split(delimiter).some(dir => existsSync(join(dir, 'nightshift')))
  if (isOnPath || !existsSync(join(homedir(), BUNDLE_COMMAND))) return false
  return `  export PATH="$HOME/${dirname(BUNDLE_COMMAND)}:$PATH"    first, so that your shell finds the commands below`
}

async function announceStart(isRenamed: boolean): Promise<void> {
  const status = await runningWorkerStatus()
  if ((status?.running.length ?? 0) === 0) say('starting …')
  else if (isRenamed || isOutdated(status))
    say('a new name or release restarts the worker; its running tasks get half a minute to finish …')
}

async function currentLending(): Promise<Lending> {
  return (await readLending(dataDirectory('worker'))) ?? { coordinators: [] }
}

/** Checks the invitation with its coordinator, and gets the owner's answer about containers. */
async function accept(
  text: string,
  { coordinators }: Lending,
  command: LendCommand
): Promise<{ readonly borrower: Borrower; readonly spending: boolean }> {
  const { checkInvitation, moveLogin } = await import('../../sdk/login.ts')
  const { id, name, description, peer, addresses, spending } = await checkInvitation(text)
  await moveLogin({ peer, addresses })
  const known = coordinators.find(borrower => borrower.peer === peer)
  if (description !== undefined && command.output !== 'json')
    say(`${coordinatorLabel(peer, name)} says: ${description}`)
  const consent = await consentFor(coordinatorLabel(peer, name), known ?? {}, command)
  return { borrower: { name, description, peer, invitation: id, addresses: [...addresses], ...consent }, spending }
}

async function consentFor(label: string, saved: Consent, command: LendCommand): Promise<Consent> {
  if (command.containersOfOthers !== undefined) return { containers: command.containersOfOthers }
  if (saved.containers !== undefined) return { containers: saved.containers, needsCgroups: saved.needsCgroups }
  if (command.output === 'json' || !process.stdin.isTTY) return {}
  const { checkContainers } = await import('../../runtime/containers/container-check.ts')
  const check = await checkContainers()
  const containers = await askAboutContainers(check, label)
  return containers === true && !check.isSampled ? { containers, needsCgroups: true } : { containers }
}

/** Replaces the entry of the same coordinator, or else appends. */
function withBorrower(coordinators: readonly Borrower[], added: Borrower | undefined): Borrower[] {
  if (added === undefined) return [...coordinators]
  if (!coordinators.some(({ peer }) => peer === added.peer)) return [...coordinators, added]
  return coordinators.map(known => (known.peer === added.peer ? added : known))
}

function borrowerLines({ peer, name, containers }: Borrower, status: WorkerStatus): readonly string[] {
  const state = connectionText(peer, status)
  return present(
    `this machine lends to ${coordinatorLabel(peer, name)}: ${state}`,
    containers === true
      ? status.containersRefused === undefined && '  runs its containers; --no-containers-of-others ends that'
      : '  runs none of its containers; to allow them: nightshift lend INVITATION --containers-of-others'
  )
}

function connectionText(peer: string, status: WorkerStatus | undefined): string {
  if (status?.lentTo === undefined) return 'stopped'
  const session = status.coordinators.find(coordinator => coordinator.peer === peer)
  if (session?.rejection !== undefined) return `takes no work: ${reasonText(session.rejection)}`
  const refusal = session && refusalOf(session)
  if (refusal !== undefined) return `refused: ${reasonText(refusal)}`
  return session?.admitted === true ? 'connected' : 'not connected'
}

async function list({ output }: CommandOptions): Promise<void> {
  const { coordinators } = await currentLending()
  const status = await runningWorkerStatus()
  const accounts = (await readWallet(dataDirectory('worker')))?.coordinators ?? []
  // invalid settings must not hide the list
  const rules = await readOwnerRules(settingsFile({})).catch(() => undefined)
  const rows = coordinators.map(borrower => ({
    ...borrower,
    weight: labWeightOf({ owner: { rules } }, borrower.peer),
    containers: borrower.containers === true,
    state: connectionText(borrower.peer, status),
    earned: accounts.find(({ coordinator }) => coordinator === borrower.peer)?.earned ?? '0'
  }))
  printRows(output, 'coordinators', rows, {
    coordinator: row => coordinatorLabel(row.peer, row.name),
    containers: row => (row.containers ? 'yes' : 'no'),
    weight: row => String(row.weight),
    earned: row => `${roundedAmount(row.earned)} BYC`,
    state: row => row.state,
    description: row => row.description ?? ''
  })
}

async function setWeight(named: string, text: string, { output }: CommandOptions): Promise<void> {
  const { coordinators } = await currentLending()
  const chosen = findBorrower(coordinators, named)
  if (!/^[1-9]\d*$/.test(text) || Number(text) > MAX_WEIGHT)
    throw new NightshiftError('NS_E_USAGE', `a weight is a whole number from 1 to ${MAX_WEIGHT}, not "${text}"`, {
      remedy: 'raise the weights of the others, or stop lending to this one with "nightshift lend remove"'
    })
  const rules = await changeSettings({}, settings => withSetting(settings, ['weights', chosen.peer], Number(text)))
  const rows = coordinators.map(({ peer, name }) => ({ peer, name, weight: labWeightOf({ owner: { rules } }, peer) }))
  const total = rows.reduce((sum, { weight }) => sum + weight, 0)
  printRows(output, 'coordinators', rows, {
    coordinator: row => coordinatorLabel(row.peer, row.name),
    weight: row => String(row.weight),
    'share while all have work': row => `${Math.round((100 * row.weight) / total)} %`
  })
}

async function remove(named: string, { output }: CommandOptions): Promise<void> {
  const before = await currentLending()
  const removed = findBorrower(before.coordinators, named)
  const coordinators = before.coordinators.filter(borrower => borrower !== removed)
  const isBusy = await applyLending({ ...before, coordinators }, { start: false, freesDisk: true })
  printResult(
    output,
    { removed, coordinators },
    `this machine no longer lends to ${coordinatorLabel(removed.peer, removed.name)}; your earnings there are kept`,
    isBusy && '  running tasks are finished first; "nightshift down" ends them'
  )
}
