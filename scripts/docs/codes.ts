import { ERROR_CODES } from '../../src/model/errors.ts'
import { REASON_CODES } from '../../src/model/reasons.ts'
import { ERRORS } from './error-codes.ts'
import { tableHeader, tableRow } from './markdown.ts'
import { REASONS, SECTIONS } from './reason-codes.ts'

const INTRODUCTION = `# Error and reason codes

An _error_ (\`NS_E_…\`) says why a command, request or job failed. A _reason_, such as \`NO_WORKERS\`, explains the state
of a job, worker or attempt. Codes are stable across releases and messages are not, so scripts should match the codes
in \`--output json\`. [\`doctor\`](cli.md#doctor) has its own codes, and prints a remedy with each problem.
See also [troubleshooting](troubleshooting.md) and the [glossary](concepts.md#glossary).`

export function codesPage(): string {
  const lines = [INTRODUCTION, section('Errors', 'Set `NIGHTSHIFT_DEBUG=1` to print the underlying cause.')]
  for (const code of ERROR_CODES) lines.push(tableRow(`\`${code}\``, ...ERRORS[code]))
  for (const code of REASON_CODES) {
    const start = SECTIONS[code]
    if (start !== undefined) lines.push(section(...start))
    lines.push(tableRow(`\`${code}\``, ...REASONS[code]))
  }
  return `${lines.join('\n')}\n`
}

function section(title: string, introduction: string): string {
  return `\n## ${title}\n\n${introduction}\n\n${tableHeader('Code', 'Meaning', 'Remedy')}`
}
