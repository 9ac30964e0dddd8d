// Which input file a chunk came from, and results that are named after it. Workers learn neither.
import { NightshiftError } from './errors.ts'
import type { FileRef } from './files.ts'
import { type EngineChoice, isBuiltin, type JobSpec } from './job.ts'
import { pathProblem } from './paths.ts'
import type { ChunkRef } from './pending-hash.ts'

/** Undefined for a job without input, and for a chunk that a partitioner may have made of several files. */
export function inputPathOf(
  { source, partitioner }: JobSpec,
  { index, input }: { readonly index: number; readonly input: ChunkRef }
): string | undefined {
  if (input.key !== undefined) return input.key
  if (isBuiltin(partitioner, 'params')) return undefined
  if (isBuiltin(partitioner, 'passthrough')) return source[index]?.path
  return source[source.length === 1 ? 0 : (input.origin?.file ?? input.file ?? -1)]?.path
}

/** That of a compressed file includes the one before it, as in `.tar.gz`. A number, as in `frame.0001`, is none. */
const extensionOf = (path: string): string =>
  /(?<=[^/.])(\.[a-z]\w*(?=\.(gz|bz2|xz|zst)$))?\.(?!\d+$)[^./]+$/i.exec(path)?.[0] ?? ''
const stemOf = (path: string): string => path.slice(0, path.length - extensionOf(path).length)
const parentsOf = (path: string): readonly string[] =>
  [...path.matchAll(/\//g)].map(({ index }) => path.slice(0, index))

export const keepsNames = (assembler: EngineChoice): boolean =>
  ['passthrough', 'zip', 'tar'].some(name => isBuiltin(assembler, name))

/** @throws NS_E_CONFIG if the job names its results after its input files, and cannot for these */
export function checkResultNames(spec: JobSpec, source: readonly Pick<FileRef, 'path'>[]): void {
  if (spec.config.nameByInput !== true) return
  const refuse = (why: string, remedy: string): never => {
    throw new NightshiftError('NS_E_CONFIG', `--name-by-input ${why}`, { remedy: `${remedy}, or leave the option out` })
  }
  if (!isBuiltin(spec.partitioner, 'passthrough')) refuse('needs one chunk per file', 'use --partitioner passthrough')
  if (!keepsNames(spec.assembler)) refuse('needs separate results', 'use --assembler passthrough, zip or tar')
  if (source.length === 0 && (spec.dataSource ?? spec.inputFrom) === undefined)
    refuse('needs input files', 'give --input')
  const owners = new Map(source.map(({ path }) => [stemOf(path), path]))
  for (const { path } of source)
    // a result of several files is a directory
    for (const name of [stemOf(path), ...parentsOf(path)]) {
      const other = owners.get(name) ?? path
      if (other !== path)
        refuse(
          `would give the results of ${path} and ${other} one name, ${name}`,
          'rename one, or run them in two jobs'
        )
    }
}

/** Returns the function that gives a chunk's result files their names in the output. Call it in the order of chunks. */
export function resultNamer(spec: JobSpec): (chunk: number, files: readonly FileRef[]) => readonly FileRef[] {
  if (spec.config.nameByInput !== true || !keepsNames(spec.assembler)) return (_, files) => files
  const taken = new Set(spec.source.flatMap(({ path }) => [stemOf(path), ...parentsOf(path)]))
  return (chunk, files) => {
    const stem = stemOf(spec.source[chunk]?.path ?? '')
    const [only] = files
    const path = stem + extensionOf(only?.path ?? '')
    // as for the inputs a.wav and a.txt.wav; the directory is this chunk's alone
    const isFree = path === stem || (!taken.has(path) && pathProblem(path) === undefined)
    if (only === undefined || files.length > 1 || !isFree)
      return files.map(file => ({ ...file, path: `${stem}/${file.path}` }))
    taken.add(path)
    return [{ ...only, path }]
  }
}
