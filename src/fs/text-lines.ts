import { createReadStream } from 'node:fs'

/** The lines of a text file, including an unterminated last line. */
export function textLines(path: string): AsyncGenerator<string> {
  return linesIn(createReadStream(path, { encoding: 'utf8', highWaterMark: 1024 * 1024 }) as AsyncIterable<string>)
}

/**
 * Splits on LF only. Newer versions of readline also split on Unicode line separators, which JSON may contain.
 * @param check called with the partial line; may throw if it is too long
 */
export async function* linesIn(
  texts: AsyncIterable<string>,
  check: (line: string) => void = () => undefined
): AsyncGenerator<string> {
  let line = ''
  for await (const text of texts) {
    const [first = '', ...others] = text.split('\n')
    line += first
    check(line)
    for (const next of others) {
      yield line
      line = next
    }
  }
  if (line !== '') yield line
}
