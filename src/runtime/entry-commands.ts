import { basename, extname, join } from 'node:path/posix'
import { pathProblem } from '../model/paths.ts'
import type { Task, TaskIo } from '../model/task.ts'
import type { TaskDirs } from './task-dirs.ts'
import { APP_DIR } from './task-layout.ts'
import { fileHead } from '../fs/file-head.ts'
import { orUndefined } from '../util/fallible.ts'

type Command = readonly string[]

/** Programs to try, in order, by the extension of the entry script. */
const INTERPRETERS: Readonly<Record<string, readonly string[]>> = {
  '.py': ['python3', 'python'],
  '.sh': ['sh'],
  '.js': ['node'],
  '.mjs': ['node'],
  '.rb': ['ruby'],
  '.pl': ['perl']
}

/** Linux reads no more of a `#!` line. */
const MAX_SHEBANG_BYTES = 256

/**
 * Commands that run a task's entry script, best first. The image's own entrypoint is not used.
 * @param dirs of the task
 */
export function entryCommandsOf(task: Task, { mounts }: TaskDirs): readonly Command[] {
  const { entrypoint } = task
  const app = mounts.find(({ target }) => target === APP_DIR)
  const isRead = app !== undefined && isShellScript(entrypoint) && pathProblem(entrypoint) === undefined
  return entryCommands(
    entrypoint,
    isRead ? orUndefined(() => String(fileHead(join(app.host, entrypoint), MAX_SHEBANG_BYTES))) : ''
  )
}

/** @param head the beginning of the script */
export function entryCommands(entrypoint: string, head = ''): readonly Command[] {
  const path = `${APP_DIR}/${entrypoint}`
  const byExtension = INTERPRETERS[extname(entrypoint).toLowerCase()]
  if (byExtension === undefined) return [[path]]
  const [program, ...args] = isShellScript(entrypoint) ? shebangOf(head) : []
  // `#!/bin/bash` also finds a bash that is installed elsewhere
  const named = program === undefined ? [] : [...new Set([program, basename(program)])]
  return [...named.map(name => [name, ...args, path]), ...byExtension.map(name => [name, path])]
}

/** The interpreter of a `#!` line and its arguments. It resolves `env`, whose failure would look like the script's. */
function shebangOf(head: string): Command {
  const [, program, argument = ''] = /^#![ \t]*([^\s\0]+)[ \t]*([^\n\0]*)/.exec(head) ?? []
  if (program === undefined) return []
  const words = argument.split(/\s+/).filter(Boolean)
  if (basename(program) !== 'env') return [program, ...words]
  const command = words[0] === '-S' ? words.slice(1) : words
  // options, variables and quotes are left to env
  return /^-|=/.test(command[0] ?? '') || /["'\\$]/.test(argument) ? [program, argument.trim()] : command
}

/** Describes a `#!` line that asks for something other than what the script's extension selects. */
export function ignoredShebang(entrypoint: string, head: string): string | undefined {
  const programs = isShellScript(entrypoint) ? undefined : INTERPRETERS[extname(entrypoint).toLowerCase()]
  const line = shebangOf(head).join(' ')
  if (programs === undefined || line === '' || programs.includes(line)) return undefined
  return (
    `${entrypoint} runs with the ${programs[0]} of PATH, not with the ${line} of its #! line; ` +
    'that line counts in a script without this extension'
  )
}

/** Warns in the task's log before `sh` stands in for the script's interpreter, since it can give other results. */
export function noteFallback(commands: readonly Command[], next: Command, { onLog }: Pick<TaskIo, 'onLog'>): void {
  const [[wanted = ''] = []] = commands
  if (next[0] === 'sh' && basename(wanted) !== 'sh')
    onLog?.('stderr', `nightshift: the script's interpreter ${wanted} is missing, so sh runs it\n`)
}

function isShellScript(entrypoint: string): boolean {
  return extname(entrypoint).toLowerCase() === '.sh'
}
