import { mkdir } from 'node:fs/promises'
import type { Command } from 'commander'
import type { ApiClient } from '../../sdk/client/api-client.ts'
import { connect, findCoordinator } from '../../sdk/client/connect.ts'
import { endpointFile, readLogin } from '../../server/api/endpoint.ts'
import { asNightshiftError, NightshiftError } from '../../model/errors.ts'
import { configDirectory } from '../../util/paths.ts'
import { replaceFile } from '../../fs/replace-file.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { readUserTextFile } from '../../fs/read-text.ts'
import { readSecret } from '../user-input.ts'
import { type Run, withOutput } from '../options.ts'
import { type CommandOptions, printResult, say } from '../output.ts'
import { promptLine } from '../prompt.ts'

/** Default port of the coordinator API. */
const DEFAULT_PORT = 4800

export function define(command: Command, run: Run): void {
  const isAuth = command.name() === 'auth'
  if (command.name() === 'logout') withOutput(command).action(run(logout))
  else
    withOutput(
      command.argument(isAuth ? '[address]' : '<address>', 'such as nights.example.org or https://192.0.2.7:4800')
    )
      .option('--ca <file>', 'CA certificate to trust, for a self-signed coordinator')
      .option('--key-file <file>', 'read the API key from this file; default: prompt or stdin')
      .action(run(isAuth ? auth : login))
}

interface LoginCommand extends CommandOptions {
  readonly ca?: string
  readonly keyFile?: string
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
    printResult(command.output, { url: client.url, user }, `logged in to ${client.url} as ${user}`)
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

/** `nightshift login`: stores the URL and key of a remote coordinator for later commands. */
async function login(address: string, { output, ca: caFile, keyFile }: LoginCommand): Promise<void> {
  const asked = urlOf(address)
  const ca = caFile === undefined ? undefined : await readUserTextFile(caFile)
  const token = (await readSecret(`API key for ${asked}`, keyFile)).trim()
  if (!/^[\w-]{1,256}$/.test(token))
    throw new NightshiftError('NS_E_USAGE', 'invalid API key format', {
      remedy: 'a key has letters and digits only; "nightshift key create NAME" on the coordinator\'s machine makes one'
    })
  const client = await connect({ url: asked, key: token, ca })
  const { url } = client
  const user = await currentUser(client)
  const dir = configDirectory()
  await mkdir(dir, { recursive: true, mode: 0o700 })
  await replaceFile(endpointFile(dir), JSON.stringify({ url, token, ca }))
  printResult(
    output,
    { url, user },
    `logged in to ${url} as ${user}`,
    '  commands go there while no coordinator runs on this machine; "nightshift logout" ends that'
  )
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
      : `logged out of ${left.url}; its key still works elsewhere until "nightshift key revoke" ends it`
  )
}
