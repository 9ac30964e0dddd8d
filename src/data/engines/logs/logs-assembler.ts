import { listGuard } from '../../blocks/task-files.ts'
import type { Assembler, ResultSet } from '../../../model/block.ts'
import { NightshiftError } from '../../../model/errors.ts'
import { chomp, isBlank, LF, type RecordBlock } from '../input/records.ts'
import type { Bytes } from '../input/streams.ts'
import type { Warn } from '../warnings.ts'
import { describe, SELECTION } from '../parameters.ts'
import { textOutputName, textResults } from '../text-results.ts'
import type { Instant } from '../values/times.ts'
import { type LogClock, logClocks, type LogContext, type LogParams } from './clock.ts'
import { type LogFile, openLog } from './log-file.ts'
import { ABOUT_TIMES, LOG_PARAMS, TIME_REMEDY } from './parameters.ts'

export const logsAssembler: Assembler = {
  kind: 'assembler',
  ...describe({
    name: 'logs',
    data: 'text',
    summary: 'Log lines of all results in one file, in order of their time',
    about: `Merges result files by the times of their lines. Lines of one file keep their order,
and for equal times the earlier chunk comes first. To add up counts, use "sum".
${ABOUT_TIMES}`,
    params: { ...SELECTION, ...LOG_PARAMS },
    example: '--partitioner lines --assembler logs --input logs/ --out merged'
  }),
  async assemble(results, out, params, context) {
    await out.write(await textOutputName(results, params), merged(results, params, context))
  }
}

/** Each open file holds a block in memory, which is at least as long as its longest line. */
const MAX_OPEN_FILES = 256
const MAX_OPEN_BYTES = 256 * 1024 * 1024

/** A file is opened when the merge reaches its first line, so consecutive chunks are open one at a time. */
async function* merged(results: ResultSet, params: Readonly<Record<string, unknown>>, context: LogContext): Bytes {
  const files: LogFile[] = []
  const count = listGuard()
  for await (const file of textResults(results, params)) {
    count(file.path)
    files.push(file)
  }
  const clocks = await logClocks(files, params, context)
  const waiting = files.map((file, order) => new Cursor(file, clocks.get(file), order)).sort((a, b) => compare(b, a))
  const open = new Set<Cursor>()
  let lacksNewline = false
  try {
    for (;;) {
      context.signal.throwIfAborted()
      const next = earliest(open, waiting.at(-1))
      if (next === undefined) return
      if (open.delete(next)) {
        const lines = next.takeUntil(earliest(open, waiting.at(-1)), context.warn)
        open.add(next)
        if (lacksNewline) yield Buffer.of(LF)
        yield lines
        lacksNewline = lines.at(-1) !== LF
      } else open.add(waiting.pop() as Cursor)
      if (!(await next.hasMore(params))) open.delete(next)
      checkOpen(open)
    }
  } finally {
    await Promise.allSettled([...open].map(async cursor => await cursor.close()))
  }
}

function checkOpen(open: ReadonlySet<Cursor>): void {
  let bytes = 0
  for (const { heldBytes } of open) bytes += heldBytes
  if (open.size <= MAX_OPEN_FILES && bytes <= MAX_OPEN_BYTES) return
  const files = bytes > MAX_OPEN_BYTES ? 'result files with very long lines' : 'or more result files'
  throw new NightshiftError('NS_E_ENGINE_FAILED', `${open.size} ${files} cover the same time`, {
    remedy: 'cut the logs by time (partitioner "time"), or into fewer chunks'
  })
}

function earliest(cursors: Iterable<Cursor>, other: Cursor | undefined): Cursor | undefined {
  let first = other
  for (const cursor of cursors) if (first === undefined || compare(cursor, first) < 0) first = cursor
  return first
}

const compareTimes = (a: Instant, b: Instant): number => a.seconds - b.seconds || a.nanos - b.nanos
const compare = (a: Cursor, b: Cursor): number => compareTimes(a.time, b.time) || a.order - b.order

/** Concurrent writers log slightly out of order; more than this is worth a warning. */
const MAX_LATE_SECONDS = 60

/** The position of the merge in one file. */
class Cursor {
  readonly order: number
  /** of the next line; a file without times goes first */
  time: Instant
  readonly #file: LogFile
  readonly #clock: LogClock | undefined
  #blocks: AsyncIterator<RecordBlock> | undefined
  #bytes: Buffer = Buffer.alloc(0)
  /** The next line. A list of all ends would take ten times the memory of empty lines. */
  #start = 0
  #end = 0
  #isUnordered = false

  constructor(file: LogFile, clock: LogClock | undefined, order: number) {
    this.#file = file
    this.#clock = clock
    this.order = order
    this.time = clock?.start ?? { seconds: Number.MIN_SAFE_INTEGER, nanos: 0 }
  }

  get heldBytes(): number {
    return this.#bytes.buffer.byteLength
  }

  async hasMore(params: LogParams): Promise<boolean> {
    this.#blocks ??= (await openLog(this.#file, params)).blocks[Symbol.asyncIterator]()
    while (this.#start >= this.#bytes.length) {
      const next = await this.#blocks.next()
      if (next.done === true) return false
      if (this.#clock === undefined && isBlank(next.value.bytes)) continue
      this.#bytes = next.value.bytes
      this.#start = 0
      this.#readLine()
    }
    return true
  }

  /** The lines in memory that come before the rival's, and at least one. */
  takeUntil(rival: Cursor | undefined, warn: Warn | undefined): Uint8Array {
    const start = this.#start
    do {
      this.#start = this.#end
      if (this.#start >= this.#bytes.length) break
      this.#readLine()
    } while (rival === undefined || compare(this, rival) < 0)
    const { path } = this.#file
    if (this.#clock === undefined) warn?.(`no time was recognized in ${path}, so it comes first; ${TIME_REMEDY}`)
    if (this.#isUnordered) warn?.(`${path} is not in order of time; its lines keep their order`)
    this.#isUnordered = false
    return this.#bytes.subarray(start, this.#start)
  }

  async close(): Promise<void> {
    await this.#blocks?.return?.()
  }

  /** A line without a time, or with an earlier one, stays with the line before. */
  #readLine(): void {
    this.#end = this.#bytes.indexOf(LF, this.#start) + 1 || this.#bytes.length
    const time = this.#clock?.timeOf(chomp(this.#bytes.toString('utf8', this.#start, this.#end)))
    if (time === undefined) return
    if (compareTimes(time, this.time) > 0) this.time = time
    else if (time.seconds < this.time.seconds - MAX_LATE_SECONDS) this.#isUnordered = true
  }
}
