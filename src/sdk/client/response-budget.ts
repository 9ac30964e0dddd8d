import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'

/** Budget for one response or stream item: over twice the longest file list of a task. */
export const RESPONSE_BUDGET_BYTES = LIMITS.responseBytes
/** Budget for all pages of a list, or all files of a job: about a million files. */
export const LIST_BUDGET_BYTES = LIMITS.listResponseBytes

/** Memory overhead of a parsed value or a buffered text fragment. */
const VALUE_BYTES = 32
const [BLANK, QUOTE, COMMA, COLON, LIST, BACKSLASH, OBJECT] = [0x20, 0x22, 0x2c, 0x3a, 0x5b, 0x5c, 0x7b]

/**
 * Bounds the memory that an untrusted coordinator's responses can use. JSON is charged before parsing, by length and
 * by value count, because an array of empty objects takes twenty times its length.
 */
export class ResponseBudget {
  readonly #maxBytes: number
  #bytes = 0
  /** scanner state at the end of the last fragment */
  #state: 'outside' | 'in text' | 'escaped' = 'outside'

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes
  }

  /**
   * Charges a JSON text or fragment to the budget.
   * @param extraBytes additional memory retained with it
   * @throws NS_E_TOO_LARGE if the budget is exceeded
   */
  take(text: string, extraBytes = 0): void {
    if (this.#maxBytes === Infinity) return
    // One non-Latin-1 character makes the whole string use two bytes per character.
    this.#bytes += 2 * text.length + this.#countValues(text) * VALUE_BYTES + extraBytes
    if (this.#bytes <= this.#maxBytes) return
    throw new NightshiftError(
      'NS_E_TOO_LARGE',
      `the coordinator's response would take more than ${this.#maxBytes / 1024 ** 2} MiB of memory`,
      { remedy: 'request fewer items, write fewer files per job, or contact the operator of the coordinator' }
    )
  }

  /** Ignores punctuation inside strings, or any user could push other users' lists over the budget. */
  #countValues(piece: string): number {
    let [values, state] = [1, this.#state]
    for (let at = 0; at < piece.length; at++) {
      const char = piece.charCodeAt(at)
      // A string cannot span lines, and the next line may be parsed separately.
      if (char < BLANK) state = 'outside'
      else if (state === 'escaped') state = 'in text'
      else if (state === 'in text') state = char === QUOTE ? 'outside' : char === BACKSLASH ? 'escaped' : state
      else if (char === QUOTE) state = 'in text'
      else if (char === COMMA || char === COLON || char === LIST || char === OBJECT) values++
    }
    this.#state = state
    return values
  }

  /** Call when the charged data is no longer retained. */
  clear(): void {
    this.#bytes = 0
  }
}
