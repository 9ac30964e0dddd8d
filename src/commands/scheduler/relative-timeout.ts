import { Median } from '../../util/median.ts'

const MAX_SAMPLES = 101
/** Workers check timeouts this often, so a finer value would only cause more messages. */
const STEP_MS = 100

/** A timeout that is a multiple of the median running time of the latest successful commands. */
export class RelativeTimeout {
  /** undefined until a command has succeeded */
  ms: number | undefined
  readonly #factor: number
  readonly #median = new Median(MAX_SAMPLES)

  constructor(factor: number) {
    this.#factor = factor
  }

  recordSuccess(wallMs: number): void {
    this.#median.add(wallMs)
    const exactMs = this.#factor * this.#median.value
    this.ms = STEP_MS * Math.max(1, Math.ceil(exactMs / STEP_MS))
  }
}
