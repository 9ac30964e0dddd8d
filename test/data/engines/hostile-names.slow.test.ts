import { expect, it } from 'vitest'
import { tarArchive } from '../../../src/data/engines/archives.ts'
import { builtinEngines } from '../../../src/data/engines/engines.ts'
import type { Assembler, OutputSink } from '../../../src/model/block.ts'
import { bytesOf } from '../../support/bytes.ts'
import { heapBytes } from '../../support/memory.ts'

// These assemblers run in the coordinator process, and untrusted workers choose the result file names.

/** Assembles one chunk whose files all have the same content. */
async function run(name: string, paths: readonly string[], content: Uint8Array, out: OutputSink): Promise<void> {
  const results = {
    chunkCount: 1,
    chunks: async function* () {
      yield { chunk: 0, files: paths.map(path => ({ path, size: content.length, sha256: '' })) }
    },
    open: async function* () {
      yield content
    }
  }
  const { signal } = new AbortController()
  await (builtinEngines.assembler(name) as Assembler).assemble(results, out, {}, { signal })
}

it('the logs assembler limits the total size of file names', async () => {
  const paths = new Array<string>(45_000).fill('€'.repeat(1000))
  const write: OutputSink['write'] = async (_, data) => {
    for await (const _ of data) break
  }
  await expect(run('logs', paths, Buffer.from('a'), { write })).rejects.toMatchObject({ code: 'NS_E_TOO_LARGE' })
})

it('the images assembler streams its gallery', async () => {
  const paths = Array.from({ length: 100 }, (_, i) => `${"'".repeat(200)}${i}.png`)
  let longest = 0
  const write: OutputSink['write'] = async (_, data) => {
    for await (const { length } of data) longest = Math.max(longest, length)
  }
  await run('images', paths, Buffer.from('a'), { write })
  expect(longest).toBeLessThan(10_000)
})

it('the code assembler retains only normalized paths', async () => {
  const empty = { size: 0, open: async function* () {} }
  const entries = Array.from({ length: 500 }, (_, i) => [
    { ...empty, path: `${'./'.repeat(2000)}€-is-short-now-${i}` },
    // Each entry raises the byte allowance for long names.
    ...new Array<{ path: string } & typeof empty>(2).fill({ ...empty, path: 'f' })
  ]).flat()
  const archive = await bytesOf(tarArchive(entries, new AbortController().signal))
  const names: string[] = []
  await run('code', ['a.tar'], archive, {
    write: async (path, data) => {
      names.push(path)
      await bytesOf(data)
    }
  })
  const withNames = heapBytes()
  names.length = 0
  expect(withNames - heapBytes()).toBeLessThan(1_000_000)
})
