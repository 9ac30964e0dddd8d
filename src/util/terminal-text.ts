import { isObject, tryParseJson } from './json.ts'

/** Escapes DEL and C1 control characters, which JSON leaves raw and terminals interpret. */
export function withoutControls(json: string): string {
  return json.replace(/[\u007f-\u009f]/g, character => `\\u00${character.charCodeAt(0).toString(16)}`)
}

const LEVELS: Readonly<Record<number, string>> = { 40: 'warning: ', 50: 'error: ', 60: 'error: ' }
/** Fields that are on every line or redundant with the message. */
const HIDDEN_FIELDS = new Set(['level', 'time', 'msg', 'role', 'code'])
const MAX_VALUE_CHARS = 300

/** Formats a JSON log line as time, message and fields. Other lines are unchanged. */
export function logLineText(line: string): string {
  if (!line.startsWith('{')) return line
  const entry = tryParseJson(line)
  if (!isObject(entry)) return line
  const { time, level, msg } = entry
  if (typeof time !== 'number' || typeof msg !== 'string') return line
  const fields = Object.entries(entry)
    .filter(([name]) => !HIDDEN_FIELDS.has(name))
    .map(([name, value]) => `${name} ${valueText(value)}`)
  const clock = new Date(time).toLocaleTimeString('sv')
  const text = `${clock} ${LEVELS[Number(level)] ?? ''}${msg}${fields.length === 0 ? '' : ` (${fields.join(', ')})`}`
  // Prevent line injection: commands display a log's last error and remedy, and some text is untrusted.
  return text.replaceAll(/[\n\u2028\u2029]/g, ' ')
}

function valueText(value: unknown): string {
  const message = (value as { readonly message?: unknown } | null)?.message
  const text = typeof value === 'string' ? value : typeof message === 'string' ? message : JSON.stringify(value)
  return text.length > MAX_VALUE_CHARS ? `${text.slice(0, MAX_VALUE_CHARS)} …` : text
}
