import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { Writable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import zlib from 'node:zlib'
import { asNightshiftError, NightshiftError } from '../../model/errors.ts'
import type { ImagePart } from '../../model/machine.ts'
import { zstdDecoder } from '../../util/zstd.ts'
import { countStreamMemory } from './memory-budget.ts'

/** Remaining quota for one image's uncompressed layers. */
interface Allowance {
  bytes: number
  /** aborts mid-buffer, since a decompression bomb can expand one buffer to gigabytes */
  readonly signal?: AbortSignal
}

/**
 * Passes a layer through, verifying size and digest both compressed and uncompressed. The last buffer is withheld
 * until all checks pass, so a consumer never receives a complete invalid layer.
 * @throws NS_E_IMAGE, NS_E_TOO_LARGE
 */
export async function* verifiedLayer(
  part: ImagePart,
  diffId: string,
  data: AsyncIterable<Uint8Array>,
  allowance: Allowance
): AsyncGenerator<Uint8Array> {
  const packed = createHash('sha256')
  const unpacking = new DiffIdVerifier(diffId, allowance)
  let size = 0
  let last: Uint8Array | undefined
  try {
    for await (const bytes of data) {
      if (bytes.byteLength === 0) continue
      size += bytes.byteLength
      if (size > part.size) throw corrupt(part, `is longer than the ${part.size} bytes announced`)
      packed.update(bytes)
      await unpacking.write(bytes)
      if (last !== undefined) yield last
      last = bytes
    }
    if (size !== part.size) throw corrupt(part, `has ${size} of ${part.size} bytes`)
    if (packed.digest('hex') !== part.sha256) throw corrupt(part, 'does not match its digest')
    await unpacking.end(size)
  } catch (error) {
    allowance.signal?.throwIfAborted()
    throw asNightshiftError(error, 'NS_E_UNREACHABLE')
  } finally {
    unpacking.destroy()
  }
  if (last !== undefined) yield last
}

/** Decompresses a layer only to measure and hash it. */
class DiffIdVerifier {
  readonly #diffId: string
  readonly #allowance: Allowance
  readonly #hash = createHash('sha256')
  #input: Writable | undefined
  #done: Promise<unknown> | undefined
  #error: Error | undefined

  constructor(diffId: string, allowance: Allowance) {
    this.#diffId = diffId
    this.#allowance = allowance
  }

  async write(bytes: Uint8Array): Promise<void> {
    this.#input ??= this.#open(bytes)
    if (this.#error !== undefined) throw this.#error
    // The decompressor has ended, so trailing data would accumulate in memory.
    if ((this.#input as { readableEnded?: boolean }).readableEnded === true) throw trailingDataError()
    // After an error, `#done` records it with the right code.
    if (!this.#input.write(bytes)) await Promise.race([once(this.#input, 'drain').catch(() => this.#done), this.#done])
    if (this.#error !== undefined) throw this.#error as Error
  }

  async end(packedBytes: number): Promise<void> {
    this.#input?.end()
    await this.#done
    if (this.#error !== undefined) throw this.#error
    // An engine would extract trailing data that we have not counted.
    requireAllRead(this.#input, packedBytes)
    if (`sha256:${this.#hash.digest('hex')}` !== this.#diffId)
      throw new NightshiftError('NS_E_IMAGE', 'a layer of the image does not match its config when it is unpacked')
  }

  destroy(): void {
    this.#input?.destroy()
    this.#done?.catch(() => undefined)
  }

  #open(head: Uint8Array): Writable {
    const count = new Writable({
      write: (bytes: Uint8Array, _, next) => {
        this.#hash.update(bytes)
        const { signal } = this.#allowance
        if (signal?.aborted === true) return next(signal.reason as Error)
        this.#allowance.bytes -= bytes.byteLength
        next(this.#allowance.bytes < 0 ? tooLarge() : null)
      }
    })
    const inflate = decompressor(head)
    const done = inflate === undefined ? once(count, 'close') : pipeline(inflate, count)
    const record = (error: unknown): void => {
      this.#error ??=
        error instanceof NightshiftError
          ? error
          : new NightshiftError('NS_E_IMAGE', 'a layer of the image cannot be unpacked', { cause: error })
    }
    this.#done = done.catch(record)
    count.on('error', record)
    return inflate ?? count
  }
}

/** Caps the zstd window, which the layer chooses. Engines compress with at most 32 MiB. */
const WINDOW_BITS = 25

/** A decompressor chosen by magic bytes, which the caller must end or destroy. Undefined for uncompressed data. */
export function decompressor(head: Uint8Array): (NodeJS.ReadWriteStream & Writable) | undefined {
  if (head[0] === 0x1f && head[1] === 0x8b) return zlib.createGunzip()
  if (head[0] !== 0x28 || head[1] !== 0xb5 || head[2] !== 0x2f || head[3] !== 0xfd) return undefined
  const inflate = zstdDecoder(WINDOW_BITS)
  countStreamMemory(inflate, 2 ** WINDOW_BITS)
  return inflate
}

/**
 * Node silently stops at zeros that follow a gzip member.
 * @throws NS_E_IMAGE if a finished `decompressor` left input unread
 */
export function requireAllRead(inflate: Writable | undefined, packedBytes: number): void {
  const { bytesWritten = packedBytes } = (inflate ?? {}) as { bytesWritten?: number }
  if (bytesWritten < packedBytes) throw trailingDataError()
}

function corrupt(part: ImagePart, why: string): NightshiftError {
  return new NightshiftError('NS_E_IMAGE', `the layer sha256:${part.sha256.slice(0, 12)}… ${why}`)
}

function trailingDataError(): NightshiftError {
  return new NightshiftError('NS_E_IMAGE', 'a layer of the image has trailing data')
}

export function tooLarge(): NightshiftError {
  return new NightshiftError('NS_E_TOO_LARGE', 'the image unpacks to more than is allowed here')
}
