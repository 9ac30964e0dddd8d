import { ERROR_CODES } from '../../src/model/errors.ts'
import { REASON_CODES } from '../../src/model/reasons.ts'
import { ERRORS } from './error-codes.ts'
import { tableHeader, tableRow } from './markdown.ts'
import { REASONS, SECTIONS } from './reason-codes.ts'
import type { CommandFailure } from '../../src/model/command.ts'

const INTRODUCTION = `# Error and reason codes

An _error_ (\`NS_E_…\`) says why a command, request or job failed. A _reason_, such as \`NO_WORKERS\`, explains the state
of a job, worker or attempt. Codes are stable across releases and messages are not, so scripts should match the codes
in \`--output json\`. [\`doctor\`](cli.md#doctor) has its own codes, and prints a remedy with each problem.
See also [troubleshooting](troubleshooting.md) and the [glossary](concepts.md#glossary).`

const COMMAND_FAILURES: Record<
  Exclude<CommandFailure['code'], (typeof REASON_CODES)[number]>,
  readonly [string, string]
> = {
  WORKER_LOST: [
    'Its machine was lost, so it may have run in part or in full.',
    'Check its files, then use `--resume-failed`.'
  ],
  NEEDS_CALLER: ["It needs something that only the caller's machine has.", 'Run `nightshift up --worker` there.'],
  NOT_REPEATED: [
    'It was cut short after it had connected to something, and only `--retries` allows a further run.',
    'Check what it has done there, then use `--resume-failed`.'
  ],
  WRITE_REFUSED: [
    'It exited with 0, but had tried to write outside its writable directories, or to change an owner.',
    'Add `--write DIR`, or use `--in-place`.'
  ],
  START_FAILED: ['The Python interpreter did not start.', 'Correct the cause that its output shows.'],
  PROCESS_EXITED: ['The Python interpreter ended during a call.', 'Submit the call again.']
}

export function codesPage(): string {
  const lines = [INTRODUCTION, section('Errors', 'Set `NIGHTSHIFT_DEBUG=1` to print the underlying cause.')]
  for (const code of ERROR_CODES) lines.push(tableRow(`\`${code}\``, ...ERRORS[code]))
  for (const code of REASON_CODES) {
    const start = SECTIONS[code]
    if (start !== undefined) lines.push(section(...start))
    lines.push(tableRow(`\`${code}\``, ...REASONS[code]))
  }
  lines.push(section('Failures of commands', 'A command or Python call can also fail with one of the reasons above.'))
  for (const [code, texts] of Object.entries(COMMAND_FAILURES)) lines.push(tableRow(`\`${code}\``, ...texts))
  return `${lines.join('\n')}\n`
}

function section(title: string, introduction: string): string {
  return `\n## ${title}\n\n${introduction}\n\n${tableHeader('Code', 'Meaning', 'Remedy')}`
}
