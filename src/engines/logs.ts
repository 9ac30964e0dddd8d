import { listGuard } from '../blocks/task-files.ts'
import type { Assembler, ChunkData, Partitioner, ResultSet, SourceFile } from '../model/block.ts'
import { NightshiftError } from '../model/errors.ts'
import type { FileRef } from '../model/files.ts'
import { LogClock } from './log-times.ts'
import { describe, outputName, selectFiles, SELECTION } from './parameters.ts'
import { DURATION, parseSeconds } from './quantities.ts'
import { lineBlocks } from './records.ts'

const TIMES = `Times are found as most programs write them: 2026-01-31T12:30:45Z, 2026-01-31 12:30:45,678,
31/Jan/2026:12:30:45 +0100, Jan 31 12:30:45, 1769859045. Without a zone they are in UTC. A line without
a time, such as one of a stack trace, stays with the line before.`

export const timePartitioner: Partitioner = {
  kind: 'partitioner',
  ...describe({
    name: 'time',
    data: 'text',
    summary: 'Log lines by their time: one chunk an hour, a day …',
    about: `Cuts logs into one chunk for each window of time, in order. Lines of the same window
from several files come into the same chunk, file after file.
${TIMES}`,
    params: { every: { ...DURATION, default: '1h', description: 'Length of a window, such as 15m, 1h or 1d' } },
    example: '--partitioner time --param partitioner.every=1d --input logs/'
  }),
  async *partition(source, params, { signal }) {
    const windowMs = parseSeconds(params['every']) * 1000
    const windows = await findWindows(source, windowMs, signal)
    const last = windows.at(-1)
    for (const window of windows) {
      signal.throwIfAborted()
      yield linesOf(window, window === last)
    }
  }
}

/** Lines of one file that follow each other and belong to one window. */
interface Run {
  readonly file: SourceFile
  readonly start: number
  end: number
  /** whether its last line has no newline */
  isOpen: boolean
}

/** More changes between windows than this are a log that is not in order of time. */
const MOST_RUNS = 1_000_000

/** Reads the files once, and remembers only where the windows begin and end. */
async function findWindows(
  source: readonly SourceFile[],
  windowMs: number,
  signal: AbortSignal
): Promise<readonly (readonly Run[])[]> {
  const found: (readonly [window: number, run: Run])[] = []
  let runs = 0
  for (const file of source) {
    const clock = new LogClock()
    let run: Run | undefined
    let current: number | undefined
    let at = 0
    for await (const { bytes, ends } of lineBlocks(file.open(), file.path)) {
      signal.throwIfAborted()
      let lineStart = 0
      for (const end of ends) {
        const time = clock.timeOf(bytes.subarray(lineStart, end))
        const window = time === undefined ? current : Math.floor(time / windowMs)
        if (run === undefined || (window !== current && current !== undefined)) {
          if (++runs > MOST_RUNS) throw disordered(file.path)
          run = { file, start: at + lineStart, end: 0, isOpen: false }
          // lines before the first time wait for it
          if (window !== undefined) found.push([window, run])
        } else if (current === undefined && window !== undefined) {
          found.push([window, run])
        }
        current = window
        run.end = at + end
        lineStart = end
      }
      at += bytes.length
      if (run !== undefined) run.isOpen = bytes.at(-1) !== NEWLINE
    }
    if (run !== undefined && current === undefined) throw timeless(file.path)
  }
  // no Map: times can be chosen that all have the same place in it
  const windows: Run[][] = []
  let last: number | undefined
  for (const [window, run] of found.sort(([a], [b]) => a - b)) {
    if (window === last) windows.at(-1)?.push(run)
    else windows.push([run])
    last = window
  }
  return windows
}

const NEWLINE = 0x0a

async function* linesOf(runs: readonly Run[], isLastWindow: boolean): ChunkData {
  for (const run of runs) {
    yield* run.file.open({ start: run.start, end: run.end })
    if (run.isOpen && !(isLastWindow && run === runs.at(-1))) yield Buffer.from('\n')
  }
}

function timeless(path: string): NightshiftError {
  return new NightshiftError('NS_E_INPUT_UNREADABLE', `no line of ${path} has a time that is known`, {
    remedy: 'cut it by number with the partitioner "lines", or leave this file out of the input'
  })
}

function disordered(path: string): NightshiftError {
  return new NightshiftError(
    'NS_E_INPUT_UNREADABLE',
    `the lines of ${path} are not in order of time: they change between windows more than ${MOST_RUNS} times`,
    { remedy: 'choose longer windows with "every", or sort the log first' }
  )
}

export const logsAssembler: Assembler = {
  kind: 'assembler',
  ...describe({
    name: 'logs',
    data: 'text',
    summary: 'Log lines of all results in one file, in order of their time',
    about: `Merges result files by the times of their lines. Lines of one file keep their order,
and for equal times the earlier chunk comes first. To add up counts, use "sum".
${TIMES}`,
    params: SELECTION,
    example: '--partitioner lines --assembler logs --input logs/ --out merged'
  }),
  async assemble(results, out, params, { signal }) {
    await out.write(await outputName(results, params), merged(results, params, signal))
  }
}

/** Result files that may be open at once: each holds a piece of its text in memory. */
const MOST_OPEN = 256
/** Bytes of all these pieces together: one is as long as its longest line. */
const MOST_OPEN_BYTES = 256 * 1024 * 1024

/** Files are opened when the merge comes to their first line, so chunks that follow each other are open one by one. */
async function* merged(
  results: ResultSet,
  params: Readonly<Record<string, unknown>>,
  signal: AbortSignal
): AsyncIterable<Uint8Array> {
  const waiting: { readonly file: FileRef; readonly order: number; readonly from: number }[] = []
  const count = listGuard()
  for await (const { file } of selectFiles(results, params)) {
    signal.throwIfAborted()
    if (file.size === 0) continue
    count(file.path)
    waiting.push({ file, order: waiting.length, from: await firstTime(results, file) })
  }
  waiting.sort((a, b) => b.from - a.from || b.order - a.order)
  const open: LogFile[] = []
  let last: Uint8Array | undefined
  try {
    for (;;) {
      signal.throwIfAborted()
      let next = earliest(open)
      for (let first = waiting.at(-1); first !== undefined; first = waiting.at(-1)) {
        if (next !== undefined && (first.from > next.time || (first.from === next.time && first.order > next.order)))
          break
        waiting.pop()
        const opened = await LogFile.open(results, first.file, first.order)
        if (opened !== undefined) open.push(opened)
        checkOpen(open)
        next = earliest(open)
      }
      if (next === undefined) return
      const rival = earliest(open.filter(file => file !== next))
      const lines = next.takeUntil(rival, waiting.at(-1))
      if (last !== undefined && last.at(-1) !== NEWLINE) yield Buffer.from('\n')
      yield lines
      last = lines
      if (!(await next.hasMore())) open.splice(open.indexOf(next), 1)
      checkOpen(open)
    }
  } finally {
    await Promise.allSettled(open.map(async file => await file.close()))
  }
}

function checkOpen(files: readonly LogFile[]): void {
  if (files.length > MOST_OPEN) throw tooMany(`more than ${MOST_OPEN} result files`)
  if (files.reduce((sum, { heldBytes }) => sum + heldBytes, 0) > MOST_OPEN_BYTES)
    throw tooMany(`${files.length} result files with very long lines`)
}

function earliest(files: readonly LogFile[]): LogFile | undefined {
  let first: LogFile | undefined
  for (const file of files) if (first === undefined || isBefore(file, first)) first = file
  return first
}

interface Place {
  readonly time: number
  readonly order: number
}

function isBefore(a: Place, b: Place): boolean {
  return a.time < b.time || (a.time === b.time && a.order < b.order)
}

/** Bytes at the start of a file in which its first time must be. */
const HEAD_BYTES = 1024 * 1024

/** The time of the first line that has one; a file without any goes first. */
async function firstTime(results: ResultSet, file: FileRef): Promise<number> {
  const clock = new LogClock()
  let read = 0
  for await (const { bytes, ends } of lineBlocks(results.open(file), file.path)) {
    let start = 0
    for (const end of ends) {
      const time = clock.timeOf(bytes.subarray(start, end))
      if (time !== undefined) return time
      start = end
    }
    read += bytes.length
    if (read > HEAD_BYTES) break
  }
  return -Infinity
}

/** A result file that is being merged. */
class LogFile implements Place {
  readonly order: number
  /** of the next line */
  time = -Infinity
  readonly #clock = new LogClock()
  readonly #blocks: AsyncIterator<{ readonly bytes: Buffer }>
  #bytes: Buffer = Buffer.alloc(0)
  /** Where the next line is. A list of all ends would take ten times the memory of empty lines. */
  #start = 0
  #end = 0

  private constructor(blocks: AsyncIterable<{ readonly bytes: Buffer }>, order: number) {
    this.#blocks = blocks[Symbol.asyncIterator]()
    this.order = order
  }

  static async open(results: ResultSet, file: FileRef, order: number): Promise<LogFile | undefined> {
    const opened = new LogFile(lineBlocks(results.open(file), file.path), order)
    return (await opened.hasMore()) ? opened : undefined
  }

  get heldBytes(): number {
    return this.#bytes.buffer.byteLength
  }

  async hasMore(): Promise<boolean> {
    while (this.#start >= this.#bytes.length) {
      const next = await this.#blocks.next()
      if (next.done === true) return false
      this.#bytes = next.value.bytes
      this.#start = 0
      this.#readLine()
    }
    return true
  }

  /** The next lines, as far as they are in memory and come before those of others. At least one. */
  takeUntil(
    rival: Place | undefined,
    waiting: { readonly from: number; readonly order: number } | undefined
  ): Uint8Array {
    const start = this.#start
    do {
      this.#start = this.#end
      if (this.#start >= this.#bytes.length) break
      this.#readLine()
    } while (
      (rival === undefined || isBefore(this, rival)) &&
      (waiting === undefined || isBefore(this, { time: waiting.from, order: waiting.order }))
    )
    return this.#bytes.subarray(start, this.#start)
  }

  async close(): Promise<void> {
    await this.#blocks.return?.()
  }

  /** A line without a time stays with the one before, and a late one does not go back. */
  #readLine(): void {
    this.#end = this.#bytes.indexOf(NEWLINE, this.#start) + 1 || this.#bytes.length
    const time = this.#clock.timeOf(this.#bytes.subarray(this.#start, this.#end))
    if (time !== undefined) this.time = Math.max(this.time, time)
  }
}

function tooMany(files: string): NightshiftError {
  return new NightshiftError('NS_E_ENGINE_FAILED', `${files} cover the same time`, {
    remedy: 'cut the logs by time (partitioner "time"), or into fewer chunks'
  })
}
