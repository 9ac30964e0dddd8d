import { pino } from 'pino'
import { TokenBucket } from '../limits/rate.ts'
import { withoutControls } from './terminal-text.ts'

/** The part of pino that the project uses. Spelled out, as the published types cannot refer to a bundled package. */
export type Logger = Record<'debug' | 'info' | 'warn' | 'error', LogMethod>

interface LogMethod {
  (fields: object, message?: string, ...args: unknown[]): void
  (message: string, ...args: unknown[]): void
}

/** Characters of a log. It is often a file beside the database, and others can cause its lines at will. */
const CHARS = { perSecond: 2048, atOnce: 8 * 1024 * 1024 } as const

const LEFT_OUT = 'lines were left out, because there were too many'

/**
 * Writes JSON lines to stderr, because stdout is for results. Lines beyond a rate are only counted, but for debugging.
 * @param level one of pino's, or `silent`
 * @param write gets the lines instead
 */
export function createLogger(
  level: string,
  about: Readonly<Record<string, unknown>> = {},
  write: (line: string) => void = writeToStderr
): Logger {
  const options = { level, base: about, serializers: { err: pino.stdSerializers.err } }
  const whole = pino(options, { write })
  if (whole.isLevelEnabled('debug')) return whole
  const rate = new TokenBucket(CHARS.perSecond, CHARS.atOnce, Date.now())
  let leftOut = 0
  const writeInRate = (line: string): void => {
    if (!rate.tryTake(Date.now(), line.length)) {
      leftOut++
      return
    }
    if (leftOut > 0) whole.warn({ lines: leftOut }, LEFT_OUT)
    leftOut = 0
    write(line)
  }
  return pino(options, { write: writeInRate })
}

const openStderr = () => pino.destination({ dest: 2, sync: true })
let stderr = openStderr()

/** What strangers say is in the lines, and somebody may watch them at a terminal. */
function writeToStderr(line: string): void {
  try {
    stderr.write(withoutControls(line))
  } catch {
    // as on a full disk. The line is left out: the old stream would keep it, and all that follow, in memory
    stderr = openStderr()
  }
}

const PER_SECOND = 10
const BURST = 1000

/** A log for what peers can cause as often as they like: lines beyond a rate are only counted. */
export class NoteLog {
  readonly #log: Logger
  readonly #rate = new TokenBucket(PER_SECOND, BURST, Date.now())
  #leftOut = 0

  constructor(log: Logger) {
    this.#log = log
  }

  write(level: 'info' | 'warn', about: object, text: string): void {
    if (!this.#rate.tryTake(Date.now())) {
      this.#leftOut++
      return
    }
    if (this.#leftOut > 0) this.#log.warn({ lines: this.#leftOut }, LEFT_OUT)
    this.#leftOut = 0
    this.#log[level](about, text)
  }
}
