import { pipeline } from 'node:stream/promises'
import { isatty } from 'node:tty'
import { styleText } from 'node:util'
import { asNightshiftError, type ErrorCode } from '../model/errors.ts'
import { shortened } from '../model/reasons.ts'
import { saveToUserPath } from '../fs/replace-file.ts'
import { withoutControls } from '../util/terminal-text.ts'
import { present } from '../util/format.ts'
import Table from 'cli-table3'
import { withDataOption } from './hints.ts'

export type Format = 'table' | 'json'

export interface CommandOptions {
  readonly data?: string
  readonly output: Format
}

export interface OutCommand extends CommandOptions {
  readonly out?: string
}

export const EXIT = { done: 0, error: 1, usage: 2, jobFailed: 3, verification: 4, notPlaced: 5, timeout: 124 } as const

let hintedData: string | undefined

/** Adds this `--data` to the commands that the current command suggests. */
export function suggestDataOption(dataDir: string | undefined): void {
  hintedData = dataDir
}

export function completeHints(text: string): string {
  return withDataOption(text, hintedData)
}

/** Writes a result to stdout. */
export function print(text: string): void {
  process.stdout.write(printable(completeHints(text)) + '\n')
}

/** Writes a diagnostic line to stderr. */
export function say(text: string): void {
  process.stderr.write(printable(completeHints(text)) + '\n')
}

export function printJson(value: unknown): void {
  process.stdout.write(withoutControls(JSON.stringify(value)) + '\n')
}

/** Prints a result as JSON for programs, or as lines for people. */
export function printResult(format: Format, value: unknown, ...lines: readonly (string | false)[]): void {
  if (format === 'json') printJson(value)
  else for (const line of present(...lines)) print(line)
}

/** Cell formatters by column title. */
export type Columns<T> = Readonly<Record<string, (row: T) => string>>

/**
 * Prints rows as a table.
 * @param json the JSON output; defaults to the rows under `name`
 */
export function printRows<T extends object>(
  format: Format,
  name: string,
  rows: readonly T[],
  columns: Columns<T>,
  json: object = { [name]: rows }
): void {
  if (format === 'json') {
    printJson(json)
    return
  }
  if (rows.length === 0) {
    print(`no ${name}`)
    return
  }
  const table = new Table({
    head: Object.keys(columns),
    chars: { ...NO_LINES, middle: '  ' },
    style: { head: [], border: [], 'padding-left': 0, 'padding-right': 0 }
  })
  for (const row of rows) table.push(Object.values(columns).map(cell => cellText(cell(row))))
  print(table.toString())
}

/** Truncates and flattens untrusted text: padding a very tall cell to a very wide one could take gigabytes. */
function cellText(text: string): string {
  return shortened(text).replaceAll('\n', ' ')
}

const NO_LINES = {
  top: '',
  'top-mid': '',
  'top-left': '',
  'top-right': '',
  bottom: '',
  'bottom-mid': '',
  'bottom-left': '',
  'bottom-right': '',
  left: '',
  'left-mid': '',
  mid: '',
  'mid-mid': '',
  right: '',
  'right-mid': ''
}

/** Prints an error with its remedy, and returns the exit code. */
export function printError(error: unknown): number {
  const known = asNightshiftError(error)
  say(`${colours.red('error')} ${known.code}: ${known.message}`)
  say(`  what to do: ${known.remedy}`)
  if (process.env['NIGHTSHIFT_DEBUG'] === '1')
    say(String(known.stack) + (known.cause instanceof Error ? `\ncause: ${String(known.cause.stack)}` : ''))
  if (known.code === 'NS_E_NOT_DETERMINISTIC' || known.code === 'NS_E_RESULT_WRONG') return EXIT.verification
  return USAGE_ERRORS.includes(known.code) ? EXIT.usage : EXIT.error
}

const USAGE_ERRORS: readonly ErrorCode[] = [
  'NS_E_USAGE',
  'NS_E_MANIFEST_MISSING',
  'NS_E_MANIFEST_INVALID',
  'NS_E_PARAMS_INVALID',
  'NS_E_TEMPLATE_INVALID',
  'NS_E_BLOCK_INVALID'
]

/**
 * Escapes control characters except the colour codes this program uses, if it does. With other codes, untrusted text
 * could conceal part of a command that the user copies.
 */
export function printable(text: string): string {
  if (!isColoured) return escapeControls(text)
  return text
    .split(/(\u001b\[(?:[12]|22|3[1239])m)/)
    .map((part, i) => (i % 2 === 1 ? part : escapeControls(part)))
    .join('')
}

/** Escapes control characters and bidi overrides, to prevent terminal escape injection. */
export function escapeControls(text: string): string {
  return text.replace(/[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u202d\u202e]/g, character => {
    const code = character.charCodeAt(0).toString(16).padStart(2, '0')
    return `\\${code.length === 2 ? 'x' : 'u'}${code}`
  })
}

/** Colours only at a terminal, unless https://no-color.org or https://force-color.org say otherwise. */
const isColoured = styleText('red', '.', { stream: isatty(1) ? process.stderr : process.stdout }) !== '.'

const styled =
  (format: Parameters<typeof styleText>[0]) =>
  (text: string): string =>
    isColoured ? styleText(format, text, { validateStream: false }) : text

export const colours = {
  bold: styled('bold'),
  dim: styled('dim'),
  green: styled('green'),
  red: styled('red'),
  yellow: styled('yellow')
}

/** As `saveToUserPath`, but "-" is standard output. */
export async function saveOrPrint(out: string, read: () => Promise<AsyncIterable<Uint8Array>>): Promise<void> {
  if (out !== '-') return await saveToUserPath(out, read)
  if (!process.stdout.isTTY) return await pipeline(await read(), process.stdout)
  // The data may come from an untrusted coordinator.
  const decoder = new TextDecoder()
  for await (const part of await read()) process.stdout.write(escapeControls(decoder.decode(part, { stream: true })))
}
