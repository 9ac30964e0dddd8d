import { type Command, Option } from 'commander'
import { findCoordinator } from '../../sdk/client/connect.ts'
import type { KeyView } from '../../api/routes/accounts.ts'
import { NightshiftError } from '../../model/errors.ts'
import { createNetworkKey } from '../../network/network-key.ts'
import { addCommand, coordinatorCommands, parseDurationOption, type Run } from '../options.ts'
import { type CommandOptions, printResult, printRows } from '../output.ts'
import { timeText } from '../../util/format.ts'
import { resolveOutput } from '../../fs/ownership.ts'

export function define(key: Command, run: Run): void {
  const command = coordinatorCommands(key)
  command('create <name>', 'create an API key; it is shown only once')
    .option('--user <id>', 'owner of the key; default: you')
    .option('--expires <time>', 'lifetime, like 90d; default: no expiry', parseDurationOption)
    .addOption(new Option('--scope <scope>', 'make a read-only key for monitoring').choices(['metrics']))
    .action(run(create))
  command('list', 'list your API keys, or all keys for an administrator').action(run(list))
  command('revoke <id>', 'revoke an API key').action(run(revoke))
  addCommand(key, 'network', 'generate the pre-shared key of a private network')
    .requiredOption('--out <file>', 'output file')
    .action(run(makeNetworkKey))
}

interface CreateCommand extends CommandOptions {
  readonly user?: string
  readonly scope?: string
  /** milliseconds */
  readonly expires?: number
}

/** The JSON fields are a stable interface. */
async function create(name: string, { data, output, user, expires, scope }: CreateCommand): Promise<void> {
  const client = await findCoordinator(data)
  const { id, apiKey } = await client.post<{ readonly id: string; readonly apiKey: string }>('/v1/auth/api_key', {
    name,
    userId: user,
    scope,
    expiresIn: expires === undefined ? undefined : expires / 1000
  })
  printResult(
    output,
    { id, key: apiKey, url: client.url },
    apiKey,
    `  save it now, it is not shown again; "nightshift key revoke ${id}" revokes it`,
    // Process arguments are visible to other local users; echo is a shell builtin.
    `  usage: echo "Authorization: KEY" | curl -H @- ${client.url}/${scope ?? 'v1/computing/jobs'}`
  )
}

async function list({ data, output }: CommandOptions): Promise<void> {
  const client = await findCoordinator(data)
  const { apiKeys } = await client.get<{ readonly apiKeys: readonly KeyView[] }>('/v1/auth/api_keys?everybody=true')
  printRows(output, 'keys', apiKeys, {
    id: key => key.id,
    name: ({ name, scope }) => (scope === undefined ? name : `${name} (${scope} only)`),
    user: key => key.userId,
    made: key => timeText(key.issuedAt),
    ends: endText
  })
}

function endText({ revoked, expiresAt }: KeyView): string {
  if (revoked) return 'revoked'
  return expiresAt !== null && Date.parse(expiresAt) <= Date.now() ? 'expired' : timeText(expiresAt, 'never')
}

async function revoke(id: string, { data, output }: CommandOptions): Promise<void> {
  await (await findCoordinator(data)).post(`/v1/auth/api_keys/${encodeURIComponent(id)}/revoke`)
  printResult(output, { revoked: id }, `the key ${id} is revoked`)
}

async function makeNetworkKey({ out, output }: CommandOptions & { readonly out: string }): Promise<void> {
  await createNetworkKey(resolveOutput(out)).catch((cause: unknown) => {
    if (cause instanceof NightshiftError) throw cause
    throw new NightshiftError('NS_E_CONFIG', `${out} cannot be written`, { remedy: 'choose another directory', cause })
  })
  printResult(
    output,
    { file: out },
    `the key of a new private network is in ${out}: ` +
      `copy it to every machine of that network over a safe channel, and start each node with --network-key ${out}`
  )
}
