import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'

/** For one answer, or one item of a lasting one: more than twice the longest list of a task's files, bytes. */
export const ANSWER_BYTES = LIMITS.responseBytes
/** For all pages of a list, and for all files of a job: about a million of those, bytes. */
export const LIST_BYTES = LIMITS.listResponseBytes

/** What a value takes beside its text, and so does a piece of text that waits to be joined, bytes. */
const VALUE_BYTES = 32
const [BLANK, QUOTE, COMMA, COLON, LIST, BACKSLASH, OBJECT] = [0x20, 0x22, 0x2c, 0x3a, 0x5b, 0x5c, 0x7b]

/**
 * The memory that a coordinator of others may take with what it says. Text is counted before it is parsed, and its
 * length alone says too little: a list of empty objects takes twenty times as much.
 */
export class AnswerRoom {
  readonly #mostBytes: number
  #bytes = 0
  /** where the last piece has ended */
  #place: 'outside' | 'in text' | 'escaped' = 'outside'

  constructor(mostBytes: number) {
    this.#mostBytes = mostBytes
  }

  /**
   * @param moreBytes what is kept beside it
   * @throws NS_E_TOO_LARGE when this JSON, or piece of it, does not fit any more
   */
  take(text: string, moreBytes = 0): void {
    if (this.#mostBytes === Infinity) return
    // one letter that is not Latin makes all others take two bytes too
    this.#bytes += 2 * text.length + this.#valuesIn(text) * VALUE_BYTES + moreBytes
    if (this.#bytes <= this.#mostBytes) return
    throw new NightshiftError(
      'NS_E_TOO_LARGE',
      `what the coordinator answers would take more than ${this.#mostBytes / 1024 ** 2} MiB of memory`,
      { remedy: 'ask for less at once, or let a job make fewer files; else tell the operator of the coordinator' }
    )
  }

  /** Not the signs within texts: any user of the coordinator could make the lists of all others too long with them. */
  #valuesIn(piece: string): number {
    let [values, place] = [1, this.#place]
    for (let at = 0; at < piece.length; at++) {
      const char = piece.charCodeAt(at)
      // no text goes on in the next line, which may be parsed by itself
      if (char < BLANK) place = 'outside'
      else if (place === 'escaped') place = 'in text'
      else if (place === 'in text') place = char === QUOTE ? 'outside' : char === BACKSLASH ? 'escaped' : place
      else if (char === QUOTE) place = 'in text'
      else if (char === COMMA || char === COLON || char === LIST || char === OBJECT) values++
    }
    this.#place = place
    return values
  }

  /** What was taken is not kept any more. */
  clear(): void {
    this.#bytes = 0
  }
}
