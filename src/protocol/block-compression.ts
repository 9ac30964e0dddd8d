import { promisify } from 'node:util'
import { deflateRaw, deflateRawSync, inflateRawSync } from 'node:zlib'
import { BLOCK_BYTES } from './caller-files.ts'
import type { BlobPart, Sender } from './commands.ts'

const SAMPLE_BYTES = 8 * 1024
const MAX_RATIO = 0.8
const FASTEST = { level: 1 }
/** About half the speed of deflate. On a faster link, compression would be the bottleneck. */
const SLOW_LINK_BYTES_PER_MS = 25_000
/** A new connection, or a pause of the receiver, can cause this much delay on a fast link too. */
const TOLERATED_DELAY_MS = 250

/** Sends blocks of the caller's files, each as one message, and compresses them while the link is slow. */
export class BlockSender {
  readonly #to: Sender<BlobPart>
  /** how much longer recent blocks have taken than at `SLOW_LINK_BYTES_PER_MS` */
  #delayMs = 0

  constructor(to: Sender<BlobPart>) {
    this.#to = to
  }

  async send(name: string, block: Uint8Array): Promise<void> {
    const deflated = this.#delayMs > TOLERATED_DELAY_MS ? await deflateIfWorthwhile(block) : undefined
    const payload = deflated ?? block
    const sentAt = performance.now()
    this.#to.send({ type: 'blob', name, isLast: true, isDeflated: deflated !== undefined }, { payload })
    await this.#to.drained()
    const delayMs = performance.now() - sentAt - payload.length / SLOW_LINK_BYTES_PER_MS
    this.#delayMs = Math.max(0, Math.min(2 * TOLERATED_DELAY_MS, this.#delayMs + delayMs))
  }
}

async function deflateIfWorthwhile(block: Uint8Array): Promise<Uint8Array | undefined> {
  const middle = Math.max(0, (block.length - SAMPLE_BYTES) >> 1)
  const sample = block.subarray(middle, middle + SAMPLE_BYTES)
  const packedSample = deflateRawSync(sample, FASTEST)
  if (packedSample.length >= MAX_RATIO * sample.length) return undefined
  return sample.length === block.length ? packedSample : await promisify(deflateRaw)(block, FASTEST)
}

export function contentOf({ isDeflated }: BlobPart, payload: Uint8Array): Uint8Array {
  return isDeflated === true ? inflateRawSync(payload, { maxOutputLength: BLOCK_BYTES }) : payload
}
