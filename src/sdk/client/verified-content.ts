import { createHash } from 'node:crypto'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'

/** Passes a download on, and fails at its end unless it was this file. */
export async function* verifiedContent(
  parts: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  file: FileRef
): AsyncGenerator<Uint8Array> {
  const hash = createHash('sha256')
  let size = 0
  for await (const part of parts) {
    size += part.length
    hash.update(part)
    yield part
  }
  if (size !== file.size || hash.digest('hex') !== file.sha256)
    throw new NightshiftError('NS_E_BLOB_CORRUPT', `${file.path} does not match its hash`, {
      remedy: 'fetch it again; if that fails too, run "nightshift doctor" on the coordinator'
    })
}
