import { execFileSync } from 'node:child_process'
import { buffer } from 'node:stream/consumers'
import zlib, { gzipSync } from 'node:zlib'
import { describe, expect, it } from 'vitest'
import { verifiedLayer } from '../../src/runtime/images/layers.ts'
import { TarNames } from '../../src/runtime/images/tar-names.ts'
import { sha256, sparseFile, tar } from '../containers/support/image.ts'

const BLOCK = 512

function count(bytes: Uint8Array, step = bytes.byteLength): number {
  const names = new TarNames()
  for (let at = 0; at < bytes.byteLength; at += step) names.add(bytes.subarray(at, at + step))
  names.end()
  return names.count
}

async function read(unpacked: Uint8Array, packed = unpacked, maxBytes = 1024 ** 2): Promise<void> {
  const part = { sha256: sha256(packed), size: packed.byteLength }
  const data = (async function* () {
    yield await Promise.resolve(packed)
  })()
  for await (const _ of verifiedLayer(part, `sha256:${sha256(unpacked)}`, data, { bytes: maxBytes }));
}

const times = (bytes: Uint8Array, n: number): Buffer => Buffer.concat(Array.from({ length: n }, () => bytes))

const file = (name: string, content = 'x'): { name: string; content: string } => ({ name, content })

describe('what an engine makes of a layer', () => {
  it('has each file and folder once, however the layer is cut', async () => {
    const long = `lib/${'long/'.repeat(30)}`
    const layer = await tar([
      { name: 'lib/', type: 'directory' },
      ...['lib/a', 'lib/b', 'lib/deep/er/c', 'lib/deep/er/d', `${long}a`, `${long}b`].map(name => file(name))
    ])
    // an entry each, one more for the header of each long name, and lib, deep, er, and 30 times long
    const names = count(layer)
    expect(names).toBeGreaterThanOrEqual(7 + 33)
    expect(names).toBeLessThan(7 + 33 + 40)
    expect(count(layer, 100)).toBe(names)
  })

  it('counts with the folders that come with no header', async () => {
    const names = Array.from({ length: 10 }, (_, i) => file(`${i}${'/a'.repeat(1900)}`, ''))
    const layer = await tar(names)
    expect(count(layer)).toBeGreaterThanOrEqual(19_000)
    await expect(read(layer)).rejects.toThrow(/more than is allowed/)
  })

  it('counts with the folders in the name of a global header, which Podman makes', async () => {
    const layer = await tar([file(`${'a/'.repeat(100)}global`, ''), file('end')])
    layer.fill(' ', 148, 156).write('g', 156)
    const sum = layer.subarray(0, BLOCK).reduce((sum, byte) => sum + byte, 0)
    layer.write(`${sum.toString(8).padStart(6, '0')}\0`, 148)
    expect(count(layer)).toBeGreaterThan(100)
  })

  it('has no name that would take long to tidy, also where nothing asks for names', async () => {
    const layer = await tar([file(`${'a'.repeat(5000)}/../file`, '')])
    const header = layer.subarray(-3 * BLOCK, -2 * BLOCK)
    header.fill(' ', 148, 156).write('\0', 156)
    header.write(`${header.reduce((sum, byte) => sum + byte, 0).toString(8)}\0`, 148)
    await expect(read(layer)).rejects.toThrow(/no file can have/)
  })

  it('counts with headers that only some programs find', async () => {
    const hidden = await tar(Array.from({ length: 300 }, (_, i) => file(String(i), '')))
    // engines take a link for empty, whatever size it names
    const link = await tar([{ name: 'link', content: hidden }])
    link[156] = '2'.charCodeAt(0)
    link.fill(' ', 148, 156)
    const sum = link.subarray(0, BLOCK).reduce((sum, byte) => sum + byte, 0)
    link.write(`${sum.toString(8).padStart(6, '0')}\0`, 148)
    expect(count(link)).toBeGreaterThanOrEqual(301)
  })

  it('counts with a header whose checksum is blank, which engines read as zero', async () => {
    const layer = await tar([file('a/b/c', '')])
    layer.fill(' ', 148, 156)
    let sum = layer.reduce((sum, byte) => sum + byte, 0)
    for (let at = 158; sum > 0; at++, sum -= 128) layer.writeInt8(-Math.min(128, sum), at)
    expect(count(layer)).toBe(3)
  })

  it('counts with the folders that one name makes again when a link in it has changed', async () => {
    const rounds = Array.from({ length: 10 }, (_, i) => [
      { name: 'link', type: 'symlink' as const, linkname: String(i) },
      file(`link${'/a'.repeat(120)}`)
    ])
    expect(count(await tar(rounds.flat()))).toBeGreaterThan(1000)
  })

  it('is nothing where a file has holes, wherever its header says so', async () => {
    for (let length = 470; length < 510; length++) {
      const layer = await tar([{ ...file('a'), pax: { comment: 'x'.repeat(length), 'GNU.sparse.size': '1' } }])
      expect(() => count(layer)).toThrow(/sparse/)
    }
  })

  it('is nothing where its headers would fill the memory of an engine', async () => {
    const folder = async (comment: string): Promise<Buffer> =>
      (await tar([{ name: 'a/', type: 'directory', pax: { comment } }])).subarray(0, -2 * BLOCK)
    const large = await folder('x'.repeat(1024 ** 2))
    expect(() => count(times(large, 70))).toThrow(/without end/)
    const small = await folder('x')
    expect(() => count(times(small.subarray(0, 2 * BLOCK), 70_000))).toThrow(/without end/)
    // some programs give each entry a few attributes
    expect(count(times(small, 70_000))).toBeGreaterThanOrEqual(70_000)
  })

  it('is nothing where what follows its files would fill the memory of an engine', async () => {
    const one = await tar([file('a')])
    expect(() => count(Buffer.concat([one, Buffer.alloc(65 * 1024 ** 2, 'x')]))).toThrow(/without end/)
    expect(() => count(times(one.subarray(0, 2 * BLOCK).fill('x', BLOCK), 140_000))).toThrow(/without end/)
  })

  it('has a file whose size is told in one of the ways for large ones', async () => {
    const content = Buffer.alloc(65 * 1024 ** 2, 'x')
    const withSize = (layer: Buffer, at: number, size: Buffer): Buffer => {
      const header = layer.subarray(at, at + BLOCK).fill(' ', 148, 156)
      header.set(size, 124)
      const sum = header.reduce((sum, byte) => sum + byte, 0)
      header.write(`${sum.toString(8).padStart(6, '0')}\0`, 148)
      return layer
    }
    const inAttributes = await tar([{ name: 'a', content, pax: { size: String(content.length) } }])
    expect(count(withSize(inAttributes, 2 * BLOCK, Buffer.from('00000000000\0')))).toBe(1)
    const inBytes = Buffer.from(`80${content.length.toString(16).padStart(22, '0')}`, 'hex')
    expect(count(withSize(await tar([{ name: 'a', content }]), 0, inBytes))).toBe(1)
  })

  it('has blocks for the attributes of a file, as short ones take many times their bytes on a disk', async () => {
    const withAttributes = async (length: number): Promise<number> => {
      const pax = Object.fromEntries(Array.from({ length }, (_, i) => [`SCHILY.xattr.user.${i}`, 'x']))
      return count(await tar([{ ...file('a'), pax }]))
    }
    expect(await Promise.all([0, 1, 1600].map(withAttributes))).toEqual([1, 2, 101])
  })

  it('is nothing where a link could become a copy', async () => {
    const link = { name: 'a', type: 'link' as const }
    await expect(read(await tar([{ ...link, linkname: './.wh..wh.plnk/1' }]))).rejects.toThrow(/AUFS/)
    for (let length = 240; length < 260; length++) {
      const layer = await tar([{ ...link, linkname: `${'./'.repeat(length)}.wh..wh.plnk/1` }])
      expect(() => count(layer)).toThrow(/AUFS/)
    }
    await read(await tar([{ name: '.wh..wh.plnk/', type: 'directory' }]))
  })

  it('has a tar among its files as one file, unless an engine could read on inside it', async () => {
    const inner = { name: 'inner.tar', content: await tar([sparseFile(2 ** 40)]) }
    expect(count(await tar([inner, file('a')]))).toBe(2)
    await expect(read(await tar([{ ...inner, pax: { size: '0' } }]))).rejects.toThrow(/sparse/)
  })

  it('is nothing where more follows than the node has unpacked', async () => {
    const compress = (zlib as { zstdCompressSync?: typeof gzipSync }).zstdCompressSync
    const layer = await tar([file('a')])
    await expect(read(layer, Buffer.concat([gzipSync(layer), Buffer.alloc(9)]))).rejects.toThrow(/after its end/)
    await read(layer, Buffer.concat([gzipSync(layer.subarray(0, 9)), gzipSync(layer.subarray(9))]))
    if (compress === undefined) return
    await read(layer, compress(layer))
    await expect(read(layer, Buffer.concat([compress(layer), compress(layer)]))).rejects.toThrow(/a layer/)
    // one frame with a window of so many bits, and the layer as its only block
    const framed = (bits: number): Buffer => {
      const head = Buffer.from([0x28, 0xb5, 0x2f, 0xfd, 0, (bits - 10) << 3, 0, 0, 0])
      head.writeUIntLE((layer.byteLength << 3) | 1, 6, 3)
      return Buffer.concat([head, layer])
    }
    await read(layer, framed(25))
    await expect(read(layer, framed(26))).rejects.toThrow(/too much memory/)
  })

  it('is not read on into the memory after its end', async () => {
    const layer = await tar([file('a')])
    let pieces = 0
    const data = (async function* () {
      yield await Promise.resolve(Buffer.concat([gzipSync(layer), Buffer.alloc(9)]))
      while (++pieces < 100) yield Buffer.alloc(100_000)
    })()
    const reading = buffer(verifiedLayer({ sha256: '', size: 2 ** 30 }, '', data, { bytes: 2 ** 30 }))
    await expect(reading).rejects.toThrow(/after its end/)
    expect(pieces).toBeLessThan(10)
  })

  it('is nothing where the layer is no tar, or was packed in a way that only the engine knows', async () => {
    const layer = await tar([file('a')])
    await read(layer)
    await read(layer, gzipSync(layer))
    await read(new Uint8Array(2 * BLOCK))
    const twice = gzipSync(layer)
    for (const packed of [execFileSync('bzip2', { input: layer }), twice])
      await expect(read(packed, gzipSync(packed))).rejects.toThrow(/no tar/)
    await expect(read(execFileSync('bzip2', { input: layer }))).rejects.toThrow(/no tar/)
  })
})
