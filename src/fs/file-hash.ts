import { appendFile, appendFileSync } from 'node:fs'
import { createHash } from 'node:crypto'
import { type FileHandle, open } from 'node:fs/promises'
import { promisify } from 'node:util'
import { hashStream } from '../util/stream-hash.ts'
import { readInTurns } from './read-in-turns.ts'
import { WriteBehind } from './write-behind.ts'

/** The hex SHA-256 of a file. */
export async function fileSha256(
  path: string,
  signal?: AbortSignal,
  opener: (path: string) => Promise<FileHandle> = open
): Promise<string> {
  const hash = createHash('sha256')
  await using file = await opener(path)
  for await (const part of readInTurns(file)) {
    signal?.throwIfAborted()
    hash.update(part)
  }
  signal?.throwIfAborted()
  return hash.digest('hex')
}

/** The hex SHA-256 of a stream. */
export async function sha256Of(source: AsyncIterable<Uint8Array>, signal?: AbortSignal): Promise<string> {
  return await hashStream(async add => {
    for await (const part of source) {
      signal?.throwIfAborted()
      await add(part)
    }
  })
}

type Parts = AsyncIterable<Uint8Array> | Iterable<Uint8Array>

/** The hashing thread works one part behind, so it gains little on a shorter stream. */
const MIN_THREADED_BYTES = 8 * 1024 ** 2
/** The thread pool costs more than a smaller write. */
const MIN_POOLED_BYTES = 256 * 1024
const appendInPool = promisify(appendFile)

/**
 * Appends a stream to a file, and returns the hex SHA-256 of what was appended. One of the two runs on another core.
 * @param size of the stream
 */
export async function appendHashing(fd: number, source: Parts, size: number): Promise<string> {
  return await (size < MIN_THREADED_BYTES ? appendShort : appendLong)(fd, source)
}

async function appendShort(fd: number, source: Parts): Promise<string> {
  const hash = createHash('sha256')
  for await (const part of source) {
    const writing = part.length < MIN_POOLED_BYTES ? appendFileSync(fd, part) : appendInPool(fd, part)
    hash.update(part)
    await writing
  }
  return hash.digest('hex')
}

async function appendLong(fd: number, source: Parts): Promise<string> {
  const behind = new WriteBehind(fd)
  return await hashStream(async add => {
    for await (const part of source) {
      await add(part)
      // Unlike `write`, it handles short writes, as on a full disk.
      appendFileSync(fd, part)
      behind.noteWritten(part.length)
    }
  }).finally(async () => await behind.settle())
}
