import { appendFileSync, fstatSync } from 'node:fs'
import { createHash } from 'node:crypto'
import { type FileHandle, open } from 'node:fs/promises'
import { hashStream } from '../util/stream-hash.ts'

const HASH_BYTES = 1024 ** 2

/** The hex SHA-256 of a file. Reuses two buffers, because allocating costs as much as hashing. */
export async function fileSha256(
  path: string,
  signal?: AbortSignal,
  opener: (path: string) => Promise<FileHandle> = open
): Promise<string> {
  const hash = createHash('sha256')
  await using file = await opener(path)
  const bytes = Math.min(HASH_BYTES, fstatSync(file.fd).size || HASH_BYTES)
  let [buffer, other] = [Buffer.allocUnsafeSlow(bytes), Buffer.allocUnsafeSlow(bytes)]
  let reading = file.read(buffer)
  for (;;) {
    const { bytesRead } = await reading
    signal?.throwIfAborted()
    if (bytesRead === 0) return hash.digest('hex')
    reading = file.read(other)
    hash.update(buffer.subarray(0, bytesRead))
    ;[buffer, other] = [other, buffer]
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
  return await hashStream(async add => {
    for await (const part of source) {
      await add(part)
      // Unlike `write`, it handles short writes, as on a full disk. The thread pool costs more than so small a write.
      appendFileSync(fd, part)
    }
  })
}
