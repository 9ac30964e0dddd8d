import { pipeline, Readable } from 'node:stream'
import { createGunzip } from 'node:zlib'
import { errorMessage, NightshiftError } from '../../../model/errors.ts'
import { LIMITS } from '../../../model/limits.ts'
import { type Bytes, badInput } from './streams.ts'

/** A file may expand to this size, or to `MAX_EXPANSION` times its compressed size if that is more. */
const FREE_EXPANSION_BYTES = LIMITS.freeExpansionBytes
const MAX_EXPANSION = LIMITS.expansionRatio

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
      // a failing gunzip stream throws its own error into this generator
      if (!String((error as NodeJS.ErrnoException).code).startsWith('Z_')) sourceError = error
      throw error
    }
  }
  try {
    for await (const piece of compression === 'gzip' ? gunzip(counted()) : unzstd(counted())) {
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

function gunzip(data: Bytes): Bytes {
  // errors surface through the returned stream
  return pipeline(Readable.from(data, { objectMode: false }), createGunzip({ chunkSize: 256 * 1024 }), () => undefined)
}

const ZSTD_INPUT_BYTES = 4096

/** The decoder pulls input synchronously, at most one slice per step, so one slice is always kept ready. */
async function* unzstd(data: Bytes): Bytes {
  const { ZSTDDecoder } = await import('zstddec/stream')
  const decoder = new ZSTDDecoder()
  await decoder.init()
  const ready: Uint8Array[] = []
  let idleSteps = 0
  function* slices(): Iterable<Uint8Array> {
    for (let slice = ready.pop(); slice !== undefined; slice = ready.pop()) {
      idleSteps = 0
      yield slice
    }
  }
  const steps = decoder.decodeStreaming(slices())
  function* decodeWhile(hasWork: () => boolean): Iterable<Uint8Array> {
    while (hasWork()) {
      const step = steps.next()
      if (step.done === true) return
      if (step.value.length > 0) yield step.value
      // the decoder reports corruption only by making no progress
      else if (++idleSteps > ZSTD_INPUT_BYTES) throw new Error('corrupt data, or a window above 128 MiB')
    }
  }
  try {
    for await (const piece of data)
      for (let at = 0; at < piece.length; at += ZSTD_INPUT_BYTES) {
        ready.push(piece.subarray(at, at + ZSTD_INPUT_BYTES))
        yield* decodeWhile(() => ready.length > 0)
      }
    yield* decodeWhile(() => true)
  } finally {
    ready.length = 0
    try {
      for (const _ of decodeWhile(() => true)) continue
    } catch {
      // The decoder frees its memory only at the end of its input, and then complains about an abandoned stream.
    }
  }
}
