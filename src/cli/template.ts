import { resolve } from 'node:path'
import type { Command } from 'commander'
import { LIST_BUDGET_BYTES } from '../sdk/client/response-budget.ts'
import { findCoordinator } from '../sdk/client/connect.ts'
import { scaffoldTemplate } from '../data/blocks/scaffold.ts'
import { readTemplate } from '../data/blocks/template.ts'
import type { StoredTemplate } from '../service/records.ts'
import { quoted } from '../model/shell-word.ts'
import { addCommand, coordinatorCommands, type Run } from './options.ts'
import { type CommandOptions, type OutCommand, print, printJson, printResult, printRows } from './output.ts'
import { recordApproval } from '../sdk/approval/store.ts'
import { requireApproval } from '../sdk/approval/approve.ts'
import { hasVisibleBasename, templateCapabilities, templateReplacement } from '../sdk/approval/capabilities.ts'
import { TERMINAL } from './terminal.ts'
import { createTemplateFile, pullTemplate, fetchTemplate } from '../sdk/jobs/stored-templates.ts'

export function define(template: Command, run: Run): void {
  const command = coordinatorCommands(template)
  addCommand(template, 'new <id>', 'scaffold a template file')
    .option('--app <tag>', 'the app that it runs; default: left blank')
    .option('--out <file>', 'default ID.json')
    .action(run(create))
  command('push <file>', 'store a template, replacing any with the same id')
    .option('--public', 'all users of the coordinator may use it')
    .action(run(push))
  command('pull <id>', 'write a stored template to a file').option('--out <file>', 'default ID.json').action(run(pull))
  command('get <id>', 'show a stored template').action(run(get))
  command('list', 'list your templates and public ones').action(run(list))
  command('delete <id>', 'delete a template').action(run(remove))
}

async function create(id: string, { app, output, out }: OutCommand & { readonly app?: string }): Promise<void> {
  const file = await createTemplateFile(out ?? `${id}.json`, scaffoldTemplate(id, app))
  await recordApproval(resolve(file))
  printResult(
    output,
    { id, file },
    app === undefined
      ? `${file} is a blank template: fill in "app", and the engines that you need`
      : `${file} is a template: it cuts the input by lines and joins the results; change it as you need`,
    `  nightshift template push ${quoted(file)}`
  )
}

async function push(file: string, command: CommandOptions & { readonly public?: boolean }): Promise<void> {
  const template = await readTemplate(file)
  await requireApproval(TERMINAL, file, templateCapabilities(file, template))
  const client = await findCoordinator(command.data)
  const { id } = template
  if (!hasVisibleBasename(file, `${id}.json`))
    await requireApproval(TERMINAL, file, async () => await templateReplacement(client, template))
  // The file may be untrusted, so only the flag controls visibility.
  await client.post('/v1/dev/templates', { ...template, isPublic: command.public })
  printResult(command.output, { id }, `${id} is stored`, `  nightshift job run --template ${quoted(id)} --input FILE`)
}

async function pull(id: string, { data, output, out }: OutCommand): Promise<void> {
  const client = await findCoordinator(data)
  const file = out ?? `${id}.json`
  await pullTemplate(client, id, file)
  printResult(
    output,
    { id, file },
    `${id} is in ${file}; "nightshift template push ${quoted(file)}" stores it when you changed it`
  )
}

async function get(id: string, { data, output }: CommandOptions): Promise<void> {
  const template = await fetchTemplate(await findCoordinator(data), id)
  if (output === 'json') printJson(template)
  else print(JSON.stringify(template, undefined, 2))
}

async function list({ data, output }: CommandOptions): Promise<void> {
  const client = await findCoordinator(data)
  const budget = client.room(LIST_BUDGET_BYTES)
  const { templates } = await client.get<{ templates: readonly StoredTemplate[] }>(
    '/v1/dev/templates?limit=1000',
    budget
  )
  printRows(output, 'templates', templates, {
    id: row => row.id,
    runs: row => `${row.partitioner} → ${row.app} → ${row.assembler}`,
    of: row => `${row.owner}${row.isPublic ? ', public' : ''}`,
    description: row => row.description.slice(0, 80)
  })
}

async function remove(id: string, { data, output }: CommandOptions): Promise<void> {
  await (await findCoordinator(data)).delete(`/v1/dev/templates/${encodeURIComponent(id)}`)
  printResult(output, { deleted: id }, `${id} is deleted`)
}
