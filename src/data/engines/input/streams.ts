import { NightshiftError } from '../../../model/errors.ts'
import type { SourceFile } from '../../../model/block.ts'

export type Bytes = AsyncIterable<Uint8Array>

export class BadInput extends NightshiftError {
  /** the remedy for the input of `map`, which has no engine parameters */
  readonly commandRemedy: string

  constructor(message: string, remedy: string, commandRemedy: string) {
    super('NS_E_INPUT_UNREADABLE', message, { remedy })
    this.commandRemedy = commandRemedy
  }
}

/** @param withParameter another remedy, which needs an engine parameter */
export function badInput(message: string, remedy: string, withParameter?: string): NightshiftError {
  return new BadInput(message, withParameter === undefined ? remedy : `${remedy}, or ${withParameter}`, remedy)
}

export const asBuffer = (bytes: Uint8Array): Buffer => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)

/** A stream whose start has been read ahead. Either iterate over `data` or call `close`. */
export interface Peeked {
  readonly head: Buffer
  /** the whole stream, including `head` */
  readonly data: Bytes
  readonly close: () => Promise<void>
}

/** Reads ahead `length` bytes, or fewer if the stream ends first. */
export async function peek(source: Bytes, length: number): Promise<Peeked> {
  const iterator = source[Symbol.asyncIterator]()
  const pieces: Uint8Array[] = []
  let size = 0
  while (size < length) {
    const next = await iterator.next()
    if (next.done === true) break
    pieces.push(next.value)
    size += next.value.length
  }
  const close = async (): Promise<void> => {
    await iterator.return?.()
  }
  async function* data(): Bytes {
    try {
      yield* pieces.splice(0)
      if (size >= length) yield* { [Symbol.asyncIterator]: () => iterator }
    } finally {
      await close()
    }
  }
  return { head: Buffer.concat(pieces, Math.min(size, length)), data: data(), close }
}

export async function firstBytes(file: SourceFile, count: number): Promise<Buffer> {
  const { head, close } = await peek(file.open({ start: 0, end: Math.min(count, file.size) }), count)
  await close()
  return head
}
