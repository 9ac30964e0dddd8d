import { Duplex, PassThrough, pipeline, Readable } from 'node:stream'
import { NightshiftError } from '../../model/errors.ts'

// A `zstd:chunked` layer has a frame for each file, and its index in skippable frames. Node's decoder ignores
// trailing garbage, so the frames are delimited here (RFC 8878) and each gets a decoder of its own.

const FRAME_MAGIC = 0xfd2fb528
/** Without its lowest four bits, which are free. */
const SKIPPABLE_MAGIC = 0x184d2a5
const RLE_BLOCK = 1

/** A stream that decompresses any number of zstd frames. */
export function multiFrameDecoder(newDecoder: () => Duplex): Duplex {
  const input = new PassThrough()
  const output = decodeFrames(new Input(input), newDecoder)
  return new Duplex({
    write: (bytes: Buffer, _, done) => void input.write(bytes, done),
    final: done => void input.end(done),
    read() {
      output.next().then(
        ({ done, value }) => this.push(done === true ? null : value),
        (error: Error) => this.destroy(error)
      )
    },
    destroy: (error, done) => {
      input.destroy()
      // It fails on the input that was just destroyed.
      output.return().catch(() => undefined)
      done(error)
    }
  })
}

async function* decodeFrames(input: Input, newDecoder: () => Duplex): AsyncGenerator<Buffer, void> {
  while (await input.hasMore()) {
    const magic = await input.read(4)
    if (magic.readUInt32LE() >>> 4 === SKIPPABLE_MAGIC) {
      for await (const _ of input.pieces((await input.read(4)).readUInt32LE())) continue
    } else if (magic.readUInt32LE() === FRAME_MAGIC) {
      // Errors surface through the decoder.
      yield* pipeline(Readable.from(frameBytes(magic, input), { objectMode: false }), newDecoder(), () => undefined)
    } else throw new NightshiftError('NS_E_IMAGE', 'a layer of the image has trailing data')
  }
}

async function* frameBytes(magic: Buffer, input: Input): AsyncGenerator<Buffer> {
  const descriptor = (await input.read(1)).readUInt8()
  const singleSegment = (descriptor >> 5) & 1
  const dictionaryBytes = (1 << (descriptor & 3)) >> 1
  const sizeBytes = descriptor >> 6 === 0 ? singleSegment : 1 << (descriptor >> 6)
  const checksumBytes = descriptor & 4
  yield Buffer.concat([magic, Buffer.of(descriptor), await input.read(1 - singleSegment + dictionaryBytes + sizeBytes)])
  for (let isLast = false; !isLast;) {
    const header = await input.read(3)
    const fields = header.readUIntLE(0, 3)
    isLast = (fields & 1) === 1
    const contentBytes = ((fields >> 1) & 3) === RLE_BLOCK ? 1 : fields >> 3
    yield Buffer.concat([header, await input.read(contentBytes + (isLast ? checksumBytes : 0))])
  }
}

class Input {
  readonly #source: AsyncIterator<Buffer, undefined>
  #unread: Buffer = Buffer.alloc(0)

  constructor(source: Readable) {
    this.#source = source[Symbol.asyncIterator]()
  }

  async hasMore(): Promise<boolean> {
    if (this.#unread.length === 0) this.#unread = (await this.#source.next()).value ?? this.#unread
    return this.#unread.length > 0
  }

  async *pieces(count: number): AsyncGenerator<Buffer> {
    for (let left = count; left > 0;) {
      if (!(await this.hasMore()))
        throw new NightshiftError('NS_E_IMAGE', 'a layer of the image ends inside a zstd frame')
      const piece = this.#unread.subarray(0, left)
      this.#unread = this.#unread.subarray(piece.length)
      left -= piece.length
      yield piece
    }
  }

  async read(count: number): Promise<Buffer> {
    const pieces: Buffer[] = []
    for await (const piece of this.pieces(count)) pieces.push(piece)
    return Buffer.concat(pieces)
  }
}
