import { type Command, InvalidArgumentError, Option } from 'commander'
import { findCoordinator } from '../../sdk/client/connect.ts'
import type { UserView } from '../../api/routes/accounts.ts'
import { BYC_PATTERN } from '../../model/bytechip.ts'
import { coordinatorCommands, type Run } from '../options.ts'
import { type CommandOptions, printResult, printRows } from '../output.ts'
import { roundedAmount, timeText } from '../../util/format.ts'
import { TERMINAL } from '../terminal.ts'

export function define(user: Command, run: Run): void {
  const command = coordinatorCommands(user)
  const role = (): Option => new Option('--role <role>', 'user role').choices(['member', 'admin'])
  command('add <id>', 'add a user; create their key with "nightshift key create NAME --user ID"')
    .option('--name <text>', 'display name')
    .option('--email <address>', 'email address')
    .addOption(role().default('member'))
    .option('--monthly-limit <byc>', 'monthly spending limit; default: none', monthlyLimit)
    .option('--allow-process-isolation', 'skip the confirmation on a local cluster that cannot sandbox their apps')
    .action(run(addUser))
  command('list', 'list users and their spending').action(run(list))
  command('change <id>', 'update a user; omitted fields are unchanged')
    .option('--name <text>', 'display name')
    .option('--email <address>', 'email address')
    .addOption(role())
    .option('--monthly-limit <byc|none>', 'monthly spending limit', monthlyLimit)
    .option('--disable', 'disable their keys; running jobs continue')
    .option('--enable', 're-enable their keys')
    .action(run(change))
}

interface UserFields {
  readonly name?: string
  readonly email?: string
  readonly role?: 'member' | 'admin'
  /** ByteChips; null: no limit */
  readonly monthlyLimit?: string | null
}

function monthlyLimit(text: string): string {
  // commander would turn a null into an empty string
  if (text === 'none' || BYC_PATTERN.test(text)) return text
  throw new InvalidArgumentError('It must be an amount of ByteChips such as 50, or none.')
}

const fieldsOf = ({ name, email, role, monthlyLimit: limit }: UserFields): UserFields => ({
  name,
  email,
  role,
  monthlyLimit: limit === 'none' ? null : limit
})

async function addUser(
  id: string,
  command: CommandOptions & UserFields & { readonly allowProcessIsolation?: boolean }
): Promise<void> {
  const client = await findCoordinator(command.data)
  const { confirmUnsandboxedUser } = await import('../../sdk/approval/unsandboxed.ts')
  await confirmUnsandboxedUser(TERMINAL, client, id, command.allowProcessIsolation === true)
  const { user } = await client.post<{ user: UserView }>('/v1/auth/users', { id, ...fieldsOf(command) })
  printResult(
    command.output,
    user,
    `${user.id} may use this coordinator as ${roleOf(user)}`,
    `  nightshift key create NAME --user ${user.id}      makes a key for them`,
    `  nightshift wallet topup AMOUNT --user ${user.id}  gives them money for jobs`
  )
}

async function list({ data, output }: CommandOptions): Promise<void> {
  const { users } = await (await findCoordinator(data)).get<{ users: readonly UserView[] }>('/v1/auth/users')
  const month = new Date().toISOString().slice(0, 7)
  printRows(output, 'users', users, {
    id: user => user.id,
    name: user => user.displayName,
    role: roleOf,
    'this month': user => `${roundedAmount(user.spent[month] ?? '0')} BYC`,
    'monthly limit': limitOf,
    before: user =>
      Object.entries(user.spent)
        .filter(([name]) => name !== month)
        .slice(0, 2)
        .map(([name, amount]) => `${name}: ${roundedAmount(amount)}`)
        .join(', '),
    'last login': user => timeText(user.lastLogin)
  })
}

async function change(
  id: string,
  command: CommandOptions & UserFields & { readonly disable?: boolean; readonly enable?: boolean }
): Promise<void> {
  const { data, output, disable, enable } = command
  const disabled = disable === true ? { disabled: true } : enable === true ? { disabled: false } : {}
  const client = await findCoordinator(data)
  const { user } = await client.patch<{ user: UserView }>(`/v1/auth/users/${encodeURIComponent(id)}`, {
    ...fieldsOf(command),
    ...disabled
  })
  printResult(output, user, `${user.id} is ${roleOf(user)}, monthly limit: ${limitOf(user)}`)
}

function roleOf({ role, disabled }: UserView): string {
  return (role === 'ROLE_ADMIN' ? 'admin' : 'member') + (disabled ? ', disabled' : '')
}

function limitOf({ monthlyLimit: limit }: UserView): string {
  return limit === null ? 'none' : `${roundedAmount(limit)} BYC`
}
