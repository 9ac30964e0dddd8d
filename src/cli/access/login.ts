import { mkdir } from 'node:fs/promises'
import type { Command } from 'commander'
import { ApiClient } from '../../sdk/client/api-client.ts'
import { chooseCoordinator } from '../../sdk/client/chosen-coordinator.ts'
import { connect, findCoordinator, hasLocalCoordinator } from '../../sdk/client/connect.ts'
import { type Endpoint, endpointFile, readLogin } from '../../api/endpoint.ts'
import { asNightshiftError, NightshiftError } from '../../model/errors.ts'
import { INVITATION_PREFIX, LOGIN_CODE_PREFIX } from '../../model/invitation.ts'
import { formatDuration } from '../../util/format.ts'
import { configDirectory, dataDirectory } from '../../util/paths.ts'
import { replaceFile } from '../../fs/replace-file.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { readUserTextFile } from '../../fs/read-text.ts'
import { readSecret } from '../user-input.ts'
import { repeatable, type Run, withOutput } from '../options.ts'
import { type CommandOptions, printResult, say } from '../output.ts'
import { promptLine } from '../prompt.ts'

const DEFAULT_PORT = 4800

export function define(command: Command, run: Run): void {
  if (command.name() === 'logout') return void withOutput(command).action(run(logout))
  withOutput(command)
    .argument(
      '[address]',
      'an invitation, a login code (- reads stdin), or an address like https://host:4800; default: the last one'
    )
    .option('--ca <file>', 'CA certificate to trust, for a self-signed coordinator')
    .option('--key-file <file>', 'read the API key from this file; default: prompt or stdin')
  if (command.name() === 'auth') return void command.action(run(auth))
  command
    .option('--new', "on the coordinator's machine: print a one-time code that logs another machine in")
    .option('--user <name>', 'with --new: the user to log in; default: you')
    .option('--address <host:port>', 'with --new: address to try first, such as a DNS name; repeatable', repeatable)
    .option('--data <dir>', 'data directory of the coordinator (with --new) or of the worker (with an invitation)')
    .action(run(loginOrNewCode))
}

interface LoginCommand extends CommandOptions {
  readonly ca?: string
  readonly keyFile?: string
  readonly new?: boolean
  readonly user?: string
  readonly address?: readonly string[]
}

async function loginOrNewCode(target: string | undefined, command: LoginCommand): Promise<void> {
  if (command.new === true && target === undefined) return await printLoginCode(command)
  const isLogin = (command.new ?? command.user ?? command.address) === undefined
  if (isLogin && target !== undefined) return await login(target, command)
  const last = isLogin && (command.keyFile ?? command.ca) === undefined ? await readLogin() : undefined
  if (last !== undefined) return await saveLogin(last, command, false)
  throw new NightshiftError('NS_E_USAGE', 'login takes an invitation, a code or an address; or else --new', {
    remedy: '"nightshift login --new" on the coordinator\'s machine prints a code, and the command to use it with'
  })
}

async function printLoginCode({ data, output, user, address }: LoginCommand): Promise<void> {
  const client = await findCoordinator(data)
  const made = await client.post<{ readonly code: string; readonly endsAt: number }>('/v1/auth/login_codes', {
    userId: user,
    addresses: address
  })
  printResult(
    output,
    made,
    'On the other machine, run:',
    `  echo ${made.code} | nightshift login -`,
    `  (works once, within ${formatDuration(made.endsAt - Date.now())}, and gives all rights of ${user ?? 'your user'})`
  )
}

/** `nightshift auth`: shows the current login. Without a working one, or with an address, it is `login`. */
async function auth(address: string | undefined, command: LoginCommand): Promise<void> {
  if (address !== undefined) return await login(address, command)
  if (command.keyFile !== undefined || command.ca !== undefined)
    throw new NightshiftError('NS_E_USAGE', '--key-file and --ca need an address', {
      remedy: 'run "nightshift auth ADDRESS" with these options'
    })
  try {
    const client = await findCoordinator()
    const user = await currentUser(client)
    printResult(command.output, { url: client.url, user }, `logged in to ${client.label} as ${user}`)
  } catch (error) {
    const { code, message } = asNightshiftError(error)
    if (!process.stdin.isTTY || !['NS_E_NO_COORDINATOR', 'NS_E_UNAUTHORIZED'].includes(code)) throw error
    say(message)
    const answer = await promptLine('Address of the coordinator to log in to (empty to cancel):')
    if (answer === undefined || answer === '') throw error
    await login(answer, command)
  }
}

async function currentUser(client: ApiClient): Promise<string> {
  return (await client.get<{ readonly user: { readonly id: string } }>('/v1/auth/user')).user.id
}

/** `nightshift login`: stores the address and key of a remote coordinator for later commands. */
async function login(target: string, command: LoginCommand): Promise<void> {
  await saveLogin(await endpointFor(target, command), command, target.includes(INVITATION_PREFIX))
}

/** @param isLender the user spends a worker's earnings */
export async function saveLogin(endpoint: Endpoint, command: CommandOptions, isLender: boolean): Promise<void> {
  const client = new ApiClient(endpoint)
  const user = await currentUser(client)
  const dir = configDirectory()
  await mkdir(dir, { recursive: true, mode: 0o700 })
  await replaceFile(endpointFile(dir), JSON.stringify(endpoint))
  await chooseCoordinator('login')
  printResult(
    command.output,
    { url: client.url, user },
    `logged in to ${client.label} as ${user}`,
    '  commands go there until "nightshift logout" or "nightshift up"',
    (await hasLocalCoordinator()) && '  the coordinator of this machine goes on running; --data DIR reaches it',
    isLender && '  jobs are paid from your earnings: "nightshift wallet balance" shows them'
  )
}

async function endpointFor(target: string, command: LoginCommand): Promise<Endpoint> {
  const text = (target === '-' ? await readSecret('login code') : target).trim()
  const isInvitation = text.startsWith(INVITATION_PREFIX)
  if (isInvitation || text.startsWith(LOGIN_CODE_PREFIX)) {
    const { logInAsLender, logInWithCode } = await import('../../sdk/login.ts')
    return isInvitation ? await logInAsLender(text, command.data ?? dataDirectory('worker')) : await logInWithCode(text)
  }
  // No host name has such a long label, and a join code must not be sent to a name server.
  if (target === '-' || /^(nsjoin\.|\w{40,}$)/.test(text))
    throw new NightshiftError('NS_E_INVITATION', 'this is no invitation or login code', {
      remedy: 'a join code cannot log in; "nightshift login --new" on the coordinator prints a code that can'
    })
  return await httpEndpoint(text, command)
}

async function httpEndpoint(address: string, { ca: caFile, keyFile }: LoginCommand): Promise<Endpoint> {
  const asked = urlOf(address)
  const ca = caFile === undefined ? undefined : await readUserTextFile(caFile)
  const token = (await readSecret(`API key for ${asked}`, keyFile)).trim()
  if (!/^[\w-]{1,256}$/.test(token))
    throw new NightshiftError('NS_E_USAGE', 'invalid API key format', {
      remedy: 'a key has letters and digits only; "nightshift key create NAME" on the coordinator\'s machine makes one'
    })
  const { url } = await connect({ url: asked, key: token, ca })
  return { url, token, ca }
}

const LOOPBACK_HOST = /^(localhost|127\.[\d.]+|\[::1\])(:|$)/

/** Plain HTTP would expose the key, so it is allowed only on loopback, where it is the default. */
function urlOf(address: string): string {
  const scheme = LOOPBACK_HOST.test(address) ? 'http' : 'https'
  const full = address.includes('://')
    ? address
    : `${scheme}://${/:\d+$/.test(address) ? address : `${address}:${DEFAULT_PORT}`}`
  const url = URL.canParse(full) ? new URL(full) : undefined
  if (url === undefined || !['http:', 'https:'].includes(url.protocol))
    throw new NightshiftError('NS_E_USAGE', `"${address}" is not a valid coordinator URL`, {
      remedy: 'write it like https://nights.example.org:4800'
    })
  if (url.protocol === 'http:' && !LOOPBACK_HOST.test(url.hostname))
    throw new NightshiftError('NS_E_USAGE', `${url.origin} would get your key without encryption`, {
      remedy: 'use https://; the operator of the coordinator turns it on with --api-listen and --tls-cert'
    })
  return url.origin
}

async function logout({ output }: CommandOptions): Promise<void> {
  const left = await readLogin().catch(() => undefined)
  await removeFile(endpointFile(configDirectory()))
  printResult(
    output,
    { url: left?.url ?? null },
    left === undefined
      ? 'there was no login'
      : `logged out of ${new ApiClient(left).label}; its key still works until "nightshift key revoke" ends it`
  )
}
