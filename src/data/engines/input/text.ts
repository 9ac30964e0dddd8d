import { isUtf8 } from 'node:buffer'
import { markedEncoding } from '../../../util/decode-text.ts'
import { skipBytes } from '../../../util/skip-bytes.ts'
import { compressionOf, decompress } from './compression.ts'
import { type Bytes, peek, type Peeked, badInput } from './streams.ts'

// The entry point of the input layer: every reader of text or tables gets its bytes from here.

/** Size of the sample from which line endings, delimiters and headers are detected. */
export const HEAD_BYTES = 256 * 1024
const SIGNATURE_BYTES = 64

export interface TextOptions {
  /** a WHATWG label such as windows-1252; a byte order mark overrides it */
  readonly encoding?: string | undefined
}

export interface Text extends Peeked {
  /** for messages */
  readonly file: string
  /** whether `data` is the file byte for byte, so that offsets into it are offsets into the file */
  readonly isVerbatim: boolean
}

const RECOMPRESS = 'decompress it first, or compress it with gzip or zstd'
const NOT_TEXT: readonly (readonly [magic: RegExp, what: string, remedy: string])[] = [
  [/^(fffe0000|0000feff)/, 'UTF-32', 'convert it: iconv -f UTF-32 -t UTF-8 FILE > NEW'],
  [/^fd377a585a/, 'compressed with xz', RECOMPRESS],
  [/^425a683.314159265359/, 'compressed with bzip2', RECOMPRESS],
  [/^04224d18/, 'compressed with lz4', RECOMPRESS],
  [/^(1f8b|28b52ffd)/, 'compressed twice', 'decompress it once first'],
  [/^504b0304/, 'a workbook or another zip file', 'read a workbook by "rows", and unpack a zip file first'],
  [/^d0cf11e0/, 'a legacy or encrypted Office document', 'save it as xlsx without a password, or as CSV'],
  [/^5041523115/, 'Parquet', 'cut it by "rows", "range" or "key"; join such results by "sorted" or "passthrough"']
]

/**
 * Opens a stream as text: decompresses it, and transcodes the given encoding, or UTF-16 with a byte order mark, to
 * UTF-8. Other bytes, a UTF-8 byte order mark included, pass through.
 * @throws NS_E_INPUT_UNREADABLE for a known binary format
 */
export async function openText(
  source: Bytes,
  file: string,
  options: TextOptions = {},
  headBytes = HEAD_BYTES
): Promise<Text> {
  const raw = await peek(source, SIGNATURE_BYTES)
  const compression = compressionOf(raw.head)
  const plain = compression === undefined ? raw : await peek(decompress(raw.data, compression, file), SIGNATURE_BYTES)
  try {
    const signature = plain.head.toString('hex')
    for (const [magic, what, remedy] of NOT_TEXT)
      if (magic.test(signature)) throw badInput(`${file} is ${what}, which cannot be read as text`, remedy)
    const encoding = bomLength(plain.head) > 0 ? undefined : (markedEncoding(plain.head) ?? options.encoding)
    if (encoding === undefined) refuseUnmarkedUtf16(plain.head, file)
    const text = await peek(encoding === undefined ? plain.data : transcode(plain.data, encoding, file), headBytes)
    if (text.head.toString('latin1', 257, 262) === 'ustar' && text.head.subarray(0, 257).includes(0))
      throw badInput(`${file} is a tar archive, which cannot be read as text`, 'unpack it first: tar xf FILE')
    return { ...text, file, isVerbatim: compression === undefined && encoding === undefined }
  } catch (error) {
    await plain.close()
    throw error
  }
}

/** The bytes of `openText`, without a byte order mark unless it is asked for. */
export async function* readText(
  source: Bytes,
  file: string,
  options: TextOptions & { readonly keepsBom?: boolean } = {}
): Bytes {
  const { head, data } = await openText(source, file, options, 512)
  yield* skipBytes(data, options.keepsBom === true ? 0 : bomLength(head))
}

export const bomLength = (bytes: Uint8Array): number =>
  bytes[0] === 0xef && bytes[1] === 0xbb && bytes[2] === 0xbf ? 3 : 0

/** Matches the hexadecimal start of text in which every other byte is NUL. */
const UNMARKED_UTF16 = /^((?!00)..00){4}|^(00(?!00)..){4}/

function refuseUnmarkedUtf16(head: Buffer, file: string): void {
  if (!UNMARKED_UTF16.test(head.toString('hex', 0, SIGNATURE_BYTES))) return
  throw badInput(
    `${file} has a NUL in every other byte, as UTF-16 without a byte order mark has`,
    'convert it (iconv -f UTF-16LE -t UTF-8 FILE > NEW)',
    'name its encoding in the engine parameter "encoding", such as utf-16le'
  )
}

async function* transcode(data: Bytes, encoding: string, file: string): Bytes {
  let decoder: TextDecoder | undefined
  const decode = (piece?: Uint8Array): Buffer => {
    try {
      decoder ??= new TextDecoder(encoding, { fatal: true })
      return Buffer.from(decoder.decode(piece, { stream: piece !== undefined }))
    } catch {
      throw badInput(
        decoder === undefined ? `the encoding "${encoding}" is unknown` : `${file} is not valid ${encoding}`,
        'check that the file is complete, and set "encoding" to a name such as windows-1252 or shift_jis'
      )
    }
  }
  for await (const piece of data) yield decode(piece)
  decode()
}

/** @throws NS_E_INPUT_UNREADABLE rather than replacing invalid bytes */
export function decodeUtf8(bytes: Buffer, file: string): string {
  if (isUtf8(bytes)) return bytes.toString('utf8')
  throw badInput(
    `${file} has text that is not in UTF-8`,
    'convert it (iconv -f WINDOWS-1252 -t UTF-8 FILE > NEW)',
    'name its encoding in the engine parameter "encoding"'
  )
}
