import { promisify } from 'node:util'
import { deflateRaw, deflateRawSync, inflateRawSync } from 'node:zlib'
import { BLOCK_BYTES } from './caller-files.ts'
import type { BlobPart, Sender } from './commands.ts'

// Encrypting a byte costs the nodes more than compressing it, and programs shrink to a third.

const SAMPLE_BYTES = 8 * 1024
const MAX_RATIO = 0.8
const FASTEST = { level: 1 }

/** Sends a block of the caller's files as one message. */
export async function sendBlock(to: Sender<BlobPart>, name: string, block: Uint8Array): Promise<void> {
  const middle = Math.max(0, (block.length - SAMPLE_BYTES) >> 1)
  const sample = block.subarray(middle, middle + SAMPLE_BYTES)
  const packedSample = deflateRawSync(sample, FASTEST)
  const isDeflated = packedSample.length < MAX_RATIO * sample.length
  const pack = async (): Promise<Uint8Array> =>
    sample.length === block.length ? packedSample : await promisify(deflateRaw)(block, FASTEST)
  to.send({ type: 'blob', name, isLast: true, isDeflated }, { payload: isDeflated ? await pack() : block })
}

export function contentOf({ isDeflated }: BlobPart, payload: Uint8Array): Uint8Array {
  return isDeflated === true ? inflateRawSync(payload, { maxOutputLength: BLOCK_BYTES }) : payload
}
