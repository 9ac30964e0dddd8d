import { hash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { deserialize, serialize } from 'node:v8'
import { type Stamp, stampAt, tryStat } from '../../../fs/entries.ts'
import { NightshiftError } from '../../../model/errors.ts'
import { softLimits } from '../../shared/resource-limits.ts'
import type { CommandRequest, FilledCommand, LocalFile } from '../types.ts'
import type { JobDirectory } from './job-directory.ts'

type Environment = NonNullable<CommandRequest['env']>

/** Variables that differ between two terminals without changing what a command computes. */
const SESSION_VARIABLE = new RegExp(
  '^(_|PWD|OLDPWD|SHLVL|COLUMNS|LINES|DISPLAY|WAYLAND_DISPLAY|WINDOW(ID)?|STY|TMUX.*|TERM.*|COLORTERM|GPG_TTY' +
    '|(SSH|XDG|DBUS|GNOME|KONSOLE|KITTY|ITERM|VSCODE|VTE|NIGHTSHIFT)_.*)$'
)

/**
 * A request with its input expanded. Expanding it again later would not do: standard input is gone, and a pattern
 * would match the job's own outputs.
 * @template Settings what the frontend needs besides, as plain data
 */
export interface StoredRequest<C extends FilledCommand, Settings> {
  readonly request: Omit<CommandRequest<C>, 'env' | 'job' | 'more' | 'declaredOutputs'>
  readonly settings: Settings
  /** by position in `request.commands`; only isolated commands need them */
  readonly outputs: readonly (readonly string[])[]
  /** the files that `--pipepart` has split */
  readonly splitFiles: readonly (readonly [path: string, stamp: Stamp])[]
  readonly umask: number
  /** too short to reveal a secret, and long enough to notice a change */
  readonly fingerprints: Readonly<Record<string, string>>
}

export function saveRequest<C extends FilledCommand>(
  job: JobDirectory,
  { env = process.env, job: _, more: __, declaredOutputs, ...request }: CommandRequest<C>,
  settings: unknown
): void {
  const { mode, isDetached } = job.record
  const stored: StoredRequest<C, unknown> = {
    request: { ...request, resourceLimits: softLimits() },
    settings,
    outputs: mode === 'isolated' ? request.commands.map(command => declaredOutputs?.(command) ?? []) : [],
    splitFiles: splitFilesOf(request.commands).map(path => [path, stampAt(path)]),
    umask: process.umask(),
    fingerprints: fingerprintsOf(env)
  }
  job.write('request', serialize(stored), { flush: isDetached })
}

function splitFilesOf(commands: readonly FilledCommand[]): readonly string[] {
  const parts = commands.flatMap(({ stdin = [] }) => stdin)
  return [...new Set(parts.flatMap(part => (part instanceof Uint8Array ? [] : part.hostPath)))]
}

/** @throws NS_E_JOB_STATE if the job has none */
export function loadRequest<C extends FilledCommand, Settings>(job: JobDirectory): StoredRequest<C, Settings> {
  try {
    return deserialize(readFileSync(job.file('request'))) as StoredRequest<C, Settings>
  } catch (cause) {
    throw new NightshiftError('NS_E_JOB_STATE', `the input of job ${job.id} is not stored`, {
      remedy: `repeat its "nightshift map" line in ${job.record.cwd} with --resume-failed`,
      cause
    })
  }
}

/**
 * The request for a further run, with the files as they are now.
 * @throws NS_E_INPUT_UNREADABLE if a file has changed of which commands get ranges
 */
export function restoreRequest<C extends FilledCommand>(
  { request, outputs, splitFiles }: StoredRequest<C, unknown>,
  env: Environment
): CommandRequest<C> {
  const changed = splitFiles.find(([path, stamp]) => stampAt(path) !== stamp)
  if (changed !== undefined)
    throw new NightshiftError('NS_E_INPUT_UNREADABLE', `${changed[0]} has changed since the job split it`, {
      remedy: 'repeat the "nightshift map" line'
    })
  return {
    ...request,
    env,
    commands: request.commands.map(command => ({ ...command, files: command.files.map(refreshed) })),
    base: request.base?.map(refreshed),
    declaredOutputs: ({ seq }) => outputs[seq - 1] ?? []
  }
}

function refreshed(file: LocalFile): LocalFile {
  const info = tryStat(file.hostPath)
  return info === undefined ? file : { ...file, size: info.size, modifiedMs: info.mtimeMs }
}

/** The variables that are not as they were when the job was first started. */
export function changedVariables(
  { fingerprints: before }: StoredRequest<FilledCommand, unknown>,
  env: Environment
): readonly string[] {
  const now = fingerprintsOf(env)
  return Object.keys({ ...before, ...now }).filter(name => before[name] !== now[name])
}

function fingerprintsOf(env: Environment): Readonly<Record<string, string>> {
  const relevant = Object.entries(env).filter(([name]) => !SESSION_VARIABLE.test(name))
  return Object.fromEntries(relevant.map(([name, value = '']) => [name, hash('sha256', value).slice(0, 3)]))
}
