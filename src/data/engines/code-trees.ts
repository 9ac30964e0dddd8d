import { createHash, type Hash } from 'node:crypto'
import { constants } from 'node:fs'
import { posix } from 'node:path'
import { Readable } from 'node:stream'
import { layoutResults } from '../blocks/task-files.ts'
import type { Assembler, OutputMode, OutputSink, Partitioner } from '../../model/block.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { checkRelativePath, comparePaths } from '../../model/paths.ts'
import { TimeSlicer } from '../../util/time-slicing.ts'
import { pathPattern } from '../../fs/path-pattern.ts'
import { tarReader } from '../../fs/tar-reader.ts'
import { type ArchiveEntry, tarArchive } from './archives.ts'
import { describe, type Parameter } from './parameters.ts'
import { LOSSES, type TreeDetails, warnOfPaths, withoutParents } from './tree-details.ts'
import type { Warn } from './warnings.ts'
import { type Lose, lossHandler, LOSSY } from './losses.ts'

const DEFAULT_EXCLUDES = ['.git', 'node_modules', '__pycache__'].map(name => `**/${name}/**`)

const PATHS = { type: 'array', items: { type: 'string' } } as const

export const codePartitioner: Partitioner = {
  kind: 'partitioner',
  ...describe({
    name: 'code',
    data: 'text',
    summary: 'The modules of a codebase, each a tar archive',
    about: `Puts every module of a codebase into one chunk: a tar archive with the files under
their own paths ("tar xf data.bin" unpacks it). A module is a folder, a file beside
the folders, or with by=file each file. Executable files stay so. Symlinks become copies
and empty directories are left out, with a warning.`,
    params: {
      by: { enum: ['module', 'file'], default: 'module', description: 'What becomes a chunk: module or file' },
      depth: {
        type: 'integer',
        minimum: 1,
        maximum: 32,
        default: 1,
        description: 'Levels of directories above the modules: 2 for packages/NAME'
      },
      include: patterns('Glob patterns to include, such as ["**/*.py"]'),
      exclude: { ...patterns('Glob patterns to exclude'), default: DEFAULT_EXCLUDES },
      tree: {
        type: 'object',
        properties: { executables: PATHS, symlinks: PATHS, emptyDirectories: PATHS, isPartial: { type: 'boolean' } },
        description: 'Paths of the executables, symlinks and emptyDirectories; filled in for an input directory'
      }
    },
    example: '--partitioner code --assembler code --input my-project --out formatted'
  }),
  async *partition(source, { by, depth, include, exclude, tree = {} }, { signal, warn }) {
    const isIncluded = include === undefined ? () => true : pathPattern(include as string[], { hidden: true })
    const isExcluded = pathPattern(exclude as string[], { hidden: true })
    const isWanted = (path: string): boolean => isIncluded(path) && !isExcluded(path)
    const { executables, symlinks = [], emptyDirectories = [], isPartial } = tree as TreeDetails
    // a pattern selects a directory through the files in it
    const isWantedTree = (path: string): boolean =>
      !isExcluded(`${path}/file`) && (isWanted(path) || isWanted(`${path}/file`))
    warnOfPaths(warn, LOSSES.copied, symlinks.filter(isWantedTree))
    warnOfPaths(warn, LOSSES.empty, emptyDirectories.filter(isWantedTree))
    if (isPartial === true) warn?.(LOSSES.unlisted)
    const executable = new Set(executables)
    const modules = new Map<string, ArchiveEntry[]>()
    const breaks = new TimeSlicer()
    for (const file of source) {
      await breaks.yieldIfDue()
      signal.throwIfAborted()
      if (!isWanted(file.path)) continue
      const module = by === 'file' ? file.path : file.path.split('/').slice(0, Number(depth)).join('/')
      const files = modules.get(module)
      const entry = { ...file, isExecutable: executable.has(file.path) }
      if (files === undefined) modules.set(module, [entry])
      else files.push(entry)
    }
    for (const [, files] of [...modules].sort(([a], [b]) => comparePaths(a, b))) yield tarArchive(files, signal)
  }
}

function patterns(description: string): Parameter {
  return {
    type: 'array',
    items: { type: 'string', minLength: 1, maxLength: 256 },
    minItems: 1,
    maxItems: 100,
    description
  }
}

export const codeAssembler: Assembler = {
  kind: 'assembler',
  ...describe({
    name: 'code',
    data: 'text',
    summary: 'The modules of a codebase in their tree again',
    about: `Puts the result files of all tasks back into one tree. Tar archives (*.tar) are unpacked
there; other files keep their paths. Two tasks may write a file at the same path in
their archives only if its content is the same. Executable files stay so. Links are refused,
and empty directories are left out with a warning.`,
    params: LOSSY,
    example: '--partitioner code --assembler code --input my-project --out formatted'
  }),
  async assemble(results, out, params, { signal, warn }) {
    const tree = new Tree(out)
    for await (const { chunk, file, placedPath } of layoutResults(results.chunks, results.chunkCount)) {
      signal.throwIfAborted()
      if (posix.extname(file.path).toLowerCase() === '.tar') await unpack(results.open(file), chunk, tree, signal)
      else await tree.write(placedPath, results.open(file), chunk)
    }
    tree.reportLosses(lossHandler(params, warn), warn)
  }
}

/** Tracks the hashes of written files to detect conflicts, and the entries that an output cannot have. */
class Tree {
  readonly #out: OutputSink
  readonly #written = new Map<string, { readonly chunk: number; readonly content: string }>()
  readonly #skipped = { links: new Set<string>(), directories: new Set<string>() }

  constructor(out: OutputSink) {
    this.#out = out
  }

  skip(path: string, isDirectory: boolean): void {
    const paths = isDirectory ? this.#skipped.directories : this.#skipped.links
    if (paths.size < LIMITS.directories) paths.add(path.slice(0, LIMITS.pathChars).normalize())
  }

  reportLosses(lose: Lose, warn: Warn | undefined): void {
    const { links, directories } = this.#skipped
    warnOfPaths(loss => lose(loss, 'let the app write regular files'), LOSSES.links, [...links])
    warnOfPaths(warn, LOSSES.empty, withoutParents([...directories], [...this.#written.keys(), ...links]))
  }

  async write(path: string, data: AsyncIterable<Uint8Array>, chunk: number, mode?: OutputMode): Promise<void> {
    const hash = createHash('sha256')
    const before = this.#written.get(path)
    if (before === undefined) await this.#out.write(path, hashed(data, hash), mode)
    else for await (const part of data) hash.update(part)
    const content = hash.digest('base64')
    if (before === undefined) this.#written.set(path, { chunk, content })
    else if (before.content !== content)
      throw new NightshiftError(
        'NS_E_ENGINE_FAILED',
        `chunk ${before.chunk} and chunk ${chunk} both wrote ${path}, with different content`,
        { remedy: 'let each task write only the files of its own module' }
      )
  }
}

async function* hashed(data: AsyncIterable<Uint8Array>, hash: Hash): AsyncIterable<Uint8Array> {
  for await (const part of data) {
    hash.update(part)
    yield part
  }
}

async function unpack(
  archive: AsyncIterable<Uint8Array>,
  chunk: number,
  tree: Tree,
  signal: AbortSignal
): Promise<void> {
  const entries = tarReader()
  const input = Readable.from(archive, { objectMode: false, signal })
  input.on('error', error => entries.destroy(error))
  input.pipe(entries)
  try {
    for await (const entry of entries) {
      signal.throwIfAborted()
      // copied, since a substring would retain the whole long name
      const path = Buffer.from(entry.header.name.replace(/^(\.\/)+/, '')).toString()
      const { type, mode = 0 } = entry.header
      if (type === 'file' || type === 'contiguous-file') {
        const isExecutable = (mode & constants.S_IXUSR) !== 0
        await tree.write(checkRelativePath(path), entry as AsyncIterable<Uint8Array>, chunk, { isExecutable })
        continue
      }
      // symlinks could escape the tree, and directories are created on demand
      if (path !== '' && path !== '.') tree.skip(path.replace(/\/$/, ''), type === 'directory')
      entry.resume()
    }
  } catch (error) {
    signal.throwIfAborted()
    if (error instanceof NightshiftError) throw error
    throw new NightshiftError(
      'NS_E_ENGINE_FAILED',
      `chunk ${chunk} wrote a damaged tar archive: ${errorMessage(error)}`,
      { remedy: 'run the app on that chunk with "nightshift app test --chunk", and look at the archive' }
    )
  } finally {
    input.destroy()
  }
}
