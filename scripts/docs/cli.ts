import { readFileSync } from 'node:fs'
import { type Argument, type Command, Help, type Option } from 'commander'
import { programFor } from '../../src/cli/program.ts'
import { escapeMarkdown } from './markdown.ts'

const help = new Help()

/** The introduction describes these once. */
const COMMON_OPTIONS = ['--help', '--output', '--data']

/** From this many on, options shared with an earlier command become a reference to it. */
const MIN_SHARED_OPTIONS = 2

/** The options printed so far, each with the command under which it appears. */
type Described = Map<string, string>

export async function cliPage(): Promise<string> {
  const names = subcommands(await load()).map(command => command.name())
  const parts = [
    readFileSync(new URL('cli-introduction.md', import.meta.url), 'utf8').trimEnd(),
    names.map(name => `[${name}](#${name})`).join(', ')
  ]
  const described: Described = new Map()
  for (const name of names)
    for (const command of subcommands(await load(name)))
      if (command.name() === name) parts.push(`## ${name}`, ...describe(command, name, described))
  return `${withoutAppTwins(parts).join('\n\n')}\n`
}

/** The program defines only the top-level command that its arguments select. */
async function load(...args: readonly string[]): Promise<Command> {
  return await programFor(['node', 'nightshift', ...args], () => async () => undefined)
}

function subcommands(command: Command): Command[] {
  return help.visibleCommands(command).filter(child => child.name() !== 'help')
}

function describe(command: Command, path: string, described: Described): string[] {
  const options = help.visibleOptions(command).filter(option => !COMMON_OPTIONS.includes(option.long ?? ''))
  const usage = usageOf(command, path)
  const items = [
    ...command.registeredArguments
      .filter(argument => argument.description !== '' && !isRole(argument))
      .map(argument => item(argument.name(), help.argumentDescription(argument))),
    ...optionItems(options, path, described)
  ]
  return [
    [`**\`${usage}\`**: ${escapeMarkdown(command.description())}`, ...items].join('\n'),
    ...epilogue(command),
    ...subcommands(command).flatMap(child => describe(child, `${path} ${child.name()}`, described))
  ]
}

/** Its choices say all that its description does. */
function isRole(argument: Argument): boolean {
  return argument.name() === 'role'
}

/** Subcommands have entries of their own. */
function usageOf(command: Command, path: string): string {
  const roles = command.registeredArguments.find(isRole)?.argChoices?.join('|') ?? 'role'
  const words = command
    .usage()
    .replace('[options]', '')
    .replace('[command]', '')
    .replace(/\brole\b/, roles)
  return `${path} ${words.trim()}`.trim()
}

/** An option's choices take the place of its value's name. */
function optionItem(option: Option): string {
  const flags = option.argChoices ? option.flags.replace(/<.*>/, `<${option.argChoices.join('|')}>`) : option.flags
  const description = help
    .optionDescription(option)
    .replace(/choices: "[^"]*"(, "[^"]*")*(, )?/, '')
    .replace(' ()', '')
  return item(flags, description + (option.mandatory ? ' (required)' : ''))
}

/** Replaces the subcommands of `engine` that read exactly like those of `app` with one reference. */
function withoutAppTwins(parts: readonly string[]): string[] {
  const prefix = '**`engine '
  const twins = parts.filter(part => part.startsWith(prefix) && parts.includes(part.replace(prefix, '**`app ')))
  const names = twins.map(part => `\`${part.slice(prefix.length).split(' ')[0]}\``)
  const reference = `As for \`app\`: ${names.join(', ')}.`
  return parts.flatMap(part => (part === twins.at(-1) ? [reference] : twins.includes(part) ? [] : [part]))
}

function optionItems(options: readonly Option[], path: string, described: Described): string[] {
  const items = options.map(option => {
    const text = optionItem(option)
    const first = described.get(text) ?? path
    described.set(text, first)
    return { text, first, flag: `\`${option.long ?? option.flags}\`` }
  })
  const lines = items.map(({ text, first }) => {
    const flags = items.filter(other => other.first === first).map(other => other.flag)
    return first === path || flags.length < MIN_SHARED_OPTIONS ? text : `- As in \`${first}\`: ${flags.join(', ')}`
  })
  return [...new Set(lines)]
}

function item(term: string, description: string): string {
  return `- \`${term}\`: ${escapeMarkdown(description)}`
}

/** The text from `addHelpText`, which commander exposes only by printing it. */
function epilogue(command: Command): string[] {
  let text = ''
  command.configureHelp({ formatHelp: () => '' })
  command.configureOutput({ writeOut: part => (text += part) }).outputHelp()
  return text.trim() === '' ? [] : [`\`\`\`text\n${text.trim()}\n\`\`\``]
}
