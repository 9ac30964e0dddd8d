import { fstatSync } from 'node:fs'
import type { FileHandle } from 'node:fs/promises'

const PART_BYTES = 1024 ** 2

/**
 * Reads a file into two buffers in turns, because allocating costs as much as hashing. A part is valid until the next
 * one is asked for.
 * @param range default: the rest of the file, which may then be a pipe
 */
export async function* readInTurns(
  file: FileHandle,
  range?: { readonly start: number; readonly end: number }
): AsyncGenerator<Uint8Array> {
  const bytes = Math.min(PART_BYTES, fstatSync(file.fd).size || PART_BYTES)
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
