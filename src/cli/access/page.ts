import type { Command } from 'commander'
import type { PageStatus } from '../../api/routes/page.ts'
import { bundleNameIn } from '../../cluster/bundle/archive.ts'
import { sha256Of } from '../../fs/file-hash.ts'
import { fileBytes } from '../../fs/read-file.ts'
import { readUserTextFile } from '../../fs/read-text.ts'
import { NightshiftError } from '../../model/errors.ts'
import { MAX_ABOUT_CHARS } from '../../model/lab-page.ts'
import { findCoordinator } from '../../sdk/client/connect.ts'
import { formatTime } from '../../util/format.ts'
import { coordinatorCommands, type Run, withCoordinator, withOutput } from '../options.ts'
import { type CommandOptions, printResult } from '../output.ts'

const PATH = '/v1/auth/page'

export function define(page: Command, run: Run): void {
  const command = coordinatorCommands(page)
  withCoordinator(withOutput(page)).allowExcessArguments(false).action(run(status))
  command('about <file>', 'describe the lab, in Markdown').action(run(about))
  command('show <job>', "show a job's title and progress")
    .option('--title <text>', "default: the job's name, without that of its input")
    .option('--remove', 'take it off the page')
    .action(run(editList('jobs')))
  command('news <text>', "add a line of news with today's date")
    .option('--remove', 'take off the news whose number is given in place of the text')
    .action(run(news))
  command('picture [file]', 'show a PNG, JPEG or WebP')
    .option('--title <text>', 'its caption')
    .option('--remove', 'take it off the page')
    .action(run(editFile('picture')))
  command('download [file]', 'offer Linux volunteers what "nightshift bundle" has made')
    .option('--url <url>', 'where you host that file; default: the coordinator serves it')
    .option('--remove', 'take it off the page')
    .action(run(editFile('download')))
  command('hide <name>', 'leave a contributor or a team out of the rankings')
    .option('--remove', 'rank the name again')
    .option('--erase', 'delete the name from the database instead; earnings stay')
    .action(run(editList('hidden')))
  command('allow <ip>', 'let a classroom lend from behind one address')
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

async function readMarkdown(file: string): Promise<string> {
  const text = await readUserTextFile(file)
  if (text.length <= MAX_ABOUT_CHARS) return text
  throw new NightshiftError('NS_E_TOO_LARGE', `${file} has more than ${MAX_ABOUT_CHARS} characters`, {
    remedy: 'shorten it, and link to your own site for the rest'
  })
}

interface EditCommand extends CommandOptions {
  readonly title?: string
  readonly url?: string
  readonly remove?: boolean
  readonly erase?: boolean
}

async function news(text: string, { data, output, remove }: EditCommand): Promise<void> {
  const client = await findCoordinator(data)
  if (remove === true) await client.delete(`${PATH}/news/${encodeURIComponent(text)}`)
  else await client.post(`${PATH}/news`, { text })
  await status({ data, output })
}

function editFile(what: 'picture' | 'download') {
  return async (file: string | undefined, { data, output, title, url, remove }: EditCommand): Promise<void> => {
    if ((file === undefined) !== (remove === true))
      throw new NightshiftError('NS_E_USAGE', 'this needs either a file or --remove')
    const client = await findCoordinator(data)
    if (file === undefined) await client.delete(`${PATH}/${what}`)
    else {
      const name = what === 'download' ? await bundleNameIn(file) : undefined
      const sha256 = url === undefined ? (await client.upload(fileBytes(file))).sha256 : await sha256Of(fileBytes(file))
      await client.put(`${PATH}/${what}`, { sha256, title, name, url })
    }
    await status({ data, output })
  }
}

function editList(list: 'jobs' | 'hidden' | 'allowed') {
  return async (entry: string, { data, output, title, remove, erase }: EditCommand): Promise<void> => {
    const client = await findCoordinator(data)
    const path = `${PATH}/${erase === true ? 'names' : list}/${encodeURIComponent(entry)}`
    await ((remove ?? erase) === true ? client.delete(path) : client.put(path, { title }))
    await status({ data, output })
  }
}

function print(output: CommandOptions['output'], page: PageStatus): void {
  printResult(
    output,
    page,
    page.link ?? 'the page is closed; "nightshift invite --web" opens it',
    `  description: ${page.about === '' ? 'that of the invitation' : `${page.about.length} characters`}`,
    ...page.jobs.map(({ id, title }) => `  shows ${id}: ${title}`),
    page.picture !== undefined && `  picture: ${page.picture.title || page.picture.type}`,
    page.download !== undefined && `  download: ${page.download.name} ${page.download.url ?? ''}`,
    ...(page.news ?? []).map(({ at, text }, i) => `  news ${i + 1}, ${formatTime(at)}: ${text}`),
    page.hidden.length > 0 && `  hidden names: ${page.hidden.join(', ')}`,
    page.allowed.length > 0 && `  allowed addresses: ${page.allowed.join(', ')}`
  )
}
