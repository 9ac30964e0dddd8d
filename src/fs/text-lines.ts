import { createReadStream } from 'node:fs'

/** The lines of a text file, and what follows the last of them unless it is empty. */
export function textLines(path: string): AsyncGenerator<string> {
  return linesIn(createReadStream(path, { encoding: 'utf8', highWaterMark: 1024 * 1024 }) as AsyncIterable<string>)
}

/**
 * Cuts text at newlines only: JSON may contain other separators of lines, and later versions of Node's own reader cut
 * there too.
 * @param check sees a line that has not ended yet, and may throw when it is too long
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
