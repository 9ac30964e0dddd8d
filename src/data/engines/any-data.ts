import { layoutResults } from '../blocks/task-files.ts'
import type { Assembler, Partitioner, ResultSet } from '../../model/block.ts'
import { PARQUET_START } from './input/file-names.ts'
import { describe, outputName, selectFiles, SELECTION } from './parameters.ts'
import { parseSize, SIZE } from './quantities.ts'
import type { Warn } from './warnings.ts'
import { lossHandler, LOSSY } from './losses.ts'

export const passthroughPartitioner: Partitioner = {
  kind: 'partitioner',
  ...describe({
    name: 'passthrough',
    data: 'any data',
    summary: 'Every input file is one chunk, unchanged',
    about: `Hands every input file on as one chunk, unchanged, in order of the files' paths.
Without input there is one empty chunk.`,
    example: '--input DIR'
  }),
  async *partition(source, _params, { signal }) {
    for (const file of source) {
      signal.throwIfAborted()
      yield file.open()
    }
  }
}

export const passthroughAssembler: Assembler = {
  kind: 'assembler',
  ...describe({
    name: 'passthrough',
    data: 'any data',
    summary: 'All result files, as the tasks wrote them',
    about: `Hands on the result files of all tasks in one folder. When two tasks wrote the same
path, each of those files gets its chunk number: a.txt becomes a_0.txt, a_1.txt …`,
    example: '--input DIR --out results'
  }),
  async assemble(results, out, _params, { signal }) {
    for await (const { file, placedPath } of layoutResults(results.chunks, results.chunkCount)) {
      signal.throwIfAborted()
      await (out.link?.(placedPath, file) ?? out.write(placedPath, results.open(file)))
    }
  }
}

const COPIES = { type: 'integer', minimum: 1, maximum: 1_000_000 } as const

export const replicatePartitioner: Partitioner = {
  kind: 'partitioner',
  ...describe({
    name: 'replicate',
    data: 'any data',
    summary: 'Every input file n times, for sweeps and seeds',
    about: `Makes n chunks of every input file, all with its whole content. Apps tell their
copy apart by CHUNK_NUMBER and CHUNK_SEED. Without input the chunks are empty.`,
    params: {
      n: { ...COPIES, description: 'Copies of each file' },
      num_replicas: { ...COPIES, description: 'Alias of n' }
    },
    rules: { oneOf: [{ required: ['n'] }, { required: ['num_replicas'] }] },
    alternatives: ['n', 'num_replicas'],
    example: '--partitioner replicate --param partitioner.n=16'
  }),
  async *partition(source, params, { signal }) {
    const copies = Number(params['n'] ?? params['num_replicas'])
    for (const file of source) {
      for (let copy = 0; copy < copies; copy++) {
        signal.throwIfAborted()
        yield { file: file.path, [Symbol.asyncIterator]: () => file.open()[Symbol.asyncIterator]() }
      }
    }
  }
}

export const bytesPartitioner: Partitioner = {
  kind: 'partitioner',
  ...describe({
    name: 'bytes',
    data: 'any data',
    summary: 'Pieces of a fixed number of bytes',
    about: `Cuts files into pieces of a fixed size, in order; the last piece of a file may be
smaller. An empty file gives no chunk.`,
    params: { size: { ...SIZE, default: '1 MiB', description: 'Bytes per chunk, such as 65536 or "64 KiB"' } },
    example: '--partitioner bytes --param partitioner.size=4MiB --input FILE'
  }),
  async *partition(source, params, { signal }) {
    const size = parseSize(params['size'])
    for (const file of source) {
      for (let start = 0; start < file.size; start += size) {
        signal.throwIfAborted()
        const part = { start, end: Math.min(start + size, file.size) }
        const data = file.open(part)
        yield {
          file: file.path,
          [Symbol.asyncIterator]: () => data[Symbol.asyncIterator](),
          place: () => ({ file: file.path, parts: [part] })
        }
      }
    }
  }
}

export const concatAssembler: Assembler = {
  kind: 'assembler',
  ...describe({
    name: 'concat',
    data: 'any data',
    summary: 'Result files one after the other, in chunk order',
    about: 'Joins result files into one, in chunk order, byte for byte.',
    params: {
      ...SELECTION,
      separator: { type: 'string', maxLength: 65_536, description: 'Text put between two files' },
      ...LOSSY
    },
    example: '--partitioner lines --assembler concat --param assembler.output=all.txt'
  }),
  async assemble(results, out, params, { signal, warn }) {
    await out.write(await outputName(results, params), joined(results, params, signal, warn))
  }
}

async function* joined(
  results: ResultSet,
  params: Readonly<Record<string, unknown>>,
  signal: AbortSignal,
  warn?: Warn
): AsyncIterable<Uint8Array> {
  const separator = Buffer.from((params['separator'] ?? '') as string)
  let first = true
  for await (const { file } of selectFiles(results, params)) {
    signal.throwIfAborted()
    if (!first && separator.length > 0) yield separator
    let isLaterStart = !first
    first = false
    for await (const bytes of results.open(file)) {
      if (isLaterStart && PARQUET_START.equals(bytes.subarray(0, PARQUET_START.length)))
        lossHandler(params, warn)(
          'the results are Parquet, which no program can read when joined by "concat"',
          'use the assembler "sorted" or "passthrough"'
        )
      isLaterStart = false
      yield bytes
    }
  }
}
