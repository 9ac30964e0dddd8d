import { createHash } from 'node:crypto'
import { expect } from 'vitest'
import { validateParams } from '../../../src/data/blocks/params.ts'
import { builtinEngines } from '../../../src/data/engines/engines.ts'
import {
  isolatedAssembler,
  isolatedPartitioner,
  type ProcessLimits
} from '../../../src/data/engines/process/engine-process.ts'
import type { ChunkResult, OutputSink, Partitioner, SourceFile } from '../../../src/model/block.ts'
import type { FileRef } from '../../../src/model/files.ts'
import { bytesOf } from '../../support/bytes.ts'

export type Files = Readonly<Record<string, Uint8Array | string>>

/** Input files that are read `piece` bytes at a time. */
export function sourceOf(files: Files, piece = 7): SourceFile[] {
  return Object.entries(files).map(([path, content]) => {
    const all = Buffer.from(content as string)
    return {
      path,
      size: all.length,
      open: async function* ({ start = 0, end = all.length } = {}) {
        for (let at = start; at < end; at += piece) yield all.subarray(at, Math.min(at + piece, end))
      }
    }
  })
}

/** The warnings of the last `partition` or `assemble`. */
export const warnings: string[] = []

function collectWarnings(): (text: string) => void {
  warnings.length = 0
  return text => void warnings.push(text)
}

/** A partitioner that needs no sandbox. */
export function lightPartitioner(name: string): Partitioner {
  const engine = builtinEngines.partitioner(name)
  if (engine === undefined || 'program' in engine) throw new Error(`no partitioner ${name} runs without a sandbox`)
  return engine
}

/** Validates the parameters, runs a built-in partitioner and returns up to `maxChunks` chunks. */
export async function partition(
  name: string,
  source: readonly SourceFile[],
  params: Record<string, unknown> = {},
  maxChunks = Infinity,
  limits?: ProcessLimits
): Promise<Buffer[]> {
  const engine = lightPartitioner(name)
  const run = limits === undefined ? engine.partition : isolatedPartitioner(engine, limits)
  const chunks: Buffer[] = []
  for await (const data of run(source, await validateParams(engine, params), {
    signal: new AbortController().signal,
    warn: collectWarnings()
  })) {
    chunks.push(await bytesOf(data))
    if (chunks.length >= maxChunks) break
  }
  return chunks
}

export async function texts(
  name: string,
  source: readonly SourceFile[],
  params: Record<string, unknown> = {}
): Promise<string[]> {
  return (await partition(name, source, params)).map(String)
}

/** Runs a built-in assembler on per-chunk result files. */
export async function assemble(
  name: string,
  chunks: readonly Files[],
  params: Record<string, unknown> = {},
  limits?: ProcessLimits
): Promise<Record<string, Buffer>> {
  const engine = builtinEngines.assembler(name)
  if (engine === undefined || 'program' in engine) throw new Error(`no assembler ${name} runs without a sandbox`)
  const contents = new Map<string, Buffer>()
  const results: ChunkResult[] = chunks.map((files, chunk) => ({
    chunk,
    files: Object.entries(files).map(([path, content]) => refOf(path, content, contents))
  }))
  // A null prototype allows any file name as a key.
  const output = Object.create(null) as Record<string, Buffer>
  const out: OutputSink = {
    async write(path, data) {
      if (path in output) throw new Error(`${path} was written twice`)
      output[path] = await bytesOf(data)
    }
  }
  await (limits === undefined ? engine.assemble : isolatedAssembler(engine, limits))(
    {
      chunkCount: chunks.length,
      chunks: async function* () {
        yield* results
      },
      open: async function* ({ sha256 }) {
        yield contents.get(sha256) ?? Buffer.alloc(0)
      }
    },
    out,
    await validateParams(engine, params),
    { signal: new AbortController().signal, warn: collectWarnings() }
  )
  return output
}

function refOf(path: string, content: Uint8Array | string, contents: Map<string, Buffer>): FileRef {
  const bytes = Buffer.from(content as string)
  const sha256 = createHash('sha256').update(bytes).digest('hex')
  contents.set(sha256, bytes)
  return { path, size: bytes.length, sha256 }
}

/** Expects an engine to refuse a loss, naming this parameter. Returns what it gives once the loss is accepted. */
export async function refusedThenLossy<T>(run: (params: object) => Promise<T>, parameter = 'lossy'): Promise<T> {
  await expect(run({})).rejects.toMatchObject({ remedy: expect.stringContaining(`"${parameter}"`) as string })
  return await run({ lossy: true })
}
