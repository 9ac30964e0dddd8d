import { once } from 'node:events'
import { buffer } from 'node:stream/consumers'
import { gzipSync } from 'node:zlib'
import { pack } from 'tar-stream'
import { expect, it, vi } from 'vitest'
import { withBlockArchive } from '../../../src/data/blocks/block-archive.ts'
import { DiskReserve, noSpace } from '../../../src/fs/disk-reserve.ts'

const MIB = 1024 * 1024

it('rejects a decompression bomb, even in an ignored file', async () => {
  const tar = pack()
  // AppleDouble files are excluded from blocks.
  tar.entry({ name: '._x', size: 4096 * MIB })
  const [header] = (await once(tar, 'data')) as [Buffer]
  const zeros = gzipSync(Buffer.alloc(64 * MIB))
  const archive = Buffer.concat([gzipSync(header), ...Array.from({ length: 48 }, () => zeros)])
  await expect(withBlockArchive(archive, () => Promise.resolve())).rejects.toMatchObject({ code: 'NS_E_TOO_LARGE' })
  expect(archive.length).toBeLessThan(4 * MIB)
})

it('limits directory depth and respects the disk reserve', async () => {
  const archiveOf = async (name: string): Promise<Uint8Array> => {
    const tar = pack()
    tar.entry({ name }, 'x')
    tar.finalize()
    const parts: Uint8Array[] = []
    for await (const part of tar as AsyncIterable<Uint8Array>) parts.push(part)
    return Buffer.concat(parts)
  }
  const unpacked = async (name: string) => await withBlockArchive(await archiveOf(name), () => Promise.resolve())
  await expect(unpacked(`${'a/'.repeat(70)}x`)).rejects.toMatchObject({ code: 'NS_E_TOO_LARGE' })
  const full = vi.spyOn(DiskReserve.prototype, 'admit').mockRejectedValue(noSpace('the coordinator'))
  await expect(unpacked('manifest.json')).rejects.toMatchObject({ code: 'NS_E_DISK' })
  full.mockRestore()
})

it('rejects more directories than a worker would accept', async () => {
  const tar = pack()
  for (let i = 0; i < 170; i++) tar.entry({ name: `${i}/${'a/'.repeat(60)}x` }, '')
  tar.finalize()
  const unpacked = withBlockArchive(await buffer(tar), () => Promise.resolve())
  await expect(unpacked).rejects.toMatchObject({ code: 'NS_E_TOO_LARGE' })
})
