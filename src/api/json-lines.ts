import { finished, type Readable } from 'node:stream'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import { ByteQueue } from '../util/byte-queue.ts'

const NEWLINE = 0x0a

/**
 * Passes on each line of a request body as it arrives. After an error the rest is discarded, so that the client still
 * receives the response.
 * @throws NS_E_USAGE, NS_E_TOO_LARGE, or what `onValue` throws
 */
export async function readJsonLines(
  body: Readable,
  maxBytes: number,
  onValue: (value: unknown) => void
): Promise<void> {
  const line = new ByteQueue()
  const append = (bytes: Buffer): void => {
    line.append(bytes)
    if (line.length > maxBytes) throw new NightshiftError('NS_E_TOO_LARGE', 'a line of the request body is too large')
  }
  const endLine = (): void => {
    if (line.length > 0) onValue(parseLine(line.takeAll().toString()))
  }
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  const take = (bytes: Buffer): void => {
    try {
      let start = 0
      for (let end = bytes.indexOf(NEWLINE); end >= 0; end = bytes.indexOf(NEWLINE, start)) {
        append(bytes.subarray(start, end))
        endLine()
        start = end + 1
      }
      append(bytes.subarray(start))
    } catch (error) {
      body.off('data', take).resume()
      reject(error)
    }
  }
  finished(body.on('data', take), error => (error ? reject(error) : resolve()))
  await promise
  endLine()
}

function parseLine(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch (error) {
    throw new NightshiftError('NS_E_USAGE', `a line of the request body is not JSON: ${errorMessage(error)}`, {
      remedy: 'send one JSON object per line'
    })
  }
}
