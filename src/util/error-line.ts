const MAX_CHARS = 300
/** An error further from the end is probably one that the program got over. */
const MAX_LINES_FROM_END = 30
/** Stack frames and other indented detail, and the closing lines of runtimes and tools. */
const NOISE =
  /^(\s|\}|Node\.js v|Execution halted|Calls: |Require stack:|- \/|Try '.*--help'|Traceback |make(\[\d+\])?: \*\*\* \[)/
const ERROR = /error\b|exception\b|fatal\b|panic|cannot |can't |could not |unable to |not found|no such |denied|failed/i

/** The line of a failed program's standard error that best says what went wrong. Empty if there is none. */
export function errorLine(stderr: string): string {
  const lines = stderr
    .trim()
    .split(/[\r\n]+/)
    .slice(-MAX_LINES_FROM_END)
  const index = [
    lines.findLastIndex(line => !NOISE.test(line) && ERROR.test(line)),
    lines.findLastIndex(line => !NOISE.test(line))
  ].find(found => found >= 0)
  if (index === undefined) return ''
  const [line = '', next = ''] = lines.slice(index)
  // R breaks a long message after the call.
  const isContinued = line.trimEnd().endsWith(':') && /^\s/.test(next)
  return (isContinued ? `${line.trimEnd()} ${next.trim()}` : line).slice(0, MAX_CHARS)
}
