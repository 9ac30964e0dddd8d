import { type Extract, extract } from 'tar-stream'
import { LIMITS } from '../model/limits.ts'

/** The part of the library that reads what stands before an entry. */
interface LongHeaders {
  readonly _header: { readonly type: string }
  readonly _gnuLongPath: string | null
  readonly _gnuLongLinkPath: string | null
  readonly _pax: { readonly path?: string; readonly linkpath?: string } | null
  _decodeLongHeader: (bytes: Uint8Array) => void
}

/** Bytes of long names and attributes: so many at once, and so many more with each entry. */
const MOST_HEADER_BYTES = LIMITS.tarHeaderBytes
const USUAL_HEADER_BYTES = 1024
/** Linux has no longer paths, and the time to tidy one grows with the square of its length. */
export const MOST_NAME_CHARS = LIMITS.tarPathChars

/**
 * Reads the entries of a tar. Attributes that an archive gives to all its entries are left out, as the library copies
 * them for each entry, and those of one entry are bounded, as it reads them in one go: a small archive with many would
 * keep this process busy for hours.
 */
export function tarReader(): Extract {
  const reader = extract() as Extract & LongHeaders
  const decode = reader._decodeLongHeader.bind(reader)
  let left = MOST_HEADER_BYTES
  reader.on('entry', ({ size }) => {
    // the library would wait for ever for the end of such an entry, and with it all who wait for their turn
    if (!Number.isInteger(size)) reader.destroy(new Error('the size of an entry is no number'))
    left = Math.min(MOST_HEADER_BYTES, left + USUAL_HEADER_BYTES)
  })
  reader._decodeLongHeader = bytes => {
    left -= bytes.byteLength
    if (left < 0) throw new Error('its names and attributes take too much room')
    if (reader._header.type !== 'pax-global-header') decode(bytes)
    const names = [reader._gnuLongPath, reader._gnuLongLinkPath, reader._pax?.path, reader._pax?.linkpath]
    if (names.some(name => (name?.length ?? 0) > MOST_NAME_CHARS))
      throw new Error(`it has a name of more than ${MOST_NAME_CHARS} characters`)
  }
  return reader
}
