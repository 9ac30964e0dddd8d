import { validateParams } from '../../../src/data/blocks/params.ts'
import { chunkFiles, layoutResults, resultsIndex } from '../../../src/data/blocks/task-files.ts'
import { engineLimits, runEngineProgram } from '../../../src/coordinator/io/run-engine.ts'
import { builtinEngines } from '../../../src/data/engines/engines.ts'
import { createHostExecutor, type HostExecutorOptions } from '../../../src/runtime/host/host-executor.ts'
import { detectIsolation } from '../../../src/runtime/sandbox/isolation.ts'
import type { Executor, InputFile } from '../../../src/model/task.ts'
import { bytesOf } from '../../support/bytes.ts'
import type { Files } from './support.ts'

/** Partitioner output, for an assembler to join. */
export interface Cut {
  readonly source: Files
  readonly chunks: readonly Buffer[]
  readonly notes: unknown
}

/** Runs program engines in a sandbox, without a coordinator. */
export class Sandbox {
  /** Warnings of the last run. */
  warnings: string[] = []
  readonly #executors: ReadonlyMap<string, Executor>

  private constructor(executor: Executor) {
    this.#executors = new Map([['host', executor]])
  }

  static async open(options: Partial<HostExecutorOptions> = {}): Promise<Sandbox> {
    return new Sandbox(await createHostExecutor({ isolation: await detectIsolation(), slots: 1, ...options }))
  }

  async close(): Promise<void> {
    for (const executor of this.#executors.values()) await executor.close()
  }

  async partition(name: string, source: Files, params: Record<string, unknown> = {}): Promise<Cut> {
    const files = await this.#run('partitioner', name, params, {
      input: { directory: 'SOURCE_DIR', files: inputsOf(source) }
    })
    const notes = files.get('cuts.json')
    files.delete('cuts.json')
    const chunks = chunkFiles([...files].map(([path, bytes]) => ({ path, bytes }))).map(({ bytes }) => bytes)
    return { source, chunks, notes: notes === undefined ? undefined : JSON.parse(String(notes)) }
  }

  /** @param results the files that each task wrote */
  async assemble(
    name: string,
    results: readonly Files[],
    params: Record<string, unknown> = {},
    cut?: Cut
  ): Promise<Record<string, Buffer>> {
    const chunks = async function* () {
      for (const [chunk, files] of results.entries())
        yield {
          chunk,
          files: Object.entries(files).map(([path, content]) => ({
            path,
            size: Buffer.from(content as string).length,
            sha256: ''
          }))
        }
    }
    const layout = layoutResults(chunks, results.length)
    const placed: Record<string, Uint8Array | string> = {}
    for await (const { chunk, file, placedPath } of layout) placed[placedPath] = results[chunk]?.[file.path] ?? ''
    const extraFiles = {
      RESULTS_INDEX: fileOf('results-index.json', await bytesOf(resultsIndex(layout))),
      ...(cut?.notes === undefined ? {} : { CUTS: fileOf('cuts.json', JSON.stringify(cut.notes)) })
    }
    const files = await this.#run('assembler', name, params, {
      input: { directory: 'TASK_RESULTS_DIR', files: inputsOf(placed) },
      extraFiles,
      extraInputs: { SOURCE_DIR: inputsOf(cut?.source ?? {}) }
    })
    return Object.fromEntries(files)
  }

  async #run(
    kind: 'partitioner' | 'assembler',
    name: string,
    params: Record<string, unknown>,
    files: Pick<Parameters<typeof runEngineProgram>[1], 'input' | 'extraFiles' | 'extraInputs'>
  ): Promise<Map<string, Buffer>> {
    const engine =
      kind === 'partitioner' ? builtinEngines.partitioner(name, files.input.files) : builtinEngines.assembler(name)
    if (engine === undefined || !('program' in engine)) throw new Error(`no ${kind} ${name} is a program`)
    const collected = new Map<string, Buffer>()
    this.warnings = []
    await runEngineProgram(
      { executors: this.#executors },
      {
        id: `test-${kind}-${++this.#runs}`,
        engine,
        env: { kind, params: await validateParams(engine, params), jobId: 'j-test', taskId: 't-test' },
        limits: engineLimits(120),
        signal: new AbortController().signal,
        warn: text => this.warnings.push(text),
        ...files,
        collect: async ({ path, data }) => {
          collected.set(path, await bytesOf(data))
        }
      }
    )
    return collected
  }

  #runs = 0
}

function inputsOf(files: Files): readonly InputFile[] {
  return Object.entries(files).map(([path, content]) => fileOf(path, content))
}

function fileOf(path: string, content: Uint8Array | string): InputFile {
  const bytes = Buffer.from(content as string)
  return { path, size: bytes.length, content: bytes }
}
