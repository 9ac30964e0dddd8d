import type { Transform } from 'node:stream'
import { constants, createZstdDecompress } from 'node:zlib'
import { NightshiftError } from '../model/errors.ts'

/** Some earlier releases of Node 26 stop after the first frame, or accept a truncated one, without an error. */
const MIN_NODE_VERSION = '26.10'

/**
 * A stream that decompresses any number of zstd frames, and fails on truncation and on trailing bytes.
 * @param windowBits caps the window, which the data chooses, and with it the decoder's memory
 */
export function zstdDecoder(windowBits: number): Transform {
  const version = process.versions.node
  if (version.localeCompare(MIN_NODE_VERSION, 'en', { numeric: true }) < 0)
    throw new NightshiftError('NS_E_PLATFORM', `Node ${version} does not read zstd reliably`, {
      remedy: `install Node ${MIN_NODE_VERSION} or later`
    })
  return createZstdDecompress({
    rejectGarbageAfterEnd: true,
    chunkSize: 256 * 1024,
    params: { [constants.ZSTD_d_windowLogMax]: windowBits }
  })
}
