import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { buffer } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import { pack } from 'tar-stream'
import { expect, it, onTestFinished, vi } from 'vitest'
import { withBlockArchive } from '../../src/data/blocks/block-archive.ts'
import { tarReader } from '../../src/fs/tar-reader.ts'
import { folder } from '../support/folder.ts'

/** Lists an archive of `folders` directories, each with `bytes` of PAX attributes. */
async function read(folders: number, bytes: number): Promise<readonly string[]> {
  const tar = pack()
  const pax = { comment: 'x'.repeat(bytes) }
  for (let n = 0; n < folders; n++) tar.entry({ name: `${n}/`, type: 'directory', pax })
  tar.finalize()
  const entries = tarReader()
  const names: string[] = []
  entries.on('entry', ({ name }, stream, next) => {
    names.push(name)
    stream.resume()
    next()
  })
  await pipeline(tar, entries)
  return names
}

it('bounds PAX attributes (decompression bomb)', async () => {
  expect(await read(3000, 900)).toHaveLength(3000)
  expect(await read(1, 1_000_000)).toEqual(['0/'])
  await expect(read(3, 1_000_000)).rejects.toThrow(/too much room/)
})

it.each(['path', 'linkpath'])('rejects an oversized %s before normalizing it', async field => {
  const readName = async (name: string): Promise<void> => {
    const tar = pack()
    tar.entry({ name: 'x', type: 'symlink', linkname: 'y', pax: { [field]: name } })
    tar.finalize()
    await pipeline(
      tar,
      tarReader().on('entry', (_header, _stream, next) => next())
    )
  }
  await readName('a'.repeat(4096))
  await expect(readName(`a${'/'.repeat(100_000)}x`)).rejects.toThrow(/a name of more than/)
})

it('rejects a non-numeric entry size without hanging', async () => {
  const tar = pack()
  tar.entry({ name: 'a' }, '')
  const [header] = (await once(tar, 'data')) as [Buffer]
  // An invalid size marker with a valid header checksum.
  header[124] = 0x81
  const sum = header.fill(' ', 148, 156).reduce((all, byte) => all + byte, 0)
  header.write(sum.toString(8).padStart(6, '0'), 148)
  const unpacked = withBlockArchive(Buffer.concat([header, Buffer.alloc(1024)]), () => Promise.resolve())
  await expect(unpacked).rejects.toThrow(/is no number/)
})

it('leaks no descriptors or directories on a truncated archive', async () => {
  const tar = pack()
  tar.entry({ name: `${'deep/'.repeat(15)}a` }, 'a'.repeat(1000))
  tar.finalize()
  const cut = (await buffer(tar)).subarray(0, 600)
  const temporary = await folder()
  vi.stubEnv('TMPDIR', temporary)
  onTestFinished(() => void vi.unstubAllEnvs())
  const before = readdirSync('/dev/fd').length
  for (let i = 0; i < 20; i++)
    await expect(withBlockArchive(cut, () => Promise.resolve())).rejects.toThrow(/Unexpected end/)
  expect.soft(readdirSync('/dev/fd').length).toBeLessThan(before + 3)
  expect(readdirSync(temporary)).toEqual([])
})
