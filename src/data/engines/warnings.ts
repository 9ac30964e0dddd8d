import { shortened } from '../../model/reasons.ts'

/** Tells the owner of the job of something that changes no value. For the rest, see losses.ts. */
export type Warn = (text: string) => void

/** A sandboxed engine, built in or not, warns with a line of stderr that starts with this. */
export const WARNING_MARK = 'nightshift-warning '

const MAX_WARNINGS = 20
const MAX_WARNING_CHARS = 500

/** The distinct warnings of one engine run. They are bounded, because the job record stores them. */
export class Warnings {
  readonly #texts = new Set<string>()
  readonly #onNew: Warn | undefined

  /** @param onNew receives each warning that is kept, as one line */
  constructor(onNew?: Warn) {
    this.#onNew = onNew
  }

  readonly warn: Warn = text => {
    if (this.#texts.size > MAX_WARNINGS) return
    const line = shortened(text, MAX_WARNING_CHARS)
      .replaceAll(/\p{Cc}+/gu, ' ')
      .trim()
    if (line === '' || this.#texts.has(line)) return
    const kept = this.#texts.size < MAX_WARNINGS ? line : `only the first ${MAX_WARNINGS} warnings are shown`
    this.#texts.add(kept)
    this.#onNew?.(kept)
  }

  get texts(): readonly string[] {
    return [...this.#texts]
  }
}

export function forwardWarnings(stderr: string, warn: Warn | undefined): void {
  for (const line of stderr.split('\n')) if (line.startsWith(WARNING_MARK)) warn?.(line.slice(WARNING_MARK.length))
}
