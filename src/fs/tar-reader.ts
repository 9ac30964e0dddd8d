import { type Extract, extract } from 'tar-stream'
import { LIMITS } from '../model/limits.ts'

/** The tar-stream internals that decode extended headers. */
interface LongHeaders {
  readonly _header: { readonly type: string }
  readonly _gnuLongPath: string | null
  readonly _gnuLongLinkPath: string | null
  readonly _pax: { readonly path?: string; readonly linkpath?: string } | null
  _decodeLongHeader: (bytes: Uint8Array) => void
}

/** Byte budget for extended headers: the burst size, and the refill per entry. */
const MAX_HEADER_BYTES = LIMITS.tarHeaderBytes
const HEADER_BYTES_PER_ENTRY = 1024
/** Linux allows no longer path, and normalizing one takes quadratic time. */
export const MAX_TAR_PATH_CHARS = LIMITS.tarPathChars

/**
 * A tar extractor hardened against CPU exhaustion. Drops global PAX headers, which tar-stream copies for every entry,
 * and bounds per-entry headers, which it parses synchronously.
 */
export function tarReader(): Extract {
  const reader = extract() as Extract & LongHeaders
  const decode = reader._decodeLongHeader.bind(reader)
  let left = MAX_HEADER_BYTES
  reader.on('entry', ({ size }) => {
    // tar-stream would wait indefinitely for the entry to end, blocking everything queued behind it.
    if (!Number.isInteger(size)) reader.destroy(new Error('the size of an entry is no number'))
    left = Math.min(MAX_HEADER_BYTES, left + HEADER_BYTES_PER_ENTRY)
  })
  reader._decodeLongHeader = bytes => {
    left -= bytes.byteLength
    if (left < 0) throw new Error('its names and attributes take too much room')
    if (reader._header.type !== 'pax-global-header') decode(bytes)
    const names = [reader._gnuLongPath, reader._gnuLongLinkPath, reader._pax?.path, reader._pax?.linkpath]
    if (names.some(name => (name?.length ?? 0) > MAX_TAR_PATH_CHARS))
      throw new Error(`it has a name of more than ${MAX_TAR_PATH_CHARS} characters`)
  }
  return reader
}
