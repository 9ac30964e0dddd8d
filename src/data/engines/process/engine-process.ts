import { resolve as resolvePath } from 'node:path'
import type {
  Assembler,
  ByteRange,
  ChunkData,
  OutputMode,
  Partitioner,
  ResultSet,
  ScratchDisk,
  SourceFile
} from '../../../model/block.ts'
import { NightshiftError } from '../../../model/errors.ts'
import type { FileRef } from '../../../model/files.ts'
import type { ChunkRef } from '../../../model/pending-hash.ts'
import { spawnCachedProgram } from '../../../util/program-files.ts'
import { compressionOf } from '../input/compression.ts'
import { firstBytes } from '../input/streams.ts'
import type { Warn } from '../warnings.ts'
import { EngineRpcChannel, type EngineRpcMessage, type Methods } from './rpc-channel.ts'

// Engines that parse data run in a child process, so a malicious file can fail the job but not the node.

/** Engines that only copy bytes run in-process, saving 100 ms of startup. */
const IN_PROCESS_ENGINES: readonly string[] = ['passthrough', 'replicate', 'bytes', 'concat']

export const ENGINE_PROCESS = 'engines/process/main.js'

export interface ProcessLimits {
  readonly memoryMiB: number
  readonly scratch?: ScratchDisk
  /** how long it may block its event loop */
  readonly silentMs: number
  /** Acquires a concurrency permit and returns its release function. */
  readonly enter: (signal: AbortSignal) => Promise<() => void>
}

/** Markers sent before and after the bytes of a chunk. */
type ChunkMarker = { readonly startOf: ChunkData['file'] } | 'end'

/** Stands for bytes of a chunk that the node reads from an input file itself. */
export interface SourceRange {
  readonly file: number
  readonly range: ByteRange | undefined
}

export type ChunkItem = Uint8Array | SourceRange | ChunkMarker

/** A tuple, so that batching counts each file. */
export type ListedResult = readonly [chunk: number, ...files: FileRef[]]

/** Wraps a partitioner to run in a child process. */
export function isolatedPartitioner(engine: Partitioner, limits: ProcessLimits): Partitioner['partition'] {
  if (IN_PROCESS_ENGINES.includes(engine.name)) return engine.partition
  return async function* (source, params, { signal, warn, note, ...options }) {
    if (engine.name === 'lines' && params['format'] === 'lines' && !(await hasCompressed(source))) {
      yield* engine.partition(source, params, { signal, warn, ...options })
      return
    }
    const { link, end } = await start(engine.name, limits, signal, {
      ...sourceMethods(source, warn),
      note: async (notes: unknown) => await note?.(notes),
      admit: async (bytes: number) => await limits.scratch?.admit(bytes)
    })
    try {
      const files = source.map(({ path, size }) => ({ path, size }))
      const dir = limits.scratch && resolvePath(limits.scratch.dir)
      const items = readRanges(link.stream('partition', engine.name, files, params, options, dir), source, signal)
      for await (const marker of items) {
        const chunk = { ...chunkFrom(items), file: (marker as Exclude<ChunkMarker, 'end'>).startOf }
        yield chunk
        for await (const _ of chunk) continue
      }
    } finally {
      await end()
    }
  }
}

interface ScanOptions {
  readonly signal: AbortSignal
  readonly usualBytes: number
  readonly warn?: Warn
  readonly onProgress?: (bytes: number) => void
  readonly onFirst?: (chunk: ChunkRef) => void
}

/** Runs `scanChunks` in a child process, which reads `hostPath` files directly: IPC is far slower than the disk. */
export async function isolatedScan(
  name: string,
  limits: ProcessLimits,
  source: readonly SourceFile[],
  params: Readonly<Record<string, unknown>>,
  { signal, warn, usualBytes, onProgress, onFirst }: ScanOptions
): Promise<readonly ChunkRef[] | undefined> {
  const { link, end } = await start(name, limits, signal, {
    ...sourceMethods(source, warn),
    progress: (bytes: number) => Promise.resolve(onProgress?.(bytes)),
    first: (chunk: ChunkRef) => Promise.resolve(onFirst?.(chunk))
  })
  try {
    // the process has another working directory
    const files = source.map(({ path, size, hostPath }) => ({
      path,
      size,
      hostPath: hostPath && resolvePath(hostPath)
    }))
    return (await link.call('scan', name, files, params, { usualBytes })) as ChunkRef[] | undefined
  } finally {
    await end()
  }
}

function sourceMethods(source: readonly SourceFile[], warn: Warn | undefined): Methods {
  return {
    warn: (text: string) => Promise.resolve(warn?.(text)),
    source: async function* (i: number, range?: ByteRange) {
      yield* source[i]?.open(range) ?? []
    }
  }
}

async function* readRanges(
  items: AsyncIterable<ChunkItem>,
  source: readonly SourceFile[],
  signal: AbortSignal
): AsyncGenerator<Uint8Array | ChunkMarker> {
  for await (const item of items)
    if (typeof item === 'string' || !('range' in item)) yield item
    else
      for await (const bytes of source[item.file]?.open(item.range) ?? []) {
        signal.throwIfAborted()
        yield bytes
      }
}

/** Finding the line ends of uncompressed text needs no process either. */
async function hasCompressed(source: readonly SourceFile[]): Promise<boolean> {
  for (const file of source) if (compressionOf(await firstBytes(file, 4)) !== undefined) return true
  return false
}

/** The bytes up to the end of the next chunk. A reader that stops early leaves the rest to the next one. */
function chunkFrom(items: AsyncIterator<Uint8Array | ChunkMarker>): ChunkData {
  let hasEnded = false
  const next = async (): Promise<IteratorResult<Uint8Array>> => {
    const item: unknown = hasEnded ? undefined : (await items.next()).value
    if (item instanceof Uint8Array) return { done: false, value: item }
    hasEnded = true
    return { done: true, value: undefined }
  }
  return { [Symbol.asyncIterator]: () => ({ next }) }
}

/** Wraps an assembler to run in a child process. */
export function isolatedAssembler(engine: Assembler, limits: ProcessLimits): Assembler['assemble'] {
  if (IN_PROCESS_ENGINES.includes(engine.name)) return engine.assemble
  return async (results, out, params, { signal, warn, notes }) => {
    const { link, end } = await start(engine.name, limits, signal, {
      warn: (text: string) => Promise.resolve(warn?.(text)),
      results: () => listed(results),
      result: (file: FileRef) => results.open(file),
      write: async (path: string, id: number, mode?: OutputMode): Promise<void> =>
        await out.write(path, link.stream('output', id), mode)
    })
    try {
      await link.call('assemble', engine.name, results.chunkCount, params, notes)
    } finally {
      await end()
    }
  }
}

async function* listed(results: ResultSet): AsyncGenerator<ListedResult> {
  for await (const { chunk, files } of results.chunks()) yield [chunk, ...files]
}

async function start(
  name: string,
  limits: ProcessLimits,
  signal: AbortSignal,
  methods: Methods
): Promise<{ readonly link: EngineRpcChannel; readonly end: () => Promise<void> }> {
  const release = await limits.enter(signal)
  try {
    signal.throwIfAborted()
    const args = [process.pid, limits.memoryMiB * 1024 ** 2, limits.silentMs].map(String)
    const child = spawnCachedProgram(ENGINE_PROCESS, [`--max-old-space-size=${limits.memoryMiB}`], args, 'advanced')
    // a failed send means that the child exited, which the exit handler reports
    const link = new EngineRpcChannel(message => child.connected && child.send(message, () => undefined), methods)
    const ended = new Promise<Error>(resolve => {
      child.on('error', resolve)
      child.on('exit', (code, by) => resolve(exitError(name, limits, by ?? `exit code ${code}`)))
    })
    const onAbort = (): void => void child.kill('SIGKILL')
    signal.addEventListener('abort', onAbort)
    child.on('message', message => link.receive(message as EngineRpcMessage))
    const closed = ended.then(async error => {
      signal.removeEventListener('abort', onAbort)
      await link.close(signal.aborted ? (signal.reason as Error) : error)
      release()
    })
    const end = async (): Promise<void> => {
      child.kill('SIGKILL')
      await closed
    }
    return { link, end }
  } catch (error) {
    release()
    throw error
  }
}

function exitError(name: string, { memoryMiB, silentMs }: ProcessLimits, by: string): NightshiftError {
  const what =
    by === 'SIGALRM'
      ? `made no progress for ${silentMs / 1000} s`
      : by === 'SIGKILL' || by === 'SIGABRT' || by === 'SIGTRAP'
        ? `needed more than ${memoryMiB} MiB of memory`
        : `ended with ${by}`
  return new NightshiftError('NS_E_ENGINE_FAILED', `the engine ${name} ${what}`, {
    remedy: 'check the files that it was given, or choose another engine'
  })
}
