import { pipeline, Readable } from 'node:stream'
import { createGunzip } from 'node:zlib'
import { errorMessage, NightshiftError } from '../../../model/errors.ts'
import { LIMITS } from '../../../model/limits.ts'
import { zstdDecoder } from '../../../util/zstd.ts'
import { type Bytes, badInput } from './streams.ts'

/** A file may expand to this size, or to `MAX_EXPANSION` times its compressed size if that is more. */
const FREE_EXPANSION_BYTES = LIMITS.freeExpansionBytes
const MAX_EXPANSION = LIMITS.expansionRatio

/** 128 MiB, which is also the default limit of the zstd program. */
const ZSTD_WINDOW_BITS = 27
const DECODER_ERROR = /^(Z_|ZSTD_|ERR_TRAILING_JUNK)/

type Compression = 'gzip' | 'zstd'

/** Detects compression from the first four bytes. pzstd starts its output with a skippable frame. */
export function compressionOf(head: Buffer): Compression | undefined {
  const magic = head.toString('hex', 0, 4)
  if (magic.startsWith('1f8b')) return 'gzip'
  return /^(28b52ffd|5.2a4d18)/.test(magic) ? 'zstd' : undefined
}

/** @throws NS_E_INPUT_UNREADABLE for a damaged file, NS_E_TOO_LARGE past the expansion limit */
export async function* decompress(data: Bytes, compression: Compression, file: string): Bytes {
  let [read, written] = [0, 0]
  let sourceError: unknown
  async function* counted(): Bytes {
    try {
      for await (const piece of data) {
        read += piece.length
        yield piece
      }
    } catch (error) {
      // a failing decoder throws its own error into this generator
      if (!DECODER_ERROR.test(String((error as NodeJS.ErrnoException).code))) sourceError = error
      throw error
    }
  }
  try {
    const decoder = compression === 'gzip' ? createGunzip({ chunkSize: 256 * 1024 }) : zstdDecoder(ZSTD_WINDOW_BITS)
    // errors surface through the returned stream
    const plain: Bytes = pipeline(Readable.from(counted(), { objectMode: false }), decoder, () => undefined)
    for await (const piece of plain) {
      written += piece.length
      if (written > Math.max(FREE_EXPANSION_BYTES, MAX_EXPANSION * read))
        throw new NightshiftError('NS_E_TOO_LARGE', `${file} expands to more than ${MAX_EXPANSION} times its size`, {
          remedy: `decompress it first: ${compression} -d FILE`
        })
      yield piece
    }
  } catch (error) {
    if (error === sourceError || error instanceof NightshiftError) throw error
    throw badInput(
      `${file} is a damaged or truncated ${compression} file: ${errorMessage(error)}`,
      `test it with "${compression} -t FILE", and copy or compress it again`
    )
  }
}
