import { posix } from 'node:path'
import type { EngineDescription, ResultSet } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { comparePaths } from '../../model/paths.ts'
import { isMarker } from './input/file-names.ts'

// Engine descriptions, and result selection for assemblers.

export interface Parameter {
  readonly description: string
  readonly default?: unknown
  readonly [keyword: string]: unknown
}
type Parameters = Readonly<Record<string, Parameter>>

interface Description extends Pick<EngineDescription, 'name' | 'data' | 'summary' | 'alternatives'> {
  /** what it does, in lines of at most 100 characters */
  readonly about: string
  readonly params?: Parameters
  /** extra JSON Schema keywords for the parameter object */
  readonly rules?: Readonly<Record<string, unknown>>
  /** the `job run` options after --app APP */
  readonly example: string
}

/** Builds an engine's schema and help text. */
export function describe({ about, params = {}, rules, example, ...rest }: Description): EngineDescription {
  return {
    ...rest,
    paramsSchema: { type: 'object', properties: params, additionalProperties: false, ...rules },
    help: [about, listOf(params), `Example\n  nightshift job run --app APP ${example}`].join('\n\n')
  }
}

function listOf(params: Parameters): string {
  const names = Object.keys(params)
  if (names.length === 0) return 'Parameters: none'
  const width = Math.max(...names.map(name => name.length)) + 2
  const lines = Object.entries(params).map(([name, { description, default: defaultValue }]) => {
    const text = defaultValue === undefined ? description : `${description} (default ${textOf(defaultValue)})`
    const wrapped = text.match(/.{1,84}(?: |$)/g) ?? []
    return `  ${name.padEnd(width)}${wrapped.map(line => line.trim()).join(`\n${' '.repeat(width + 2)}`)}`
  })
  return `Parameters\n${lines.join('\n')}`
}

const textOf = (value: unknown): string => (typeof value === 'string' ? value : JSON.stringify(value))

/** JSON Schema of an output name. */
export const OUTPUT = { type: 'string', minLength: 1, maxLength: 255 } as const

/** Parameters of assemblers that take some files of each chunk. */
export const SELECTION = {
  file: {
    type: 'string',
    minLength: 1,
    maxLength: 1024,
    description: 'Path of the one file to take of every chunk; all in path order without "file" and "extension"'
  },
  extension: {
    type: 'string',
    minLength: 1,
    maxLength: 64,
    description: 'Take only files with this extension, such as ".csv"'
  },
  output: { ...OUTPUT, description: 'Name of the output; "result" with the extension of the first file if not given' }
} as const

/** The same for assemblers whose output may have another format than the results. */
export const FORMAT_SELECTION = {
  ...SELECTION,
  output: { ...OUTPUT, description: 'Name of the output; its extension says the format, else that of the results does' }
} as const

interface SelectedFile {
  readonly chunk: number
  readonly file: FileRef
}

/**
 * The result files that the parameters `file` and `extension` select, in chunk order, then path order.
 * @throws NS_E_ENGINE_FAILED when a chunk lacks the file
 */
export async function* selectFiles(
  results: ResultSet,
  params: Readonly<Record<string, unknown>>
): AsyncIterable<SelectedFile> {
  const { file: path, extension } = params as { file?: string; extension?: string }
  const suffix = extension === undefined ? '' : `.${extension.replace(/^\./, '')}`
  for await (const { chunk, files } of results.chunks()) {
    const taken = files
      .filter(file => path === undefined || file.path === path)
      .filter(file => file.path.toLowerCase().endsWith(suffix.toLowerCase()))
      .sort((a, b) => comparePaths(a.path, b.path))
    if (taken.length === 0 && (path ?? extension) !== undefined) throw missingResult(chunk, files, path ?? `*${suffix}`)
    for (const file of taken) yield { chunk, file }
  }
}

/**
 * An assembler that takes only some kinds of file must not drop the others unasked.
 * @param isTaken tells by its path whether the assembler takes a file
 * @throws NS_E_ENGINE_FAILED unless `file` or `extension` is given
 */
export function refuseDroppedFiles(
  chunk: number,
  paths: readonly string[],
  isTaken: (path: string) => boolean,
  params: Readonly<Record<string, unknown>>
): void {
  if ((params['file'] ?? params['extension']) !== undefined) return
  const dropped = paths.filter(path => !isTaken(path) && !isMarker(path))
  if (dropped.length === 0) return
  throw new NightshiftError(
    'NS_E_ENGINE_FAILED',
    `chunk ${chunk} wrote files that this assembler would leave out: ${dropped.slice(0, 5).join(', ')}`,
    { remedy: 'say which files to take with the parameter "extension" or "file", or keep all with "passthrough"' }
  )
}

function missingResult(chunk: number, files: readonly FileRef[], wanted: string): NightshiftError {
  const names = files.slice(0, 5).map(({ path }) => path)
  return new NightshiftError(
    'NS_E_ENGINE_FAILED',
    `chunk ${chunk} has no result file ${wanted}: it wrote ${names.join(', ') || 'no file'}`,
    { remedy: 'name a file that every task writes, or leave "file" and "extension" out' }
  )
}

/** The name of the output, by the parameters or the first selected file. */
export async function outputName(results: ResultSet, params: Readonly<Record<string, unknown>>): Promise<string> {
  if (typeof params['output'] === 'string') return params['output']
  for await (const { file } of selectFiles(results, params)) return `result${posix.extname(file.path)}`
  return 'result'
}
