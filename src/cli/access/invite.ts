import { resolve } from 'node:path'
import type { Command } from 'commander'
import { runningNode, startBackgroundNode } from '../../cluster/node-process.ts'
import { ensurePrivateDirectory } from '../../fs/private-directory.ts'
import { privateCoordinatorError } from '../../model/invitation.ts'
import { readOwnCluster } from '../../node/own-cluster.ts'
import { chooseCoordinator } from '../../sdk/client/chosen-coordinator.ts'
import { findCoordinator, ifCoordinatorRunning } from '../../sdk/client/connect.ts'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import type { InvitationView } from '../../service/invitations.ts'
import { timeText } from '../../util/format.ts'
import { claimMachineRoot, dataDirectory } from '../../util/paths.ts'
import { addCommand, parseDurationOption, repeatable, type Run, withCoordinator, withOutput } from '../options.ts'
import { type CommandOptions, printResult, printRows, say } from '../output.ts'
import { NightshiftError } from '../../model/errors.ts'
import { quoted } from '../../model/shell-word.ts'
import { type LabOptions, namesLabOptions, rememberLabOptions, withLabOptions } from '../node/lab-options.ts'

const PATH = '/v1/auth/invitations'

export function define(command: Command, run: Run): void {
  withCoordinator(withOutput(command))
    .option('--name <name>', "the coordinator's name, which volunteers see; default: the last one, or the hostname")
    .option('--description <text>', 'what volunteers will work on, in up to 500 characters; default: the last one')
    .option('--expires <time>', 'how long it can be accepted, like 30d; default: until revoked', parseDurationOption)
    .option('--no-spending', 'volunteers can lend, but not log in to spend their earnings')
    .option('--address <host:port>', 'address to try first, such as a DNS name; repeatable', repeatable)
    .option('--web', 'serve a public page where anyone can lend a browser tab, and print its link')
    .option('--url <url>', 'where a reverse proxy serves that page; implies --web')
    .allowExcessArguments(false)
    .action(run(invite))
  withLabOptions(command)
  withCoordinator(addCommand(command, 'list', 'list the invitations')).action(run(list))
  withCoordinator(addCommand(command, 'revoke <id>', 'stop an invitation from being accepted')).action(run(revoke))
}

interface InviteCommand extends CommandOptions, LabOptions {
  readonly name?: string
  readonly description?: string
  /** milliseconds */
  readonly expires?: number
  readonly spending: boolean
  readonly address?: readonly string[]
  readonly web?: boolean
  readonly url?: string
}

async function invite(command: InviteCommand): Promise<void> {
  const { output, name, description, expires, spending, address, web, url } = command
  const client = await coordinatorToInviteTo(command)
  const made = await client.post<InvitationView>(PATH, {
    name,
    description,
    lifeMs: expires,
    spending,
    addresses: address,
    web,
    url
  })
  printResult(output, made, made.link ?? made.invitation)
  if (output === 'json') return
  if (made.link === undefined) explainInvitation(made)
  else explainLink(made)
  if (url === undefined) await warnIfUnreachable(made)
}

function explainInvitation(made: InvitationView): void {
  say(`Pass this line on, or publish it. Volunteers lend a machine to ${made.name} with:`)
  say('  nightshift lend INVITATION')
  if (made.spending) say('  nightshift login INVITATION      later, to spend their earnings here')
  say(`It gives no access to files. "nightshift invite revoke ${made.id}" ends it.`)
}

function explainLink({ name, id }: InvitationView): void {
  say(`Pass this link on, or publish it. On that page, anyone can lend a browser tab or a Linux machine to ${name}.`)
  say('  nightshift page about FILE      describe your work, in Markdown')
  say("  nightshift page show JOB        show a job's progress")
  say('  nightshift page download FILE   offer Linux volunteers what "nightshift bundle" makes')
  say(
    `It gives no access to files. "nightshift invite revoke ${id}" ends this invitation; the page closes with the last.`
  )
}

/** The coordinator that commands use. If there is none, a public one is started in the background. */
async function coordinatorToInviteTo(command: InviteCommand): Promise<Nightshift> {
  const { data } = command
  const found = await ifCoordinatorRunning(findCoordinator(data))
  if (found?.isElsewhere === true && namesLabOptions(command))
    throw new NightshiftError('NS_E_USAGE', "the coordinator's options can be changed only on its machine", {
      remedy: 'run this there'
    })
  if (found?.isElsewhere === true) return found
  const dataDir = found?.dataDir ?? resolve(data ?? dataDirectory('coordinator'))
  const isRunning = found !== undefined && (await runningNode('coordinator', dataDir)) !== undefined
  if (isRunning && !namesLabOptions(command)) return found
  if ((await readOwnCluster(dataDir))?.ownOnly === true) throw privateCoordinatorError()
  if (data === undefined) claimMachineRoot()
  await rememberLabOptions(dataDir, command)
  if (isRunning) return await findCoordinator(dataDir)
  await ensurePrivateDirectory(dataDir)
  await startBackgroundNode('coordinator', dataDir)
  if (data === undefined && found === undefined) await chooseCoordinator('own')
  const stop = data === undefined ? 'nightshift down' : `nightshift down --data ${quoted(data)}`
  say(`started a public coordinator in the background; "${stop}" stops it`)
  return await findCoordinator(dataDir)
}

/** An invitation is for strangers, so addresses that work only in this network deserve a warning. */
async function warnIfUnreachable({ invitation, link }: InvitationView): Promise<void> {
  const [{ readInvitation }, { endpointOf, parseAddresses, scopeOf }] = await Promise.all([
    import('../../network/invitation.ts'),
    import('../../network/addresses.ts')
  ])
  const ips = parseAddresses(readInvitation(invitation).addresses).map(address => endpointOf(address)?.ip)
  if (ips.some(ip => ip === undefined || scopeOf(ip) === 'public')) return
  say(`It works only inside this network (${ips.join(', ')}). For others, forward the coordinator's port and add`)
  // a relay carries no tabs
  say(`--address HOST:PORT, or run the coordinator with --upnp${link === undefined ? ' or --peer RELAY' : ''}.`)
}

async function list({ data, output }: CommandOptions): Promise<void> {
  const client = await findCoordinator(data)
  const { invitations } = await client.get<{ readonly invitations: readonly InvitationView[] }>(PATH)
  const time = (ms: number): string => timeText(new Date(ms).toISOString())
  printRows(output, 'invitations', invitations, {
    id: row => row.id,
    name: row => row.name,
    spending: row => (row.spending ? 'yes' : 'no'),
    ...(invitations.some(({ link }) => link !== undefined) ? { link: (row: InvitationView) => row.link ?? '' } : {}),
    created: row => time(row.createdAt),
    expires: ({ revoked, expiresAt }) => (revoked ? 'revoked' : expiresAt === undefined ? 'never' : time(expiresAt))
  })
}

async function revoke(id: string, { data, output }: CommandOptions): Promise<void> {
  const client = await findCoordinator(data)
  const openingPage = async (): Promise<readonly string[]> => {
    const { invitations } = await client.get<{ readonly invitations: readonly InvitationView[] }>(PATH)
    return invitations
      .filter(it => it.link !== undefined && !it.revoked && (it.expiresAt ?? Infinity) > Date.now())
      .map(it => it.id)
  }
  const before = await openingPage()
  await client.post(`${PATH}/${encodeURIComponent(id)}/revoke`)
  const pageOpenBy = await openingPage()
  const page =
    pageOpenBy.length > 0
      ? `  the public page stays open until these are revoked too: ${pageOpenBy.join(', ')}`
      : '  the public page is closed: until the next "invite --web", tabs cannot reconnect, but can export their keys'
  printResult(
    output,
    { revoked: id, ...(pageOpenBy.length < before.length && { pageOpenBy }) },
    `the invitation ${id} is revoked`,
    '  machines and users stay: "nightshift node dismiss" and "nightshift user change --disable" end that',
    pageOpenBy.length < before.length && page
  )
}
