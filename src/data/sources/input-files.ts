import { access, constants, type FileHandle, mkdtemp, open, rmdir, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { addAbortSignal, type Readable } from 'node:stream'
import type { ByteRange, SourceFile } from '../../model/block.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { LIMITS } from '../../model/limits.ts'
import { checkRelativePath } from '../../model/paths.ts'
import type { BlobStore } from '../../model/services.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { fileBytes } from '../../fs/read-file.ts'
import { type DirectoryFile, listDirectoryFiles } from '../../fs/list-files.ts'

/** Input files that can be read until `close`. */
interface OpenSource {
  readonly files: readonly SourceFile[]
  readonly close: () => Promise<void>
}

interface SourceOptions {
  readonly signal?: AbortSignal
  /** read for the address `-`; default: that of this process */
  readonly stdin?: Readable
}

const REASONS: Readonly<Record<string, string>> = {
  ENOENT: 'it does not exist',
  EACCES: 'permission denied',
  ELOOP: 'a symlink points back to itself',
  ENOSPC: 'no space is left to spool it'
}

/**
 * Opens what a command reads on its own machine: FILE, all files below DIR in order of their paths, or `-` for stdin.
 *
 * @throws NS_E_INPUT_UNREADABLE with the address and the reason
 */
export async function openSource(address: string, options: SourceOptions = {}): Promise<OpenSource> {
  try {
    if (address === '-') return await openStandardInput(options)
    return { files: await listFiles(address), close: async () => {} }
  } catch (error) {
    if (options.signal?.aborted === true) throw error
    const reason = REASONS[(error as NodeJS.ErrnoException).code ?? ''] ?? errorMessage(error)
    throw new NightshiftError(
      'NS_E_INPUT_UNREADABLE',
      `cannot read the input ${address === '-' ? 'from stdin' : address}: ${reason}`,
      { remedy: 'check the path, and that this user may read it', cause: error }
    )
  }
}

/** Standard input as one file, copied to disk first so that it can be read more than once. */
async function openStandardInput({ stdin = process.stdin, signal }: SourceOptions): Promise<OpenSource> {
  const copy = await openUnlinkedFile()
  try {
    await writeFile(copy, signal === undefined ? stdin : addAbortSignal(signal, stdin))
    const { size } = await copy.stat()
    return {
      files: [{ path: 'stdin', size, open: range => readCopy(copy, size, range) }],
      close: async () => await copy.close()
    }
  } catch (error) {
    await copy.close()
    throw error
  }
}

/** Unlinks the file immediately, so nothing remains even if the process is killed. */
async function openUnlinkedFile(): Promise<FileHandle> {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-stdin-'))
  const file = join(dir, 'stdin')
  try {
    return await open(file, 'wx+', 0o600)
  } finally {
    // no recursive `rm`: an embedding program's `TMPDIR` may let other users swap the directory (TOCTOU)
    await removeFile(file)
    await rmdir(dir)
  }
}

const READ_BYTES = 256 * 1024

/** Uses positional reads, since an abandoned stream would close the shared handle. */
async function* readCopy(
  file: FileHandle,
  size: number,
  { start = 0, end = size }: ByteRange = {}
): AsyncIterable<Uint8Array> {
  const last = Math.min(end, size)
  for (let position = start; position < last;) {
    const buffer = Buffer.allocUnsafe(Math.min(READ_BYTES, last - position))
    const { bytesRead } = await file.read(buffer, 0, buffer.length, position)
    if (bytesRead === 0) return
    position += bytesRead
    yield buffer.subarray(0, bytesRead)
  }
}

/** File manager metadata, on which an app would fail. */
const OS_METADATA_FILES: ReadonlySet<string> = new Set(['.DS_Store', 'Thumbs.db', 'desktop.ini'])

async function listFiles(path: string): Promise<SourceFile[]> {
  const info = await stat(path)
  if (!info.isDirectory() && !info.isFile()) throw new Error('it is neither a file nor a directory')
  if (info.isFile()) {
    await access(path, constants.R_OK)
    return [sourceFile({ path: checkRelativePath(basename(path)), hostPath: path, size: info.size })]
  }
  const files = await listDirectoryFiles(path, {
    ignored: OS_METADATA_FILES,
    maxFiles: LIMITS.inputFiles,
    allowsExternal: true
  })
  if (files.length === 0) throw new Error('the directory holds no file')
  if (files.length > LIMITS.inputFiles) throw new Error(`it holds more than ${LIMITS.inputFiles} files`)
  return files.map(sourceFile)
}

function sourceFile(file: DirectoryFile): SourceFile {
  return { ...file, open: range => readRange(file.hostPath, file.size, range) }
}

async function* readRange(
  path: string,
  size: number,
  { start = 0, end = size }: ByteRange = {}
): AsyncIterable<Uint8Array> {
  const last = Math.min(end, size) - 1
  if (start <= last) yield* fileBytes(path, { start, end: last, highWaterMark: READ_BYTES })
}

/** Input files that are in a blob store. Throws NS_E_PATH_UNSAFE. */
export function blobSource(blobs: BlobStore, refs: readonly FileRef[]): SourceFile[] {
  return refs.map(({ path, size, sha256 }) => ({
    path: checkRelativePath(path),
    size,
    open: range => blobs.open(sha256, range)
  }))
}

/** The input of a job without input: one empty file, which gives partitioners something to pass on. */
export function bypassSource(): SourceFile[] {
  return [{ path: 'data.bin', size: 0, open: nothing }]
}

async function* nothing(): AsyncIterable<Uint8Array> {}
