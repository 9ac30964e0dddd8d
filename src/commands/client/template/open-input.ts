// Turns standard input into commands while it is still open.
import type { Readable } from 'node:stream'
import { setTimeout as delay } from 'node:timers/promises'
import { compressionOf } from '../../../data/engines/input/compression.ts'
import { hasCrEndings } from '../../../data/engines/input/records.ts'
import type { Bytes } from '../../../data/engines/input/streams.ts'
import { type BlockOptions, MAX_BUFFERED_BYTES, splitOpenStream } from './blocks.ts'
import { expandCommands, type ExpandRequest, type Expansion } from './expand.ts'
import { streamList } from './input-files.ts'
import { readInputs, type Row } from './inputs.ts'
import { unknownColumnWarnings } from './syntax-check.ts'

/** Input that ends this soon is taken whole: it is checked before anything runs, and its commands are sent faster. */
const READ_AHEAD_MS = 500

/** Yields an expansion for each part of the input that has commands, and returns that of the rest. */
export type Expansions = AsyncGenerator<Expansion, Expansion>

export interface ReadAhead {
  readonly head: Buffer
  /** the whole stream, including `head` */
  readonly data: Bytes
  /** more may follow `head` */
  readonly isOpen: boolean
}

/** Reads a stream until it ends, or until it has delivered something and proved slow or large. */
export async function readAhead(stream: Readable): Promise<ReadAhead> {
  const iterator: AsyncIterator<Uint8Array> = stream[Symbol.asyncIterator]()
  const timeUp = delay(READ_AHEAD_MS, undefined, { ref: false })
  const pieces: Uint8Array[] = []
  let size = 0
  let isOpen = true
  let next = iterator.next()
  while (isOpen && size <= MAX_BUFFERED_BYTES) {
    const item = await (size === 0 ? next : Promise.race([next, timeUp]))
    if (item === undefined) break
    if (item.done === true) isOpen = false
    else {
      pieces.push(item.value)
      size += item.value.length
      next = iterator.next()
    }
  }
  // Whoever reads `data` gets the error.
  next.catch(() => undefined)
  const head = Buffer.concat(pieces)
  async function* data(): Bytes {
    try {
      if (head.length > 0) yield head
      for (let item = await next; item.done !== true; item = await iterator.next()) yield item.value
    } finally {
      stream.destroy()
    }
  }
  return { head, data: data(), isOpen }
}

/** Whether a list that starts like this can be split without decompressing or converting it. */
export function isPlainList(head: Buffer, delimiter = '\n'): boolean {
  if (delimiter !== '\n') return true
  const isUtf16 = head.includes(0) || /^(fffe|feff)/.test(head.toString('hex', 0, 2))
  return !isUtf16 && compressionOf(head) === undefined && !hasCrEndings(head.subarray(0, 4096))
}

/**
 * Expands the lines of standard input as they arrive. The commands are those that the whole input would give.
 * @param request its only source is standard input
 */
export async function* expandOpenLines(request: ExpandRequest): Expansions {
  const leadingCount = Number(request.skipFirstLine === true) + Number(request.header === true)
  const rowsPerCommand = Math.max(1, request.maxArgs ?? 1)
  const leading: string[] = []
  const rows: Row[] = []
  let firstSeq = 1
  let columns = 0
  let needsAll = false
  const expand = async (given: readonly Row[]): Promise<Expansion> =>
    await expandCommands({ ...request, part: { rows: given, firstSeq, columns } })
  for await (const batch of streamList('-', request)) {
    const stdinLines = [...leading, ...batch]
    leading.push(...stdinLines.slice(leading.length, leadingCount))
    for (const row of await readInputs(request.sources, { ...request, stdinLines }, async () => [])) {
      rows.push(row)
      columns = Math.max(columns, row.values.length)
    }
    const count = rows.length - (rows.length % rowsPerCommand)
    if (needsAll || count === 0) continue
    const expansion = await expand(rows.slice(0, count))
    const reason = firstSeq === 1 ? whyAllInputIsNeeded(expansion, request) : undefined
    if (reason !== undefined) {
      request.warn?.(`commands start when standard input ends: ${reason}`)
      needsAll = true
      continue
    }
    rows.splice(0, count)
    firstSeq += expansion.commands.length
    yield expansion
  }
  return await expand(rows)
}

/** The reason if later lines could change what the first commands mean. */
function whyAllInputIsNeeded(first: Expansion, request: ExpandRequest): string | undefined {
  const [command] = first.commands
  const hasColumns = request.colsep !== undefined || request.header === true
  if (hasColumns && command !== undefined && unknownColumnWarnings(first.template, command.args).length > 0)
    return 'the command names a column that the first lines lack'
  return undefined
}

/** Expands the blocks of a stream as they fill. */
export async function* expandOpenBlocks(
  request: ExpandRequest,
  stream: Bytes,
  options: BlockOptions,
  spoolDirectory: () => Promise<string>
): Expansions {
  const parts = splitOpenStream(stream, options, spoolDirectory)
  for (let firstSeq = 1; ;) {
    const { value: blocks, done } = await parts.next()
    const expansion = await expandCommands({ ...request, blocks, part: { rows: [], firstSeq, columns: 0 } })
    if (done === true) return expansion
    firstSeq += blocks.length
    yield expansion
  }
}
