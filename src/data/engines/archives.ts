import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { createGzip } from 'node:zlib'
import { pack } from 'tar-stream'
import yazl from 'yazl'
import { layoutResults } from '../blocks/task-files.ts'
import type { Assembler, Partitioner, ResultSet } from '../../model/block.ts'
import { defuseGitPath } from '../../model/paths.ts'
import { ByteQueue } from '../../util/byte-queue.ts'
import { describe, OUTPUT } from './parameters.ts'

export const filesPartitioner: Partitioner = {
  kind: 'partitioner',
  ...describe({
    name: 'files',
    data: 'any data',
    summary: 'Batches of n input files, each batch a zip archive',
    about: `Puts every n input files, in order of their paths, into one chunk: an uncompressed
zip archive with the files under their own paths. In Python, zipfile reads it.`,
    params: { n: { type: 'integer', minimum: 1, maximum: 100_000, default: 10, description: 'Files per chunk' } },
    example: '--partitioner files --param partitioner.n=50 --input DIR'
  }),
  async *partition(source, params, { signal }) {
    const size = Number(params['n'])
    for (let start = 0; start < source.length; start += size) {
      yield zipArchive(source.slice(start, start + size), { compress: false, signal })
    }
  }
}

export const zipAssembler: Assembler = {
  kind: 'assembler',
  ...describe({
    name: 'zip',
    data: 'any data',
    summary: 'All result files in one zip archive',
    about: `Packs the result files of all tasks into one zip archive, under the paths the
passthrough assembler would give them. Equal results give an equal archive.`,
    params: {
      output: { ...OUTPUT, default: 'results.zip', description: 'Name of the archive' },
      compress: { type: 'boolean', default: true, description: 'Deflate the files' }
    },
    example: '--assembler zip --param assembler.output=pictures.zip --out results'
  }),
  async assemble(results, out, { output, compress }, { signal }) {
    await out.write(String(output), zipArchive(entriesOf(results), { compress: compress === true, signal }))
  }
}

export const tarAssembler: Assembler = {
  kind: 'assembler',
  ...describe({
    name: 'tar',
    data: 'any data',
    summary: 'All result files in one tar archive',
    about: `Packs the result files of all tasks into one tar archive, under the paths the
passthrough assembler would give them. Equal results give an equal archive.`,
    params: {
      output: {
        ...OUTPUT,
        default: 'results.tar',
        description: 'Name of the archive; .tar.gz or .tgz at its end compresses it'
      }
    },
    example: '--assembler tar --param assembler.output=models.tar.gz --out results'
  }),
  async assemble(results, out, { output }, { signal }) {
    const archive = tarArchive(entriesOf(results), signal)
    const isCompressed = /\.t?gz$/i.test(String(output))
    await out.write(String(output), isCompressed ? compressed(archive, signal) : archive)
  }
}

async function* compressed(data: AsyncIterable<Uint8Array>, signal: AbortSignal): AsyncIterable<Uint8Array> {
  const gzip = createGzip()
  const packing = pipeline(data, gzip, { signal })
  // its failure reaches the reader through the stream
  packing.catch(() => undefined)
  yield* gzip as AsyncIterable<Uint8Array>
}

async function* entriesOf(results: ResultSet): AsyncIterable<ArchiveEntry> {
  for await (const { file, placedPath } of layoutResults(results.chunks, results.chunkCount)) {
    yield { path: defuseGitPath(placedPath), size: file.size, open: () => results.open(file) }
  }
}

export interface ZipEntry {
  readonly path: string
  readonly isExecutable?: boolean | undefined
  readonly open: () => AsyncIterable<Uint8Array>
}

export interface ArchiveEntry extends ZipEntry {
  readonly size: number
}

/** Streams a tar archive. Opens one entry at a time. Equal entries give equal bytes. */
export async function* tarArchive(
  entries: AsyncIterable<ArchiveEntry> | Iterable<ArchiveEntry>,
  signal: AbortSignal
): AsyncIterable<Uint8Array> {
  const tar = pack()
  const packing = (async () => {
    for await (const { path, size, isExecutable, open } of entries)
      await pipeline(open(), tar.entry({ name: path, size, mtime: EPOCH, mode: modeOf(isExecutable) }), { signal })
    tar.finalize()
  })()
  packing.catch((error: unknown) => tar.destroy(error as Error))
  try {
    yield* tar as AsyncIterable<Uint8Array>
  } finally {
    tar.destroy()
  }
}

const REGULAR_FILE = 0o100000
const modeOf = (isExecutable = false): number => (isExecutable ? 0o755 : 0o644)

/** The date of all entries, so that equal content gives equal archives. */
const EPOCH = new Date(1980, 0, 1)

/** The part of an entry that yazl needs for the central directory. */
interface ListedEntry {
  /** increases as the entry is written */
  readonly state: number
  readonly getCentralDirectoryRecord: () => Buffer
}

const NOTHING = Buffer.alloc(0)

/** Streams a zip archive. Opens one entry at a time. Equal entries give equal bytes. */
export async function* zipArchive(
  entries: AsyncIterable<ZipEntry> | Iterable<ZipEntry>,
  { compress, signal }: { compress: boolean; signal: AbortSignal }
): AsyncIterable<Uint8Array> {
  const zip = new yazl.ZipFile() as yazl.ZipFile & { entries: readonly ListedEntry[] }
  const output = zip.outputStream as Readable
  const fail = (error: Error): void => void output.destroy(error)
  let current: Readable | undefined
  let giveUp = fail
  zip.on('error', fail)
  const adding = (async () => {
    const directory = new ByteQueue()
    let done = 0
    for await (const { path, isExecutable, open } of entries) {
      signal.throwIfAborted()
      if (output.destroyed) return
      const mode = REGULAR_FILE | modeOf(isExecutable)
      await new Promise<void>((begun, refuse) => {
        giveUp = refuse
        zip.addReadStreamLazy(path, { mtime: EPOCH, mode, compress, forceDosTimestamp: true }, give => {
          const data = Readable.from(open(), { objectMode: false, signal })
          data.once('error', fail)
          current = data
          give(null, data)
          begun()
        })
      })
      // yazl scans all entries to find the next, which takes hours and gigabytes for a million. Drop finished entries
      // and keep only their central directory records.
      for (const entry of zip.entries.slice(0, -1)) {
        directory.append(entry.getCentralDirectoryRecord())
        done++
      }
      zip.entries = zip.entries.slice(-1)
    }
    // the first placeholder returns the records of all
    const ended = {
      state: Infinity,
      getCentralDirectoryRecord: () => (directory.length > 0 ? directory.takeAll() : NOTHING)
    }
    zip.entries = Array<ListedEntry>(done).fill(ended).concat(zip.entries)
    zip.end()
  })()
  adding.catch(fail)
  try {
    yield* output
  } finally {
    output.destroy()
    current?.destroy()
    giveUp(new Error('the archive has no reader any more'))
  }
}
