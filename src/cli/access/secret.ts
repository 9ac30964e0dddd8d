import { type Command, Option } from 'commander'
import { findCoordinator, noteRemoteCoordinator } from '../../sdk/client/connect.ts'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import type { SecretView } from '../../api/routes/accounts.ts'
import { NightshiftError } from '../../model/errors.ts'
import { SECRET_TYPES } from '../../service/secrets.ts'
import { coordinatorCommands, parseDurationOption, repeatable, type Run } from '../options.ts'
import { pairOf } from '../../sdk/jobs/params.ts'
import { type CommandOptions, printResult, printRows } from '../output.ts'
import { timeText } from '../../util/format.ts'
import { readSecret } from '../user-input.ts'
import type { ImportedCredentials } from '../../data/sources/aws-profile.ts'
import { TERMINAL } from '../terminal.ts'

const TYPED_KEYS = ['accessKey', 'secretKeyFile', 'sessionTokenFile']

export function define(secret: Command, run: Run): void {
  const command = coordinatorCommands(secret)
  const type = (): Option => new Option('--type <type>', 'storage provider').choices(SECRET_TYPES)
  command('set <id>', 'store credentials for a data source; reads the secret key from a prompt or stdin')
    .addOption(type().default('aws'))
    .option('--access-key <key>', 'access key id, account or user name', '')
    .option('--secret-key-file <file>', 'read the secret key from this file')
    .option('--session-token-file <file>', 'read the session token of temporary AWS keys from this file')
    .addOption(new Option('--profile <name>', 'import the keys and region of this AWS profile').conflicts(TYPED_KEYS))
    .addOption(new Option('--from-env', 'import them from the AWS_ variables').conflicts([...TYPED_KEYS, 'profile']))
    .option('--param <name=value>', 'endpoint or region of an S3-compatible service, repeatable', repeatable)
    .option('--expires <time>', 'lifetime, like 90d; default: no expiry', parseDurationOption)
    .action(run(set))
  command('list', 'list your secrets, without their values').action(run(list))
  command('delete <id>', 'delete a secret').addOption(type()).action(run(remove))
}

interface SetCommand extends CommandOptions {
  readonly type: string
  readonly accessKey: string
  readonly secretKeyFile?: string
  readonly sessionTokenFile?: string
  readonly profile?: string
  readonly fromEnv?: boolean
  readonly param?: readonly string[]
  /** milliseconds */
  readonly expires?: number
}

async function set(id: string, command: SetCommand): Promise<void> {
  const { data, output, type: secretType, param = [], expires } = command
  const client = await findCoordinator(data)
  noteRemoteCoordinator(TERMINAL, client)
  const keys = await credentialsOf(id, command)
  const secret = {
    id,
    secretType,
    accessKey: keys.accessKeyId,
    params: { ...keys.params, sessionToken: keys.sessionToken, ...Object.fromEntries(param.map(pairOf)) },
    expiresAt: (expires === undefined ? keys.expiration : new Date(Date.now() + expires))?.toISOString()
  }
  await client.post('/v1/auth/secrets', { secret, secretKey: keys.secretAccessKey })
  printResult(
    output,
    { id, secretType },
    `${id} is stored, encrypted; it is never shown again`,
    keys.expiration !== undefined && `its keys expire at ${keys.expiration.toISOString()}; import them again then`,
    `  nightshift datasource test ADDRESS --secret ${id}   tries it`
  )
}

async function credentialsOf(id: string, command: SetCommand): Promise<ImportedCredentials> {
  const { profile, fromEnv, accessKey, secretKeyFile, sessionTokenFile } = command
  if (profile !== undefined)
    return await (await import('../../data/sources/aws-profile.ts')).credentialsOfProfile(profile)
  if (fromEnv === true) return (await import('../../data/sources/aws-profile.ts')).credentialsOfEnvironment()
  return {
    accessKeyId: accessKey,
    secretAccessKey: await readSecret(`secret key of ${id}`, secretKeyFile),
    sessionToken: sessionTokenFile === undefined ? undefined : await readSecret('session token', sessionTokenFile),
    params: {}
  }
}

const secretsOf = async (client: Nightshift): Promise<readonly SecretView[]> =>
  (await client.get<{ readonly secrets: readonly SecretView[] }>('/v1/auth/secrets')).secrets

async function list({ data, output }: CommandOptions): Promise<void> {
  printRows(output, 'secrets', await secretsOf(await findCoordinator(data)), {
    id: secret => secret.id,
    type: secret => secret.secretType,
    'access key': secret => secret.accessKey,
    ends: ({ expiresAt }) => timeText(expiresAt, 'never')
  })
}

async function remove(id: string, { data, output, type }: CommandOptions & { readonly type?: string }): Promise<void> {
  const client = await findCoordinator(data)
  const found = (await secretsOf(client)).filter(it => it.id === id && (type === undefined || it.secretType === type))
  const [secret] = found
  if (secret === undefined) throw new NightshiftError('NS_E_SECRET', `there is no secret ${id}`)
  if (found.length > 1)
    throw new NightshiftError('NS_E_USAGE', `there are ${found.length} secrets ${id}`, {
      remedy: `say which with --type: ${found.map(it => it.secretType).join(', ')}`
    })
  await client.delete(`/v1/auth/secrets/${secret.secretType}/${encodeURIComponent(id)}`)
  printResult(output, { deleted: id }, `${id} is deleted`)
}
