import { type SchemaOptions, type TUnsafe, Type } from '@sinclair/typebox'
import { Buffer } from '#buffer'
import { createSha256 } from '#crypto'
import { errorMessage } from './errors.ts'
import { LIMITS } from './limits.ts'
import { checkRelativePath, comparePaths, pathProblem } from './paths.ts'

/** One file of a bundle or a result. */
export interface FileRef {
  /** relative, `/`-separated */
  readonly path: string
  readonly size: number
  readonly sha256: string
}

/** An output of a job. One of `map` that has `changed` since its commit cannot be read any more. */
export type ResultFileRef = FileRef & { readonly changed?: true }

// shared schema fields

/** Blobs are keyed by their hex SHA-256. */
export const BLOB_KEY = /^[0-9a-f]{64}$/
/** hex */
export const Sha256 = Type.String({ pattern: BLOB_KEY.source })
export const PeerId = Type.String({ minLength: 1, maxLength: 128 })
export const Count = Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER })
/** schema option that forbids unknown properties */
export const closed = { additionalProperties: false }

/** a string enum */
export const Choice = <const T extends string>(texts: readonly T[], options?: SchemaOptions): TUnsafe<T> =>
  Type.Unsafe<T>(
    Type.Union(
      texts.map(text => Type.Literal(text)),
      options
    )
  )

export const FileRefSchema = Type.Object(
  { path: Type.String({ minLength: 1, maxLength: 1024 }), size: Type.Integer({ minimum: 0 }), sha256: Sha256 },
  closed
)

/** The result of one run. Honest runs of a deterministic app have equal ones. */
interface RunResult {
  readonly exitCode: number
  readonly files: readonly FileRef[]
}

/**
 * Hex SHA-256 of a result: a tag, the exit code and the number of files (32 bits
 * each), then for every file, ordered by path, the length of the path in bytes (32
 * bits), the path, the size (64 bits) and the 32 bytes of its SHA-256. Numbers are
 * big-endian.
 */
export function resultHash({ exitCode, files }: RunResult): string {
  const hash = createSha256().update('nightshift/result/1\0').update(uint32(exitCode)).update(uint32(files.length))
  for (const file of [...files].sort((a, b) => comparePaths(a.path, b.path))) {
    const path = Buffer.from(file.path)
    hash.update(uint32(path.length)).update(path).update(uint64(file.size)).update(Buffer.from(file.sha256, 'hex'))
  }
  return hash.digest('hex')
}

function uint32(value: number): Buffer {
  const bytes = Buffer.alloc(4)
  bytes.writeUInt32BE(value >>> 0)
  return bytes
}

function uint64(value: number): Buffer {
  const bytes = Buffer.alloc(8)
  bytes.writeBigUInt64BE(BigInt(value))
  return bytes
}

/**
 * Hex SHA-256 of an app's files. Apps with equal content have equal keys, whatever their names.
 */
export function bundleKey(files: readonly FileRef[]): string {
  const sorted = [...files].sort((a, b) => comparePaths(a.path, b.path))
  return createSha256()
    .update(JSON.stringify(sorted.map(({ path, sha256, size }) => ({ path, sha256, size }))))
    .digest('hex')
}

/** Limits of one result. `outputFiles` also bounds its directories. */
interface FileListBounds {
  readonly outputFiles: number
  readonly outputBytes: number
}

/**
 * Validates a result's file list: limits, path traversal, duplicates and file/directory conflicts. Returns the
 * problem, or undefined if the files are safe to write.
 */
export function fileListProblem(files: readonly FileRef[], bounds: FileListBounds): string | undefined {
  if (files.length > bounds.outputFiles) return `lists ${files.length} files, ${bounds.outputFiles} are allowed`
  const bytes = totalSize(files)
  if (bytes > bounds.outputBytes) return `lists ${bytes} bytes, ${bounds.outputBytes} are allowed`
  const excess = excessOfChars(files)
  if (excess !== undefined) return excess
  const paths = new Set<string>()
  for (const { path } of files) {
    let safe: string
    try {
      safe = checkRelativePath(path)
    } catch (error) {
      return `lists an unsafe path: ${errorMessage(error)}`
    }
    // sandboxes get the unnormalized path, which may be longer
    const problem = safe === path ? undefined : pathProblem(path)
    if (problem !== undefined) return `lists an unsafe path: one that ${problem}`
    if (paths.has(safe)) return `lists the path ${JSON.stringify(safe)} twice`
    paths.add(safe)
  }
  // keep a stack of prefixes in sort order; looking up every ancestor of every path would take seconds
  const before: string[] = []
  for (const path of [...paths].sort(comparePaths)) {
    while (before.length > 0 && !path.startsWith(before.at(-1) ?? '')) before.pop()
    const dir = before.find(({ length }) => path[length] === '/')
    if (dir !== undefined) return `lists ${JSON.stringify(dir)} both as a file and as a directory`
    before.push(path)
  }
  return excessOfDirs(files, bounds.outputFiles)
}

/** Describes the path limit that a result exceeds, if any. */
export function excessOfPaths(files: readonly FileRef[], maxDirs: number): string | undefined {
  return excessOfChars(files) ?? excessOfDirs(files, maxDirs)
}

function excessOfChars(files: readonly FileRef[]): string | undefined {
  const chars = files.reduce((sum, { path }) => sum + path.length, 0)
  const max = LIMITS.resultPathChars
  return chars > max ? `has ${chars} characters in its paths, ${max} are allowed` : undefined
}

function excessOfDirs(files: readonly FileRef[], maxDirs: number): string | undefined {
  // each directory costs space and time, and a short list can imply millions
  const dirs = countImpliedDirs(files.map(({ path }) => path))
  return dirs > maxDirs ? `has ${dirs} directories, ${maxDirs} are allowed` : undefined
}

/** Number of distinct directories that these paths imply. */
export function countImpliedDirs(paths: readonly string[]): number {
  let count = 0
  let last = ''
  // sorting makes a directory's descendants contiguous
  for (const path of paths.toSorted(comparePaths)) {
    let at = 0
    while (at < path.length && path[at] === last[at]) at++
    for (; at < path.length; at++) if (path[at] === '/') count++
    last = path
  }
  return count
}

/** Reads content whose size the caller has bounded. */
export async function allBytes(data: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const parts: Uint8Array[] = []
  for await (const part of data) parts.push(part)
  return Buffer.concat(parts)
}

export function totalSize(files: readonly { readonly size: number }[]): number {
  return files.reduce((sum, { size }) => sum + size, 0)
}
