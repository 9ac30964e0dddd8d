/**
 * The same JSON for a terminal: the control characters that JSON leaves as they are, and that terminals obey, are
 * written as numbers.
 */
export function withoutControls(json: string): string {
  return json.replace(/[\u007f-\u009f]/g, character => `\\u00${character.charCodeAt(0).toString(16)}`)
}

const LEVELS: Readonly<Record<number, string>> = { 40: 'warning: ', 50: 'error: ', 60: 'error: ' }
/** What every line has, or what its text says already. */
const UNSHOWN = new Set(['level', 'time', 'msg', 'role', 'code'])
const MOST_CHARS = 300

/** A line of a node's log as people read it: time, sentence, and what it is about. Any other line stays as it is. */
export function logLineText(line: string): string {
  if (!line.startsWith('{')) return line
  let entry: Record<string, unknown>
  try {
    entry = JSON.parse(line) as Record<string, unknown>
  } catch {
    return line
  }
  const { time, level, msg } = entry
  if (typeof time !== 'number' || typeof msg !== 'string') return line
  const about = Object.entries(entry)
    .filter(([name]) => !UNSHOWN.has(name))
    .map(([name, value]) => `${name} ${valueText(value)}`)
  const clock = new Date(time).toLocaleTimeString('sv')
  const text = `${clock} ${LEVELS[Number(level)] ?? ''}${msg}${about.length === 0 ? '' : ` (${about.join(', ')})`}`
  // commands show the last error of a log with its remedy, and strangers choose some of these words
  return text.replaceAll(/[\n\u2028\u2029]/g, ' ')
}

function valueText(value: unknown): string {
  const message = (value as { readonly message?: unknown } | null)?.message
  const text = typeof value === 'string' ? value : typeof message === 'string' ? message : JSON.stringify(value)
  return text.length > MOST_CHARS ? `${text.slice(0, MOST_CHARS)} …` : text
}
