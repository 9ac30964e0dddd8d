import { createHash } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { CommandOutcome, LiveOutput } from '../../commands/client/types.ts'
import type { MappedCommand } from '../../commands/client/template/expand.ts'
import { type Arguments, commandText, fillWord } from '../../commands/client/template/replacement.ts'
import { makeDirectories } from '../../fs/make-directories.ts'
import { errorLine } from '../../util/error-line.ts'
import { escapeControls } from '../output.ts'
import type { StreamName } from './hangup.ts'
import type { MapOptions } from './options.ts'
import { ShownLines } from '../../commands/client/shown-lines.ts'

type Outcome = CommandOutcome<MappedCommand>
type OutputWriter = (stream: StreamName, data: Uint8Array | string, seq: number) => Promise<void>

/** What one attempt of a running command has printed so far. */
interface Shown extends Readonly<Record<StreamName, ShownLines>> {
  readonly epoch: number
}

/** How much of a failed command's stderr is searched for the cause. */
const TAIL_BYTES = 8192
const MAX_NAME_BYTES = 255
const NEWLINE = 0x0a

/** Prints the output of commands, and saves it for `--results`. */
export class Printer {
  readonly #options: MapOptions
  readonly #beforeWrite: (isMidLine?: boolean) => void
  readonly #write: OutputWriter
  readonly #shown = new Map<number, Shown | 'ended'>()
  /** the line of stderr that best explains each failure, by sequence number */
  readonly causes = new Map<number, string>()

  constructor(options: MapOptions, beforeWrite: (isMidLine?: boolean) => void, write: OutputWriter = writeOutput) {
    this.#options = options
    this.#write = write
    this.#beforeWrite = beforeWrite
  }

  /** Prints the complete lines of a running command. */
  showLive({ command, epoch, stream, text, bytes, isUntrusted }: LiveOutput<MappedCommand>): void {
    let shown = this.#shown.get(command.seq)
    if (shown === 'ended') return
    if (shown?.epoch !== epoch) {
      shown = { epoch, stdout: new ShownLines(), stderr: new ShownLines() }
      this.#shown.set(command.seq, shown)
    }
    // a task log may differ from the output, as where it was truncated, so it is compared line by line
    const parts = bytes === undefined ? text.split(/(?<=\n)/).map(line => Buffer.from(line)) : [bytes]
    const lines = Buffer.concat(parts.map(part => shown[stream].add(part)))
    if (lines.length === 0) return
    this.#beforeWrite()
    process[stream].write(this.#formatter(command.args, stream, isUntrusted)(lines))
  }

  /** For a command that an earlier run has printed. A power cut may have lost what that run saved of it. */
  async noteEarlier(outcome: Outcome): Promise<void> {
    const { results } = this.#options
    if (results !== undefined && outcome.stdout.size + outcome.stderr.size > 0) await saveResults(results, outcome)
    await this.noteCause(outcome)
  }

  /** Prints what was not shown live. */
  async print(outcome: Outcome): Promise<void> {
    const { command, isUntrusted } = outcome
    const { results, output, lineBuffer, v, verbose } = this.#options
    const shown = this.#shown.get(command.seq)
    if (lineBuffer === true) this.#shown.set(command.seq, 'ended')
    if (results !== undefined) await saveResults(results, outcome)
    await this.noteCause(outcome)
    if (output === 'json') return
    if ((v ?? verbose) === true) {
      this.#beforeWrite()
      const stream = v === true ? 'stdout' : 'stderr'
      await this.#write(stream, commandLines([command], stream), command.seq)
    }
    for (const stream of ['stdout', 'stderr'] as const) {
      if (outcome[stream].size === 0) continue
      const format = this.#formatter(command.args, stream, isUntrusted)
      const unseen = typeof shown === 'object' ? shown[stream].unseen(outcome[stream]) : outcome[stream].read()
      for await (const fresh of unseen) {
        if (fresh.length === 0) continue
        this.#beforeWrite(process[stream].isTTY && fresh.at(-1) !== NEWLINE)
        await this.#write(stream, format(fresh), command.seq)
      }
    }
  }

  async noteCause(outcome: Outcome): Promise<void> {
    if (outcome.exitCode !== 0) this.causes.set(outcome.command.seq, await causeOf(outcome))
  }

  /** Tags consecutive parts of one stream, and keeps untrusted control characters from a terminal. */
  #formatter(args: Arguments, stream: StreamName, isUntrusted: boolean): (part: Uint8Array) => Uint8Array | string {
    const { isTTY } = process[stream]
    const tag = this.#tagOf(args)
    const decoder = isUntrusted && isTTY ? new TextDecoder() : undefined
    let isLineStart = true
    return part => {
      const bytes = tag === undefined ? part : tagged(part, isTTY ? escapeControls(tag) : tag, isLineStart)
      isLineStart = part.at(-1) === NEWLINE
      return decoder === undefined ? bytes : escapeControls(decoder.decode(bytes, { stream: true }))
    }
  }

  #tagOf(args: Arguments): string | undefined {
    const { tag, tagstring, replace, plus } = this.#options
    if (tagstring !== undefined) return fillWord(tagstring, args, { mark: replace, plus }).join(' ')
    return tag === true ? args.values.map(({ text }) => text).join(' ') : undefined
  }
}

export async function printCommands(commands: readonly MappedCommand[]): Promise<void> {
  await writeOutput('stdout', commandLines(commands, 'stdout'))
}

function commandLines(commands: readonly MappedCommand[], stream: StreamName): string {
  const text = commands.map(({ words }) => `${commandText(words)}\n`).join('')
  return process[stream].isTTY ? escapeControls(text) : text
}

/** Rejects when the pipe is closed or the disk is full. */
export async function writeOutput(stream: StreamName, data: Uint8Array | string): Promise<void> {
  await new Promise<void>((resolve, reject) =>
    process[stream].write(data, error => (error ? reject(error) : resolve()))
  )
}

/** Works on bytes, so binary output stays intact. */
function tagged(part: Uint8Array, tag: string, isLineStart: boolean): Buffer {
  const text = Buffer.from(part).toString('latin1')
  const label = Buffer.from(`${tag}\t`).toString('latin1')
  return Buffer.from((isLineStart ? label : '') + text.replace(/\n(?!$)/g, () => `\n${label}`), 'latin1')
}

async function causeOf({ stderr }: Outcome): Promise<string> {
  let tail: Buffer = Buffer.alloc(0)
  for await (const part of stderr.read()) tail = Buffer.concat([tail, part.subarray(-TAIL_BYTES)]).subarray(-TAIL_BYTES)
  return errorLine(tail.toString())
}

/** Writes GNU parallel's layout, `DIR/1/a/2/b`: each value below the number or name of its source. */
async function saveResults(root: string, { command: { args }, stdout, stderr }: Outcome): Promise<void> {
  const parts = args.values.flatMap(({ text }, i) => [args.names?.[i] ?? String(i + 1), text])
  const directory = join(root, ...(parts.length === 0 ? [String(args.seq)] : parts).map(directoryName))
  makeDirectories(directory)
  await writeFile(join(directory, 'seq'), String(args.seq))
  await writeFile(join(directory, 'stdout'), stdout.read())
  await writeFile(join(directory, 'stderr'), stderr.read())
}

function directoryName(value: string): string {
  const name = value
    .replaceAll('\\', '\\\\')
    .replaceAll('/', '\\_')
    .replace(/^\.{0,2}$/, '\\$&')
  if (Buffer.byteLength(name) <= MAX_NAME_BYTES) return name
  return `${[...name].slice(0, 50).join('')}-${createHash('sha256').update(value).digest('hex').slice(0, 16)}`
}
