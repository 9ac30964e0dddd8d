import { buffer } from 'node:stream/consumers'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import { decodeText } from '../util/decode-text.ts'
import { linesIn } from './text-lines.ts'
import { fileBytes } from './read-file.ts'

/** Reads a user-supplied text file. It may be sent to peers, so the path is checked for other users' symlinks. */
export async function readUserTextFile(file: string): Promise<string> {
  const bytes = await buffer(fileBytes(file)).catch((error: unknown) => {
    throw error instanceof NightshiftError ? error : unreadable(file, error)
  })
  return decodeText(bytes, file, 'NS_E_INPUT_UNREADABLE')
}

/**
 * Yields the lines of an untrusted file without terminators, including an unterminated last line.
 * @throws `errorCode` for invalid UTF-8 or a line longer than `maxChars` characters
 */
export async function* readUntrustedLines(
  file: string,
  maxChars: number,
  errorCode: 'NS_E_LEDGER' | 'NS_E_RECEIPT'
): AsyncGenerator<string> {
  const check = (line: string): void => {
    if (line.length > maxChars)
      throw new NightshiftError(errorCode, `it has a line of more than ${maxChars} characters`)
  }
  try {
    yield* linesIn(decoded(fileBytes(file)), check)
  } catch (error) {
    if (error instanceof NightshiftError) throw error
    if (error instanceof TypeError) throw new NightshiftError(errorCode, 'it contains bytes that are not text')
    throw unreadable(file, error)
  }
}

async function* decoded(data: AsyncIterable<Uint8Array>): AsyncGenerator<string> {
  // fatal, because a replacement character would hide bytes that are not UTF-8
  const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })
  for await (const bytes of data) yield decoder.decode(bytes, { stream: true })
  yield decoder.decode()
}

export function unreadable(file: string, error: unknown): NightshiftError {
  return new NightshiftError('NS_E_INPUT_UNREADABLE', `cannot read ${file}: ${errorMessage(error)}`)
}
