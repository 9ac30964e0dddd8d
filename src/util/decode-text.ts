import { isUtf8 } from 'node:buffer'
import { type ErrorCode, NightshiftError } from '../model/errors.ts'

/** Windows PowerShell saves text as UTF-16. */
const BYTE_ORDER_MARKS: Readonly<Record<string, string>> = { fffe: 'UTF-16LE', feff: 'UTF-16BE' }

/**
 * Decodes UTF-8, or UTF-16 with a byte order mark, and drops the mark.
 * @throws `code` rather than replacing invalid bytes
 */
export function decodeText(bytes: Buffer, name: string, code: ErrorCode): string {
  const encoding = BYTE_ORDER_MARKS[bytes.toString('hex', 0, 2)] ?? 'UTF-8'
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes)
  } catch (cause) {
    throw new NightshiftError(code, `${name} is not valid ${encoding}`, {
      remedy: 'save it as UTF-8; from Latin-1: iconv -f WINDOWS-1252 -t UTF-8 FILE > NEW',
      cause
    })
  }
}

/** Western European text has at most this many accented letters in a row. Other legacy encodings have whole words. */
const MAX_LATIN_RUN = 3

/** Like `decodeText`, but also reads Latin-1 and Windows-1252, as older editors save it. */
export function decodeLegacyText(bytes: Buffer, name: string, code: ErrorCode): string {
  if (isUtf8(bytes) || bytes.toString('hex', 0, 2) in BYTE_ORDER_MARKS) return decodeText(bytes, name, code)
  return bytes.toString('latin1').replaceAll(/[\u0080-\u00ff]+/g, run => {
    const raw = Buffer.from(run, 'latin1')
    if (isUtf8(raw) || raw.length > MAX_LATIN_RUN) return decodeText(raw, name, code)
    // Node's shortcut for whole buffers reads this encoding as Latin-1
    return new TextDecoder('windows-1252').decode(raw, { stream: true })
  })
}
