import { stat } from 'node:fs/promises'
import { join } from 'node:path'
import { validateParams } from '../../data/blocks/params.ts'
import { chunkFiles } from '../../data/blocks/task-files.ts'
import { checkProgram, engineLimits, runEngineProgram } from '../../coordinator/io/run-engine.ts'
import { builtinEngines } from '../../data/engines/engines.ts'
import { type Warn, Warnings } from '../../data/engines/warnings.ts'
import { openEmbeddedExecutor } from '../../runtime/executors.ts'
import { detectIsolation } from '../../runtime/sandbox/isolation.ts'
import type { ProgramEngine, SourceFile } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import { counted } from '../../model/words.ts'
import { openSource } from '../../data/sources/input-files.ts'
import { untilInterrupted } from '../leaving.ts'
import { EXIT, print, printJson, say } from '../output.ts'
import { formatBytes } from '../../util/format.ts'
import { parseParams } from '../../sdk/jobs/params.ts'
import type { TestCommand } from './app-test.ts'
import { confirmUnsandboxed } from '../../sdk/approval/unsandboxed.ts'
import { TERMINAL } from '../terminal.ts'
import { saveBelow } from '../../sdk/results/result-folder.ts'

/** Takes a chunk, the name it has in `--out`, and its bytes. */
type Keep = (path: string, data: AsyncIterable<Uint8Array>) => Promise<void>

/** Chunks that are listed one by one. */
const MOST_LISTED = 20
/** seconds; a job gives its partitioner as long as a task */
const TIMEOUT_S = 3600

/** `nightshift engine test NAME`: cuts files with a built-in partitioner, as a coordinator would. */
export async function testPartitioner(name: string, command: TestCommand): Promise<number> {
  const { input, out } = command
  const signal = untilInterrupted()
  const source = input === undefined ? undefined : await openSource(input, { signal })
  try {
    const files = source?.files ?? []
    const engine = builtinEngines.partitioner(name, files)
    if (engine === undefined)
      throw new NightshiftError('NS_E_USAGE', `${name} joins the results of a job, and here is none`, {
        remedy: 'see it at work: nightshift example run cutting'
      })
    const params = await validateParams(engine, parseParams(command.param ?? []))
    const made: { path: string; size: number }[] = []
    const keep: Keep = async (path, data) => {
      let size = 0
      const measured = async function* (): AsyncIterable<Uint8Array> {
        for await (const part of data) {
          size += part.length
          yield part
        }
      }
      await saveBelow({ path, data: measured() }, out)
      made.push({ path, size })
    }
    const warnings = new Warnings(text => say(`warning: ${text}`))
    const context = { signal, warn: warnings.warn }
    if ('program' in engine) await cutByProgram(engine, params, files, command, context, keep)
    else for await (const data of engine.partition(files, params, context)) await keep(`data_${made.length}.bin`, data)
    const chunks = chunkFiles(made)
    if (command.output === 'json') printJson({ ok: true, files: chunks, out: out ?? null, warnings: warnings.texts })
    else {
      print(`${name} makes ${counted(chunks.length, 'chunk')}`)
      for (const { path, size } of chunks.slice(0, MOST_LISTED)) print(`  ${path}  ${formatBytes(size)}`)
      if (chunks.length > MOST_LISTED) print(`  and ${chunks.length - MOST_LISTED} more`)
      if (out === undefined) say('keep them with --out DIR')
    }
    return EXIT.done
  } finally {
    await source?.close()
  }
}

async function cutByProgram(
  engine: ProgramEngine,
  params: Readonly<Record<string, unknown>>,
  files: readonly SourceFile[],
  { input = '', timeout = TIMEOUT_S, allowProcessIsolation }: TestCommand,
  context: { readonly signal: AbortSignal; readonly warn: Warn },
  keep: Keep
): Promise<void> {
  await confirmUnsandboxed(TERMINAL, engine.name, allowProcessIsolation === true)
  const isFolder = (await stat(input).catch(() => undefined))?.isDirectory() === true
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
          content: { hostPath: isFolder ? join(input, path) : input, isNamed: true }
        }))
      },
      limits: engineLimits(timeout),
      ...context,
      collect: async ({ path, data }) => {
        // beside the chunks there are notes for the assembler
        if (path.endsWith('.bin')) await keep(path, data)
        else for await (const _ of data) continue
      }
    })
  } finally {
    await executor.close()
  }
}
