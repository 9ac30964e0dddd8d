import { appendFileSync, fstatSync } from 'node:fs'
import { createHash } from 'node:crypto'
import { type FileHandle, open } from 'node:fs/promises'
import { hashStream } from '../util/stream-hash.ts'
import { WriteBehind } from './write-behind.ts'

const HASH_BYTES = 1024 ** 2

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

/**
 * Reads a file into two buffers in turns, because allocating costs as much as hashing. A part is valid until the next
 * one is asked for.
 * @param range default: the rest of the file, which may then be a pipe
 */
export async function* readInTurns(
  file: FileHandle,
  range?: { readonly start: number; readonly end: number }
): AsyncGenerator<Uint8Array> {
  const bytes = Math.min(HASH_BYTES, fstatSync(file.fd).size || HASH_BYTES)
  let [buffer, other] = [Buffer.allocUnsafeSlow(bytes), Buffer.allocUnsafeSlow(bytes)]
  let position = range?.start ?? 0
  const read = (into: Buffer): Promise<{ readonly bytesRead: number }> => {
    const reading = file.read(into, 0, Math.min(bytes, (range?.end ?? Infinity) - position), range && position)
    // it is awaited late, or never if the reader stops
    reading.catch(() => undefined)
    return reading
  }
  for (let reading = read(buffer); ; [buffer, other] = [other, buffer]) {
    const { bytesRead } = await reading
    if (bytesRead === 0) return
    position += bytesRead
    reading = read(other)
    yield buffer.subarray(0, bytesRead)
  }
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

/** Appends a stream to a file, and returns the hex SHA-256 of what was appended. */
export async function appendHashing(
  fd: number,
  source: AsyncIterable<Uint8Array> | Iterable<Uint8Array>
): Promise<string> {
  const behind = new WriteBehind(fd)
  return await hashStream(async add => {
    for await (const part of source) {
      await add(part)
      // Unlike `write`, it handles short writes, as on a full disk. The thread pool costs more than so small a write.
      appendFileSync(fd, part)
      behind.noteWritten(part.length)
    }
  }).finally(async () => await behind.settle())
}
