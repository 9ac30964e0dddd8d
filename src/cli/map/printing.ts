import { once } from 'node:events'
import { join } from 'node:path'
import { withHeldFolder } from '../../util/files/other-users.ts'
import { openNew } from '../../util/files/replace-file.ts'
import { folderBelow } from '../job/result-folder.ts'
import { escapeControls } from '../output.ts'
import type { CommandRun } from './chunks.ts'
import type { Arguments } from '../../sdk/template/replacement.ts'
import { type Ending, PrintedReader, ShownLines } from './result-log.ts'

/** A command with its arguments and what came of it. */
export interface EndedCommand extends Ending {
  readonly command: CommandRun
  readonly args: Arguments
}

/** What the commands of one chunk printed. */
interface PrintedChunk {
  readonly commands: readonly EndedCommand[]
  readonly token: string
  /** machines of others ran them */
  readonly byOthers: boolean
  readonly stdout: () => Promise<AsyncIterable<Uint8Array>>
  readonly stderr: () => Promise<AsyncIterable<Uint8Array>>
  readonly onPrinted: () => void
}

interface PrintOptions {
  /** each line begins with the arguments */
  readonly tag: boolean
  /** what commands print goes to files only */
  readonly isQuiet: boolean
  /** lines are printed when they come, and not in order of the commands */
  readonly isLive: boolean
  /** folder that gets what each command printed, in files of its own */
  readonly results?: string | undefined
  /** called before something is written to the terminal */
  readonly beforeWrite: () => void
}

interface CopyTarget {
  readonly write: (bytes: Uint8Array) => Promise<void>
  readonly tag: string | undefined
  /** a file that gets it too */
  readonly path: string | undefined
  readonly shown: ShownLines | undefined
}

/** Text that is kept of what a failed command said last. */
const TAIL_BYTES = 2000

/** A part of the log of a running command. */
interface PrintedPart {
  readonly epoch: number
  readonly stream: 'stdout' | 'stderr'
  readonly text: string
  readonly byOthers: boolean
}

/** What a running command printed so far, in one of its attempts. */
interface Shown {
  readonly epoch: number
  readonly stdout: ShownLines
  readonly stderr: ShownLines
}

/** Prints what commands printed: in order of the commands, and never two of them mixed, unless lines come live. */
export class Printer {
  readonly #options: PrintOptions
  /** commands that are still to be printed, in order */
  readonly #order: number[]
  /** by first command */
  readonly #waiting = new Map<number, PrintedChunk | { readonly lost: number }>()
  #printing: Promise<void> = Promise.resolve()
  /** by command; those that have ended have none */
  readonly #shown = new Map<number, Shown | undefined>()
  /** last words of failed commands */
  readonly lastWords = new Map<number, string>()

  constructor(order: readonly number[], options: PrintOptions) {
    this.#order = [...order]
    this.#options = options
  }

  /** Prints the whole lines of a part of a running command's log. */
  show(args: Arguments, { epoch, stream, text, byOthers }: PrintedPart): void {
    let shown = this.#shown.get(args.seq)
    // the log may come later than the result
    if (shown === undefined && this.#shown.has(args.seq)) return
    if (shown?.epoch !== epoch) {
      shown = { epoch, stdout: new ShownLines(), stderr: new ShownLines() }
      this.#shown.set(args.seq, shown)
    }
    const lines = shown[stream].add(text)
    if (lines === '') return
    this.#options.beforeWrite()
    const tag = this.#tagOf(args, stream)
    const shownLines = byOthers && process[stream].isTTY ? escapeControls(lines) : lines
    process[stream].write(tag === undefined ? shownLines : tagged(Buffer.from(shownLines), tag, true))
  }

  /** Prints the chunk when its turn comes. */
  add(first: number, chunk: PrintedChunk | { readonly lost: number }): void {
    this.#waiting.set(first, chunk)
    this.#printing = this.#printing.then(async () => await this.#printDue())
    this.#printing.catch(() => undefined)
  }

  /** Leaves a chunk out if it still waits for its turn. */
  drop(first: number): void {
    const chunk = this.#waiting.get(first)
    if (chunk !== undefined && 'commands' in chunk) this.#waiting.set(first, { lost: chunk.commands.length })
  }

  /** Resolves when everything is printed that could be; throws what went wrong. */
  async done(): Promise<void> {
    await this.#printing
  }

  async #printDue(): Promise<void> {
    for (;;) {
      const first = (this.#options.isLive ? this.#waiting.keys().next().value : this.#order[0]) ?? -1
      const chunk = this.#waiting.get(first)
      if (chunk === undefined) return
      this.#waiting.delete(first)
      if ('lost' in chunk) this.#order.splice(0, chunk.lost)
      else {
        await this.#print(chunk)
        chunk.onPrinted()
        this.#order.splice(0, chunk.commands.length)
      }
    }
  }

  async #print({ commands, token, byOthers, stdout, stderr }: PrintedChunk): Promise<void> {
    const [out, err] = [new PrintedReader(whenRead(stdout), token), new PrintedReader(whenRead(stderr), token)]
    try {
      for (const ended of commands) {
        const folder = await this.#folderOf(ended)
        const shown = this.#shown.get(ended.seq)
        if (this.#options.isLive) this.#shown.set(ended.seq, undefined)
        const copy = async (reader: PrintedReader, name: 'stdout' | 'stderr'): Promise<string> =>
          await this.#copy(reader, ended, {
            write: writerTo(process[name], byOthers),
            tag: this.#tagOf(ended.args, name),
            path: folder === undefined ? undefined : join(folder, name),
            shown: shown?.[name]
          })
        await copy(out, 'stdout')
        const last = await copy(err, 'stderr')
        if (ended.exitCode !== 0) this.lastWords.set(ended.seq, last.trim().split('\n').at(-1) ?? '')
      }
    } finally {
      await Promise.all([out.close(), err.close()])
    }
  }

  #tagOf({ values }: Arguments, stream: PrintedPart['stream']): string | undefined {
    if (!this.#options.tag) return undefined
    const tag = `${values.map(({ text }) => text).join(' ')}\t`
    // others may have named the inputs
    return process[stream].isTTY ? escapeControls(tag) : tag
  }

  /** Copies what the last try of a command printed, apart from what was shown before. Returns the end of it. */
  async #copy(
    reader: PrintedReader,
    { tries }: EndedCommand,
    { write, tag, path, shown }: CopyTarget
  ): Promise<string> {
    const file = path === undefined ? undefined : await withHeldFolder(path, openNew)
    let tail: Buffer = Buffer.alloc(0)
    let isLineStart = true
    const unseen = shown?.remover()
    try {
      for (let i = 1; i <= tries; i++) {
        for await (const part of reader.next()) {
          // what was shown live has every try
          const fresh = unseen?.(part) ?? part
          if (i < tries) continue
          tail = Buffer.concat([tail, part]).subarray(-TAIL_BYTES)
          // a plain write may take only a part, as on a full disk
          await file?.appendFile(part)
          if (this.#options.isQuiet || fresh.length === 0) continue
          this.#options.beforeWrite()
          await write(tag === undefined ? fresh : tagged(fresh, tag, isLineStart))
          isLineStart = fresh.at(-1) === NEWLINE
        }
      }
    } finally {
      await file?.close()
    }
    return tail.toString('utf8')
  }

  /** `DIR/1/a/2/b`, as GNU parallel names it: each value below the number or the name of its source. */
  async #folderOf({ args }: EndedCommand): Promise<string | undefined> {
    const { results } = this.#options
    if (results === undefined) return undefined
    const parts = args.values.flatMap(({ text }, i) => [args.names?.[i] ?? String(i + 1), text])
    const names = parts.map(part =>
      part
        .replaceAll('\\', '\\\\')
        .replaceAll('/', '\\_')
        .replace(/^\.{0,2}$/, '\\$&')
    )
    return await folderBelow(results, join(...names))
  }
}

/** An answer that is not read would keep its connection, and the command from ending. */
async function* whenRead(ask: PrintedChunk['stdout']): AsyncGenerator<Uint8Array> {
  yield* await ask()
}

const NEWLINE = 0x0a

/** Puts the tag before each line. Bytes that are no text stay as they are. */
function tagged(part: Uint8Array, tag: string, isLineStart: boolean): Buffer {
  const text = Buffer.from(part).toString('latin1')
  const label = Buffer.from(tag).toString('latin1')
  return Buffer.from((isLineStart ? label : '') + text.replace(/\n(?!$)/g, () => `\n${label}`), 'latin1')
}

/** What machines of others print reaches a terminal without the characters that it would obey. */
function writerTo(stream: NodeJS.WriteStream, byOthers: boolean): CopyTarget['write'] {
  const decoder = new TextDecoder()
  return async bytes => {
    const shown = byOthers && stream.isTTY ? escapeControls(decoder.decode(bytes, { stream: true })) : bytes
    if (!stream.write(shown)) await once(stream, 'drain')
  }
}
