import { execFileSync } from 'node:child_process'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { gzipSync } from 'node:zlib'
import { describe, expect, it } from 'vitest'
import { verifiedLayer } from '../../../src/runtime/images/layers.ts'
import { sha256, tar } from '../../containers/support/image.ts'

async function read(unpacked: Uint8Array, packed = unpacked, maxBytes = 1024 ** 2): Promise<void> {
  const part = { sha256: sha256(packed), size: packed.byteLength }
  const data = (async function* () {
    yield await Promise.resolve(packed)
  })()
  for await (const _ of verifiedLayer(part, `sha256:${sha256(unpacked)}`, data, { bytes: maxBytes }));
}

const compress = (input: Uint8Array): Buffer => execFileSync('zstd', ['--quiet'], { input })

const file = (name: string, content = 'x'): { name: string; content: string } => ({ name, content })

describe('a compressed layer', () => {
  it('is rejected with trailing data', async () => {
    const layer = await tar([file('a')])
    await expect(read(layer, Buffer.concat([gzipSync(layer), Buffer.alloc(9)]))).rejects.toThrow(/trailing data/)
    await read(layer, Buffer.concat([gzipSync(layer.subarray(0, 9)), gzipSync(layer.subarray(9))]))
  })

  it('may have many zstd frames and skippable ones, as zstd:chunked has', async () => {
    const layer = await tar([file('a', '0'.repeat(400_000)), file('b', [...Array(50_000).keys()].join())])
    const cuts = [0, 0, 100, 1000, 450_000]
    const frames = cuts.map((at, i) => {
      const input = layer.subarray(at, cuts[i + 1])
      return execFileSync('zstd', i % 2 === 0 ? ['--no-check'] : [`--stream-size=${input.length}`], { input })
    })
    const packed = Buffer.concat([...frames, Buffer.from('502a4d1803000000616263', 'hex')])
    await read(layer, packed)
    for (const damaged of [packed.subarray(0, -1), packed.subarray(0, -20), Buffer.concat([packed, Buffer.alloc(9)])])
      await expect(read(layer, damaged)).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
  })

  it('is rejected with a zstd frame that its digest omits, or an oversized window', async () => {
    const layer = await tar([file('a')])
    await read(layer, compress(layer))
    await expect(read(layer, Buffer.concat([compress(layer), compress(layer)]))).rejects.toThrow(/a layer/)
    // A zstd frame with a window of 2^bits bytes and the layer as its only block.
    const framed = (bits: number): Buffer => {
      const head = Buffer.from([0x28, 0xb5, 0x2f, 0xfd, 0, (bits - 10) << 3, 0, 0, 0])
      head.writeUIntLE((layer.byteLength << 3) | 1, 6, 3)
      return Buffer.concat([head, layer])
    }
    await read(layer, framed(25))
    await expect(read(layer, framed(26))).rejects.toMatchObject({
      code: 'NS_E_IMAGE',
      cause: { code: 'ZSTD_error_frameParameter_windowTooLarge' }
    })
  })

  it('is rejected without buffering its trailing data', async () => {
    const layer = await tar([file('a')])
    let pieces = 0
    const data = (async function* () {
      yield await Promise.resolve(Buffer.concat([gzipSync(layer), Buffer.alloc(9)]))
      while (++pieces < 100) yield Buffer.alloc(100_000)
    })()
    const reading = buffer(verifiedLayer({ sha256: '', size: 2 ** 30 }, '', data, { bytes: 2 ** 30 }))
    await expect(reading).rejects.toThrow(/trailing data/)
    expect(pieces).toBeLessThan(10)
  })

  it('is not decompressed further after an abort', async () => {
    const packed = gzipSync(Buffer.alloc(2 ** 20))
    const allowance = { bytes: 2 ** 30, signal: AbortSignal.abort() }
    const layer = verifiedLayer({ sha256: sha256(packed), size: packed.length }, '', Readable.from([packed]), allowance)
    await expect(buffer(layer)).rejects.toMatchObject({ name: 'AbortError' })
    expect(allowance.bytes).toBe(2 ** 30)
  })
})
