import { createHash } from 'node:crypto'
import { stat } from 'node:fs/promises'
import { join } from 'node:path'
import { validateParams } from '../../data/blocks/params.ts'
import { chunkFiles } from '../../data/blocks/task-files.ts'
import { checkProgram, engineLimits, runEngineProgram } from '../../coordinator/io/run-engine.ts'
import { partitionerFor } from '../../data/engines/engines.ts'
import { withTreeDetails } from '../../data/engines/tree-details.ts'
import { type Warn, Warnings } from '../../data/engines/warnings.ts'
import { openEmbeddedExecutor } from '../../runtime/executors.ts'
import { detectIsolation } from '../../runtime/sandbox/isolation.ts'
import type { ProgramEngine, SourceFile } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import { openSource } from '../../data/sources/input-files.ts'
import { parseParams } from '../jobs/params.ts'
import { confirmUnsandboxed } from '../approval/unsandboxed.ts'
import { removeDirectory } from '../../fs/remove-tree.ts'
import type { FileRef } from '../../model/files.ts'
import { type OverwriteOptions, requireFreeDirectory } from '../results/output-conflicts.ts'
import { copyResult, saveBelow, TEST_OWNER } from '../results/result-directory.ts'
import { createTestScratch } from './test-scratch.ts'
import type { Frontend } from '../frontend.ts'

/** Receives a chunk's name in `--out` and its bytes. */
type ChunkSink = (path: string, data: AsyncIterable<Uint8Array>) => Promise<void>

/** A partitioner gets the same timeout as a task. */
const TIMEOUT_S = 3600

interface PartitionOptions extends OverwriteOptions {
  readonly input?: string
  /** directory for the chunks; without it they are discarded */
  readonly out?: string
  readonly param?: readonly string[]
  /** seconds */
  readonly timeout?: number
  readonly allowProcessIsolation?: boolean
}

/** Runs a built-in partitioner on this machine, as a coordinator would. */
export async function partitionLocally(
  frontend: Frontend,
  name: string,
  options: PartitionOptions,
  signal: AbortSignal
) {
  const { input, out } = options
  if (out !== undefined) await requireFreeDirectory(out, TEST_OWNER, options)
  const source = input === undefined ? undefined : await openSource(input, { signal })
  let scratch: string | undefined
  try {
    if (out !== undefined) scratch = await createTestScratch()
    const files = source?.files ?? []
    const engine = await partitionerFor(name, files)
    if (engine === undefined)
      throw new NightshiftError('NS_E_USAGE', `${name} joins the results of a job, so it cannot run on its own`, {
        remedy: 'for a demonstration: nightshift example run partitioning'
      })
    const given = await validateParams(engine, parseParams(options.param ?? []))
    const params = name === 'code' && input !== undefined ? await withTreeDetails(given, input, files) : given
    const made: FileRef[] = []
    const saveChunk: ChunkSink = async (path, data) => {
      let size = 0
      const hash = createHash('sha256')
      const measured = async function* (): AsyncIterable<Uint8Array> {
        for await (const part of data) {
          size += part.length
          hash.update(part)
          yield part
        }
      }
      await saveBelow({ path, data: measured() }, scratch)
      made.push({ path, size, sha256: hash.digest('hex') })
    }
    const warnings = new Warnings(text => frontend.say(`warning: ${text}`))
    const context = { signal, warn: warnings.warn }
    if ('program' in engine) await partitionWithProgram(frontend, engine, params, files, options, context, saveChunk)
    else
      for await (const data of engine.partition(files, params, context))
        await saveChunk(`data_${made.length}.bin`, data)
    const chunks = chunkFiles(made.map(({ path, size }) => ({ path, size })))
    if (out !== undefined && scratch !== undefined) await copyResult(frontend, scratch, made, out, options)
    return { chunks, warnings: warnings.texts }
  } finally {
    if (scratch !== undefined) await removeDirectory(scratch)
    await source?.close()
  }
}

async function partitionWithProgram(
  frontend: Frontend,
  engine: ProgramEngine,
  params: Readonly<Record<string, unknown>>,
  files: readonly SourceFile[],
  { input = '', timeout = TIMEOUT_S, allowProcessIsolation }: PartitionOptions,
  context: { readonly signal: AbortSignal; readonly warn: Warn },
  saveChunk: ChunkSink
): Promise<void> {
  await confirmUnsandboxed(frontend, engine.name, allowProcessIsolation === true)
  const isDir = (await stat(input).catch(() => undefined))?.isDirectory() === true
  const executor = await openEmbeddedExecutor('host', { isolation: await detectIsolation(), slots: 1, ready: 0 })
  const io = { executors: new Map([['host', executor]]) }
  try {
    await checkProgram(io, engine)
    await runEngineProgram(io, {
      id: 'test',
      engine,
      env: { kind: 'partitioner', params, jobId: 'j-test', taskId: 't-test' },
      input: {
        directory: 'SOURCE_DIR',
        files: files.map(({ path, size }) => ({
          path,
          size,
          content: { hostPath: isDir ? join(input, path) : input, isUserPath: true }
        }))
      },
      limits: engineLimits(timeout),
      ...context,
      collect: async ({ path, data }) => {
        // The other files are metadata for the assembler.
        if (path.endsWith('.bin')) await saveChunk(path, data)
        else for await (const _ of data) continue
      }
    })
  } finally {
    await executor.close()
  }
}
