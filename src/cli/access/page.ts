import { readFile } from 'node:fs/promises'
import type { Command } from 'commander'
import type { PageStatus } from '../../api/routes/page.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { MAX_ABOUT_CHARS } from '../../model/lab-page.ts'
import { findCoordinator } from '../../sdk/client/connect.ts'
import { addCommand, type Run, withCoordinator, withOutput } from '../options.ts'
import { type CommandOptions, printResult } from '../output.ts'

const PATH = '/v1/auth/page'

export function define(command: Command, run: Run): void {
  withCoordinator(withOutput(command)).allowExcessArguments(false).action(run(status))
  withCoordinator(addCommand(command, 'about <file>', 'describe the lab, in Markdown')).action(run(about))
  withCoordinator(addCommand(command, 'show <job>', "show a job's title and progress"))
    .option('--title <text>', "default: the job's name")
    .option('--remove', 'take it off the page')
    .action(run(editList('jobs')))
  withCoordinator(addCommand(command, 'hide <name>', 'leave a contributor or a team out of the rankings'))
    .option('--remove', 'rank the name again')
    .option('--erase', 'delete the name from the database instead; earnings stay')
    .action(run(editList('hidden')))
  withCoordinator(addCommand(command, 'allow <ip>', 'let a classroom lend from behind one address'))
    .option('--remove', 'give the address the usual limits')
    .action(run(editList('allowed')))
}

async function status({ data, output }: CommandOptions): Promise<void> {
  print(output, await (await findCoordinator(data)).get<PageStatus>(PATH))
}

async function about(file: string, { data, output }: CommandOptions): Promise<void> {
  const text = await readMarkdown(file)
  print(output, await (await findCoordinator(data)).put<PageStatus>(`${PATH}/about`, { about: text }))
}

/** Windows editors may save as UTF-16. */
async function readMarkdown(file: string): Promise<string> {
  let text: string
  try {
    const bytes = await readFile(file)
    const encoding = { fffe: 'utf-16le', feff: 'utf-16be' }[bytes.toString('hex', 0, 2)] ?? 'utf-8'
    text = new TextDecoder(encoding, { fatal: true }).decode(bytes)
  } catch (error) {
    throw new NightshiftError('NS_E_USAGE', `${file} cannot be read as text: ${errorMessage(error)}`, {
      remedy: 'name a Markdown file in UTF-8'
    })
  }
  if (text.length <= MAX_ABOUT_CHARS) return text
  throw new NightshiftError('NS_E_TOO_LARGE', `${file} has more than ${MAX_ABOUT_CHARS} characters`, {
    remedy: 'shorten it, and link to your own site for the rest'
  })
}

interface EditCommand extends CommandOptions {
  readonly title?: string
  readonly remove?: boolean
  readonly erase?: boolean
}

function editList(list: 'jobs' | 'hidden' | 'allowed') {
  return async (entry: string, { data, output, title, remove, erase }: EditCommand): Promise<void> => {
    const client = await findCoordinator(data)
    const path = `${PATH}/${erase === true ? 'names' : list}/${encodeURIComponent(entry)}`
    await ((remove ?? erase) === true ? client.delete(path) : client.put(path, { title }))
    print(output, await client.get<PageStatus>(PATH))
  }
}

function print(output: CommandOptions['output'], page: PageStatus): void {
  printResult(
    output,
    page,
    page.link ?? 'the page is closed; "nightshift invite --web" opens it',
    `  description: ${page.about === '' ? 'that of the invitation' : `${page.about.length} characters`}`,
    ...page.jobs.map(({ id, title }) => `  shows ${id}: ${title}`),
    page.hidden.length > 0 && `  hidden names: ${page.hidden.join(', ')}`,
    page.allowed.length > 0 && `  allowed addresses: ${page.allowed.join(', ')}`
  )
}
