import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { vi } from 'vitest'
import { validateParams } from '../../../src/data/blocks/params.ts'
import { builtinEngines } from '../../../src/data/engines/engines.ts'
import * as program from '../../../src/data/engines/programs/program.ts'
import { merge, sorted } from '../../../src/data/engines/programs/tables/assemblers.ts'
import { key, range, rows } from '../../../src/data/engines/programs/tables/partitioners.ts'
import { Warnings } from '../../../src/data/engines/warnings.ts'
import type { Files } from './support.ts'

const ENGINES = { key, range, rows, sorted, merge }

/** Runs a DuckDB engine in this process, at a tenth of the cost of a sandbox. For an assembler each file is a chunk. */
export async function runTables(name: keyof typeof ENGINES, files: Files, params: Record<string, unknown>) {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-tables-'))
  const [input, output, index] = [join(dir, 'in'), join(dir, 'out'), join(dir, 'index.json')]
  const warnings: string[] = []
  const spy = vi.spyOn(program, 'warn').mockImplementation(new Warnings(text => void warnings.push(text)).warn)
  try {
    await mkdir(output)
    for (const [path, content] of Object.entries(files)) {
      await mkdir(dirname(join(input, path)), { recursive: true })
      await writeFile(join(input, path), content)
    }
    await writeFile(index, JSON.stringify({ chunks: Object.keys(files).map(path => [path]), files: {} }))
    const valid = JSON.stringify(await validateParams(builtinEngines.get(name)[0]!, params))
    const env = {
      TMPDIR: dir,
      SOURCE_DIR: input,
      TASK_RESULTS_DIR: input,
      CHUNKS_DIR: output,
      OUTPUT_DIR: output,
      RESULTS_INDEX: index,
      PARTITIONER_PARAMS: valid,
      ASSEMBLER_PARAMS: valid
    }
    for (const [variable, value] of Object.entries(env)) vi.stubEnv(variable, value)
    await ENGINES[name]()
    const bytes = await Promise.all(program.filesBelow(output).map(async ({ path }) => await readFile(path)))
    return { bytes, texts: bytes.map(String), warnings }
  } finally {
    spy.mockRestore()
    vi.unstubAllEnvs()
    await rm(dir, { recursive: true })
  }
}
