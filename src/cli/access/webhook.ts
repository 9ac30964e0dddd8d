import type { Command } from 'commander'
import { findCoordinator } from '../../sdk/client/connect.ts'
import type { WebhookView } from '../../api/routes/webhooks.ts'
import { coordinatorCommands, repeatable, type Run } from '../options.ts'
import { type CommandOptions, printResult, printRows, say } from '../output.ts'

export function define(webhook: Command, run: Run): void {
  const command = coordinatorCommands(webhook)
  command('add <url>', 'send job events to a URL; the signing secret is shown only once')
    .option(
      '--event <name>',
      'problem.began, problem.ended, job.running, job.stalled, job.completed, job.failed or job.aborted, ' +
        'repeatable; default the last three',
      repeatable
    )
    .action(run(create))
  command('list', 'list your webhooks with their last delivery error').action(run(list))
  command('test <id>', 'send a test event').action(run(test))
  command('remove <id>', 'remove a webhook').action(run(remove))
}

async function create(url: string, command: CommandOptions & { readonly event?: readonly string[] }): Promise<void> {
  const { event: events, data, output } = command
  const client = await findCoordinator(data)
  const { webhook, secret, warning } = await client.post<{
    readonly webhook: WebhookView
    readonly secret: string
    readonly warning?: string
  }>('/v1/computing/webhooks', { url, events })
  printResult(
    output,
    { id: webhook.id, secret },
    `${webhook.id} notifies ${webhook.url} of ${webhook.events.join(', ')}`,
    `  its messages are signed with this secret, which is not shown again: ${secret}`,
    `  try it: nightshift webhook test ${webhook.id}`
  )
  if (warning !== undefined) say(`warning: ${warning}`)
}

async function list({ data, output }: CommandOptions): Promise<void> {
  const client = await findCoordinator(data)
  const { webhooks } = await client.get<{ readonly webhooks: readonly WebhookView[] }>('/v1/computing/webhooks')
  printRows(output, 'webhooks', webhooks, {
    id: row => row.id,
    address: row => row.url,
    events: row => row.events.join(', '),
    'last error': row => row.lastError
  })
}

async function test(id: string, { data, output }: CommandOptions): Promise<void> {
  await (await findCoordinator(data)).post(`/v1/computing/webhooks/${encodeURIComponent(id)}/test`)
  printResult(output, { id, arrived: true }, 'the message arrived')
}

async function remove(id: string, { data, output }: CommandOptions): Promise<void> {
  await (await findCoordinator(data)).delete(`/v1/computing/webhooks/${encodeURIComponent(id)}`)
  printResult(output, { removed: id }, `${id} is removed`)
}
