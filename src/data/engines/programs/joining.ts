import { existsSync, statSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { extname, join } from 'node:path'
import {
  type ChunkFiles,
  chunkResultFiles,
  type CutFile,
  cuts,
  outputPath,
  paramsOf,
  type ProgramFile,
  ReportedFailure,
  requireResultsLike,
  selection,
  variable,
  warn
} from './program.ts'

// For assemblers that make one output of each input file: audio, video and mosaic.

export interface Piece extends ProgramFile {
  /** position among the chunks of its input file */
  readonly index: number
}

/** The results that belong to one input file, or all results where the partitioner left no notes. */
export interface Group {
  readonly cut: CutFile | undefined
  readonly source: ProgramFile | undefined
  readonly pieces: readonly [Piece, ...Piece[]]
  /** a directory that is removed after this group */
  readonly scratch: string
  /** Names the output. The parameter `output` overrides the extension, which defaults to that of the results. */
  readonly output: (extension?: string) => ProgramFile
}

/** @param kind matches the names of the results to join */
export async function joinEach(kind: RegExp, noun: string, assemble: (group: Group) => Promise<void>): Promise<void> {
  const params = paramsOf('ASSEMBLER')
  const results = new Map(chunkResultFiles(selection(params)).map(it => [it.chunk, onlyFile(it, kind, noun)]))
  if (results.values().every(file => file === undefined))
    throw new ReportedFailure(`no chunk wrote a ${noun}`, 'check the app, and the parameters "file" and "extension"')
  requireResultsLike(kind, params)
  const files = cuts() ?? [undefined]
  const named = params['output'] as string | undefined
  let next = 0
  for (const cut of files) {
    const chunks = cut === undefined ? [...results.keys()] : Array.from({ length: cut.chunks }, () => next++)
    const name = cut?.name ?? 'result'
    const empty = chunks.filter(chunk => results.get(chunk) === undefined)
    const gaps = `${name} lacks the chunks that wrote no ${noun}: ${empty.join(', ')}`
    if (empty.length > 0 && params['gaps'] !== true)
      throw new ReportedFailure(gaps, 'correct the app, or accept that with the parameter "gaps"')
    if (empty.length > 0) warn(gaps)
    const [first, ...rest] = chunks.flatMap((chunk, index) => {
      const file = results.get(chunk)
      return file === undefined ? [] : [{ ...file, index }]
    })
    if (first === undefined) continue
    const output = (extension = extname(first.path)): ProgramFile =>
      named !== undefined && files.length === 1
        ? { name: named, path: outputPath(named) }
        : unusedOutput(name, named === undefined ? extension : extname(named))
    const source = cut === undefined ? undefined : { name, path: join(variable('SOURCE_DIR'), name) }
    await withScratch(async scratch => await assemble({ cut, source, pieces: [first, ...rest], scratch, output }))
  }
}

export async function withScratch<T>(work: (dir: string) => Promise<T>, prefix = join(tmpdir(), 'work-')): Promise<T> {
  const dir = await mkdtemp(prefix)
  try {
    return await work(dir)
  } finally {
    await rm(dir, { recursive: true })
  }
}

/** Inputs that differ only in their extension must not overwrite each other's output. */
function unusedOutput(input: string, extension: string): ProgramFile {
  const stem = input.slice(0, input.length - extname(input).length)
  let name = stem + extension
  for (let n = 2; existsSync(outputPath(name)); n++) name = `${stem}-${n}${extension}`
  if (name !== stem + extension) warn(`the output of ${input} is ${name}, because ${stem}${extension} is taken`)
  return { name, path: outputPath(name) }
}

/** Undefined for an empty result. */
function onlyFile({ chunk, files }: ChunkFiles, kind: RegExp, noun: string): ProgramFile | undefined {
  const found = files.filter(({ name, path }) => kind.test(name) && statSync(path).size > 0)
  const [only] = found
  if (found.length <= 1) return only && { ...only, name: `${only.name} of chunk ${chunk}` }
  const names = found.slice(0, 5).map(({ name }) => name)
  throw new ReportedFailure(
    `chunk ${chunk} needs one ${noun} to be joined, but wrote ${names.join(', ')}`,
    'name the file that every task writes with "file" or "extension"'
  )
}
