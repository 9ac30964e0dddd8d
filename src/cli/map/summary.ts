import { shownExitCode } from '../../model/command.ts'
import { counted } from '../../model/labels.ts'
import type { CommandOutcome, CommandSummary } from '../../commands/client/types.ts'
import { commandText } from '../../commands/client/template/replacement.ts'
import { quoted } from '../../model/shell-word.ts'
import { withoutControls } from '../../util/terminal-text.ts'
import { type Format, say } from '../output.ts'
import { formatDuration, formatShortDuration } from '../../util/format.ts'
import { signalOf } from '../../commands/client/joblog.ts'
import { writeOutput } from './printing.ts'

const MAX_LISTED_FAILURES = 10
const MAX_QUOTED_LENGTH = 1000

export interface Report extends CommandSummary {
  /** commands that were to run */
  readonly total: number
  readonly elapsedMs: number
  /** see `Printer.causes` */
  readonly causes: ReadonlyMap<number, string>
}

/**
 * @param typed the command line after `map`
 * @param detachedId the id of the job, if it is a detached one
 */
export async function printSummary(
  report: Report,
  format: Format,
  typed: readonly string[],
  detachedId?: string
): Promise<void> {
  const { total, succeeded, filesWritten, notices, lost } = report
  const failed = report.failed.map(outcome => ({
    seq: outcome.command.seq,
    command: commandText(outcome.command.words),
    why: explain(outcome, report.causes.get(outcome.command.seq)),
    machine: outcome.machine
  }))
  if (format === 'json') {
    const json = JSON.stringify({ total, succeeded, failed, files: filesWritten, notices, lost })
    return await writeOutput('stdout', `${withoutControls(json)}\n`)
  }
  if (total === 0) return
  const files = filesWritten === 0 ? '' : `, ${counted(filesWritten, 'file')} written`
  say(`${succeeded} of ${total} done in ${formatDuration(report.elapsedMs)}${files}`)
  for (const notice of notices) say(notice)
  for (const { machine, reason, attempts, ms } of lost ?? [])
    say(`${formatShortDuration(ms)} of work was repeated: ${counted(attempts, 'attempt')} on ${machine} (${reason})`)
  if (failed.length > 0) say(`${failed.length} failed:`)
  for (const { command, why, machine } of failed.slice(0, MAX_LISTED_FAILURES)) {
    const shown = command.length > MAX_QUOTED_LENGTH ? `${command.slice(0, MAX_QUOTED_LENGTH)}…` : command
    say(`  ${shown}: ${why}${machine === undefined ? '' : ` (on ${machine})`}`)
  }
  if (failed.length > MAX_LISTED_FAILURES)
    say(`  and ${failed.length - MAX_LISTED_FAILURES} more; --joblog FILE lists all`)
  const again = (option: string): string =>
    detachedId === undefined ? withOption(typed, option) : `nightshift job retry ${detachedId}`
  if (succeeded + failed.length < total) say(`to continue: ${again('--resume')}`)
  else if (failed.length > 0) say(`to run only these again: ${again('--resume-failed')}`)
}

function explain(outcome: CommandOutcome, cause = ''): string {
  const { problem } = outcome
  const exitCode = shownExitCode(outcome)
  const signal = signalOf(exitCode)
  const known = { 124: 'timed out', 127: 'command not found' }[exitCode]
  const status = known ?? (signal === 0 ? `exit code ${exitCode}` : `killed by signal ${signal}`)
  const ending = cause === '' ? status : cause.includes(status) ? cause : `${status}: ${cause}`
  if (problem === undefined) return ending
  return cause === '' ? problem : `${ending}; ${problem}`
}

function withOption(typed: readonly string[], option: string): string {
  // a later --resume may belong to the command
  if (typed.includes('--retry-failed')) return 'repeat the command'
  const rest = /^--resume(-failed)?$/.test(typed[0] ?? '') ? typed.slice(1) : typed
  const line = ['nightshift', 'map', option, ...rest.map(quoted)].join(' ')
  return line.length > MAX_QUOTED_LENGTH ? `repeat the command with ${option}` : line
}
