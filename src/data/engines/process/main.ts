import { createReadStream } from 'node:fs'
import { Worker } from 'node:worker_threads'
import type {
  Assembler,
  ByteRange,
  ChunkData,
  ChunkResult,
  OutputMode,
  Partitioner,
  ResultSet,
  SourceFile
} from '../../../model/block.ts'
import type { FileRef } from '../../../model/files.ts'
import type { ChunkRef } from '../../../model/pending-hash.ts'
import { builtinEngines } from '../engines.ts'
import { Warnings } from '../warnings.ts'
import type { ChunkItem, ListedResult, SourceRange } from './engine-process.ts'
import { EngineRpcChannel, type EngineRpcMessage } from './rpc-channel.ts'
import { scanChunks } from './scan.ts'
import { watchProcess } from './watchdog.ts'
import { callSource } from '../../../util/call-source.ts'

// Child side of engine-process.ts. Runs one engine and does its I/O through the node, except for scanned files.

type Params = Readonly<Record<string, unknown>>

/** Never aborted: the node kills this process instead. */
const { signal } = new AbortController()
/** Output streams that the node has yet to pull. */
const outputs = new Map<number, AsyncIterable<Uint8Array>>()
let written = 0

const channel = new EngineRpcChannel(message => process.send?.(message), {
  partition,
  scan,
  assemble,
  async *output(id: number) {
    yield* outputs.get(id) ?? []
  }
})

/** Messages keep their order, so the node has every warning before the engine's last reply. */
const { warn } = new Warnings(text => void channel.call('warn', text))

type PartitionCall = [
  name: string,
  files: readonly Omit<SourceFile, 'open'>[],
  params: Params,
  options: { readonly usualBytes?: number },
  scratchDir?: string
]

const READ_BYTES = 1024 ** 2
/** The streams of input files, which the node can read itself. */
const ranges = new WeakMap<object, SourceRange>()

function chunksOf(...[name, files, params, options, dir]: PartitionCall): AsyncIterable<ChunkData> {
  const source = files.map(({ path, size, hostPath }, i): SourceFile => ({
    path,
    size,
    open: range => {
      const stream =
        hostPath === undefined ? channel.stream<Uint8Array>('source', i, range) : readRange(hostPath, size, range)
      ranges.set(stream, { file: i, range })
      return stream
    }
  }))
  const engine = builtinEngines.partitioner(name, source) as Partitioner
  const admit = async (bytes: number): Promise<void> => {
    await channel.call('admit', bytes)
  }
  const note = async (notes: unknown): Promise<void> => {
    await channel.call('note', notes)
  }
  const scratch = dir === undefined ? undefined : { dir, admit }
  return engine.partition(source, params, { ...options, scratch, signal, warn, note })
}

async function* readRange(
  path: string,
  size: number,
  { start = 0, end = size }: ByteRange = {}
): AsyncGenerator<Uint8Array> {
  if (start < end) yield* createReadStream(path, { start, end: end - 1, highWaterMark: READ_BYTES })
}

async function* partition(...call: PartitionCall): AsyncGenerator<ChunkItem> {
  for await (const chunk of chunksOf(...call)) {
    yield { startOf: chunk.file }
    for (const segment of chunk.segments?.() ?? [chunk]) {
      const range = ranges.get(segment)
      if (range === undefined) yield* segment
      else yield range
    }
    yield 'end'
  }
}

async function scan(...call: PartitionCall): Promise<ChunkRef[] | undefined> {
  return await scanChunks(
    chunksOf(...call),
    call[1],
    bytes => void channel.call('progress', bytes),
    chunk => void channel.call('first', chunk)
  )
}

async function assemble(name: string, chunkCount: number, params: Params, notes: unknown): Promise<void> {
  const results: ResultSet = {
    chunkCount,
    async *chunks(): AsyncGenerator<ChunkResult> {
      for await (const [chunk, ...files] of channel.stream<ListedResult>('results')) yield { chunk, files }
    },
    open: (file: FileRef) => channel.stream('result', file)
  }
  const write = async (path: string, data: AsyncIterable<Uint8Array>, mode?: OutputMode): Promise<void> => {
    const id = written++
    outputs.set(id, data)
    await channel.call('write', path, id, mode).finally(() => outputs.delete(id))
  }
  await (builtinEngines.assembler(name) as Assembler).assemble(results, { write }, params, { signal, warn, notes })
}

const [node, maxBytes, maxMs] = process.argv.slice(2).map(Number)
const beats = new Int32Array(new SharedArrayBuffer(4))
new Worker(callSource(watchProcess), { eval: true, execArgv: [], workerData: { node, maxBytes, maxMs, beats } }).unref()
setInterval(() => Atomics.store(beats, 0, 1), 100)

process.on('message', message => channel.receive(message as EngineRpcMessage))
process.on('disconnect', () => process.exit())
// Service managers signal all of a node's processes. Exiting would fail a job that should resume after the restart.
process.on('SIGTERM', () => undefined)
