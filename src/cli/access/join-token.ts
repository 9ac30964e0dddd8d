import type { Command } from 'commander'
import { findCoordinator } from '../../sdk/client/connect.ts'
import type { JoinTokenView } from '../../service/join-tokens.ts'
import { timeText } from '../../util/format.ts'
import { coordinatorCommands, parseDurationOption, type Run } from '../options.ts'
import { type CommandOptions, printResult, printRows, say } from '../output.ts'

const PATH = '/v1/computing/join-tokens'

export function define(parent: Command, run: Run): void {
  const command = coordinatorCommands(parent)
  command('create <name>', 'print a new token for "nightshift join --ephemeral"')
    .option('--expires <time>', 'how long new workers may join, like 30d; default: until revoked', parseDurationOption)
    .action(run(create))
  command('list', 'list the tokens and count their workers').action(run(list))
  command('revoke <id>', 'revoke a token and remove the workers that joined with it').action(run(revoke))
}

async function create(name: string, { data, output, expires }: CommandOptions & { expires?: number }): Promise<void> {
  const client = await findCoordinator(data)
  const created = await client.post<{ readonly id: string; readonly token: string }>(PATH, { name, lifeMs: expires })
  printResult(output, created, created.token)
  say(`keep it in a file that only you can read; "nightshift join-token revoke ${created.id}" revokes it`)
}

async function list({ data, output }: CommandOptions): Promise<void> {
  const { tokens } = await (await findCoordinator(data)).get<{ readonly tokens: readonly JoinTokenView[] }>(PATH)
  const time = (ms: number): string => timeText(new Date(ms).toISOString())
  printRows(output, 'tokens', tokens, {
    id: token => token.id,
    name: token => token.name,
    workers: token => String(token.workers),
    created: token => time(token.createdAt),
    expires: ({ revoked, expiresAt }) => (revoked ? 'revoked' : expiresAt === undefined ? 'never' : time(expiresAt))
  })
}

async function revoke(id: string, { data, output }: CommandOptions): Promise<void> {
  await (await findCoordinator(data)).post(`${PATH}/${encodeURIComponent(id)}/revoke`)
  printResult(output, { revoked: id }, `the join token ${id} is revoked`)
}
