import { createHash } from 'node:crypto'
import { NightshiftError } from '../model/errors.ts'
import type { FileRef } from '../model/files.ts'

/**
 * Passes content on if it has this hash. The last part waits for the check, since a reader that knows the size would
 * not wait for an error after it.
 * @param mismatch gives the error to throw otherwise
 */
export async function* withHashCheck(
  parts: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  sha256: string,
  mismatch: () => Promise<Error> | Error
): AsyncGenerator<Uint8Array> {
  const hash = createHash('sha256')
  let last: Uint8Array | undefined
  for await (const part of parts) {
    if (part.length === 0) continue
    hash.update(part)
    if (last !== undefined) yield last
    last = part
  }
  if (hash.digest('hex') !== sha256) throw await mismatch()
  if (last !== undefined) yield last
}

/** Passes a download on, and fails at its end unless it was this file. */
export async function* verifiedContent(
  parts: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  file: FileRef
): AsyncGenerator<Uint8Array> {
  const mismatch = (): Error =>
    new NightshiftError('NS_E_BLOB_CORRUPT', `${file.path} does not match its hash`, {
      remedy: 'fetch it again; if that fails too, run "nightshift doctor" on the coordinator'
    })
  let size = 0
  for await (const part of withHashCheck(parts, file.sha256, mismatch)) {
    size += part.length
    yield part
  }
  if (size !== file.size) throw mismatch()
}
