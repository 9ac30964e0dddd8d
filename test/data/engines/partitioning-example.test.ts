import { mkdir, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { describe, expect, it } from 'vitest'
import { type ExampleCase, findExample } from '../../../src/sdk/examples/catalog.ts'
import { checkResult, type ExampleVerdict } from '../../../src/sdk/examples/check.ts'
import { prepareJob } from '../../../src/sdk/jobs/prepare-job.ts'
import { builtinEngines } from '../../../src/data/engines/engines.ts'
import { openSource } from '../../../src/data/sources/input-files.ts'
import { folder } from '../../support/folder.ts'
import { assemble, partition } from './support.ts'
import { TERMINAL } from '../../../src/cli/terminal.ts'

const { signal } = new AbortController()
const example = await findExample('partitioning')
const { prepare } = (await import(pathToFileURL(join(example.dir, 'prepare.mjs')).href)) as {
  prepare: (dir: string) => Promise<void>
}

/** Cases whose engines need neither a sandbox nor a tool; "example run partitioning" has them all. */
const light = Object.entries(example.cases ?? {}).filter(
  ([, { partitioner, assembler }]) =>
    !('program' in (builtinEngines.partitioner(partitioner) ?? {})) &&
    !('program' in (builtinEngines.assembler(assembler) ?? {}))
)

describe('the partitioning example', () => {
  it.each(light)('passes its checks for %s', async (_name, chosen) => {
    expect((await verdictOn(chosen)).checks).toEqual(
      Array.from({ length: chosen.assembler === 'images' ? 3 : 2 }, () => ({ what: expect.any(String), holds: true }))
    )
  })

  it('detects a wrong result', async () => {
    const [, rows] = light.find(([name]) => name === 'rows') ?? []
    if (rows === undefined) throw new Error('there is no case "rows"')
    const { checks } = await verdictOn({ ...rows, chunks: 4, expected: 'input/sales.csv' })
    expect(checks.map(({ holds }) => holds)).toEqual([false, false])
  })
})

/** Partitions and assembles in process, then checks the result. */
async function verdictOn(chosen: ExampleCase): Promise<ExampleVerdict> {
  const { dir: app } = example
  const dir = await folder()
  await prepare(dir)
  const { partitioner, assembler, param, input } = chosen
  const { params } = await prepareJob(TERMINAL, { app, partitioner, assembler, param })
  const source = input === undefined ? undefined : await openSource(join(dir, 'input', input), { signal })
  const chunks = await partition(partitioner, source?.files ?? [], params.partitioner)
  await source?.close()
  const { name = 'part.txt' } = params.app as { name?: string }
  const output = await assemble(
    assembler,
    chunks.map(chunk => ({ [name]: chunk })),
    params.assembler
  )
  const out = await folder()
  for (const [path, bytes] of Object.entries(output)) {
    await mkdir(dirname(join(out, path)), { recursive: true })
    await writeFile(join(out, path), bytes)
  }
  return await checkResult(app, { dir, out, chosen, chunks: chunks.length })
}
