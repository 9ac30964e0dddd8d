import { type ErrorCode, NightshiftError } from '../model/errors.ts'

/** Windows PowerShell saves text as UTF-16. */
const BYTE_ORDER_MARKS: Readonly<Record<string, string>> = { fffe: 'UTF-16LE', feff: 'UTF-16BE' }

/** The encoding that a byte order mark at the start declares. Undefined for UTF-8, with or without its mark. */
export function markedEncoding(bytes: Buffer): string | undefined {
  return BYTE_ORDER_MARKS[bytes.toString('hex', 0, 2)]
}

/**
 * Decodes UTF-8, or UTF-16 with a byte order mark, and drops the mark.
 * @throws `code` rather than replacing invalid bytes
 */
export function decodeText(bytes: Buffer, name: string, code: ErrorCode): string {
  const encoding = markedEncoding(bytes) ?? 'UTF-8'
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes)
  } catch (cause) {
    throw new NightshiftError(code, `${name} is not valid ${encoding}`, {
      remedy: 'save it as UTF-8; from Latin-1: iconv -f WINDOWS-1252 -t UTF-8 FILE > NEW',
      cause
    })
  }
}
