import { resolve } from 'node:path'
import { type LostTime, shownExitCode } from '../../model/command.ts'
import { LIMITS } from '../../model/limits.ts'
import type { JobClient } from '../../sdk/client/jobs-api.ts'
import { tryRealpath, tryStat } from '../../fs/entries.ts'
import { NightshiftError } from '../../model/errors.ts'
import { type MapParameters, MapParametersSchema } from '../../model/map.ts'
import { Value } from '@sinclair/typebox/value'
import { commandMode, planCommands } from './run.ts'
import type { CommandOutcome, CommandOutput } from './types.ts'
import { expandCommands, type MappedCommand } from './template/expand.ts'
import type { InputSource } from './template/inputs.ts'
import { commandText } from './template/replacement.ts'

export interface MapRequest extends MapParameters {
  /** stops the run; finished commands stay committed, and `map` rejects */
  readonly signal?: AbortSignal
  /** gets each result in input order, instead of `MapSummary.results` */
  readonly onResult?: (result: MapResult) => Promise<void> | void
  /** called with the reason when no command can run, and with undefined when work resumes */
  readonly onWaiting?: (reason: string | undefined) => void
}

export interface MapResult {
  /** position in the input, from 1 */
  readonly seq: number
  readonly inputs: readonly string[]
  /** as a shell line */
  readonly command: string
  readonly exitCode: number
  /** only with `okCodes`: whether `exitCode` is one of them */
  readonly succeeded?: boolean | undefined
  /** why Nightshift ended the command or has no result of it */
  readonly problem?: string | undefined
  readonly machine?: string | undefined
  readonly runMs: number
  readonly stdout: string
  readonly stderr: string
}

export interface MapSummary {
  readonly total: number
  readonly succeeded: number
  readonly failed: number
  /** done by an earlier run */
  readonly skipped: number
  readonly filesWritten: number
  /** backups, conflicts, reasons for reruns */
  readonly notices: readonly string[]
  /** running time that had to be repeated; absent if there is none */
  readonly lost?: readonly LostTime[]
  readonly results: readonly MapResult[]
}

const MAX_OUTPUT_BYTES = LIMITS.sdkOutputBytes

/** See `Nightshift.map`. */
export async function map(client: JobClient, request: MapRequest): Promise<MapSummary> {
  const { signal, onResult, onWaiting, ...parameters } = request
  const invalid = Value.Errors(MapParametersSchema, parameters).First()
  if (invalid !== undefined)
    throw new NightshiftError('NS_E_USAGE', `map: ${invalid.path.slice(1)}: ${invalid.message}`, {
      remedy: 'docs/api.md lists the options of map'
    })
  const { command, basefiles, env: added = {}, ...options } = parameters
  const cwd = workingDirectory(options.cwd ?? '.')
  const env = { ...process.env, PWD: cwd, ...added }
  const mode = await commandMode(client, options)
  const expansion = await expandCommands({
    cwd,
    env,
    command: typeof command === 'string' ? [command] : command,
    quote: typeof command !== 'string',
    sources: sourcesOf(parameters),
    basefile: basefiles,
    isIsolated: mode === 'isolated'
  })
  const plan = await planCommands({ ...options, ...expansion, cwd, env, envNames: Object.keys(added) }, mode)
  const results: MapResult[] = []
  const notices = [...expansion.warnings, ...plan.notices]
  const known = { total: expansion.commands.length, skipped: plan.skipped, results, notices }
  if (plan.total === 0) return { ...known, succeeded: 0, failed: 0, filesWritten: 0 }
  const summary = await plan.run(client, {
    signal,
    onNotice: text => notices.push(text),
    onStatus: ({ waiting }) => onWaiting?.(waiting),
    onOutcome: async outcome => {
      const result = await resultOf(outcome, parameters)
      if (onResult === undefined) results.push(result)
      else await onResult(result)
    }
  })
  signal?.throwIfAborted()
  return { ...known, ...summary, failed: summary.failed.length, notices: [...notices, ...summary.notices] }
}

function workingDirectory(named: string): string {
  const cwd = tryRealpath(resolve(named))
  if (cwd !== undefined && tryStat(cwd)?.isDirectory() === true) return cwd
  throw new NightshiftError('NS_E_INPUT_UNREADABLE', `${named} is not a directory`, {
    remedy: 'name the directory in which the commands should run'
  })
}

function sourcesOf({ files, values, grid = {} }: MapParameters): readonly InputSource[] {
  const sources: InputSource[] = []
  if (files !== undefined) sources.push({ kind: 'files', paths: files })
  if (values !== undefined) sources.push({ kind: 'values', values: values.map(String) })
  for (const [name, axis] of Object.entries(grid)) sources.push({ kind: 'axis', name, values: axis.map(String) })
  if (sources.length > 0) return sources
  throw new NightshiftError('NS_E_USAGE', 'map has no input', { remedy: 'give it files, values or a grid' })
}

async function resultOf(
  outcome: CommandOutcome<MappedCommand>,
  { encoding, okCodes }: MapParameters
): Promise<MapResult> {
  const { problem, machine, runMs } = outcome
  const { seq, args, words } = outcome.command
  const command = commandText(words)
  const text = async ({ size, read }: CommandOutput): Promise<string> => {
    if (size > MAX_OUTPUT_BYTES)
      throw new NightshiftError('NS_E_TOO_LARGE', `${command} printed more than ${MAX_OUTPUT_BYTES / 1024 ** 2} MiB`, {
        remedy: 'redirect its output to a file'
      })
    const parts: Uint8Array[] = []
    for await (const part of read()) parts.push(part)
    return Buffer.concat(parts).toString(encoding)
  }
  const [stdout, stderr] = [await text(outcome.stdout), await text(outcome.stderr)]
  return {
    seq,
    inputs: args.values.map(value => value.text),
    command,
    exitCode: shownExitCode(outcome),
    ...(okCodes && { succeeded: outcome.exitCode === 0 }),
    problem,
    machine,
    runMs,
    stdout,
    stderr
  }
}
