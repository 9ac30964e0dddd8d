import { StringDecoder } from 'node:string_decoder'
import type { ContentRef, OutputTail } from '../../model/command.ts'

/** One stream of an attempt, of which a job's log has the start. */
export class LoggedStream {
  readonly #decoder = new StringDecoder()
  #size = 0

  /** The text of these bytes that the log does not have yet. */
  add({ offset, data }: OutputTail): string {
    const bytes = Buffer.from(data, 'base64')
    const gap = offset > this.#size ? `[${offset - this.#size} bytes, not logged]\n` : ''
    const text = this.#decoder.write(bytes.subarray(Math.max(0, this.#size - offset)))
    this.#size = Math.max(this.#size, offset + bytes.length)
    return gap + text
  }

  /** The rest of the text, once the attempt has ended. Of output too large to be inline, only `last` is kept. */
  end(content: ContentRef, last: OutputTail = { offset: content.size, data: '' }): string {
    const tail = 'data' in content ? { offset: 0, data: content.data } : last
    return this.add(tail) + this.#decoder.end()
  }
}
