import { pino } from 'pino'
import { TokenBucket } from './limits/rate.ts'
import { withoutControls } from './terminal-text.ts'

/** The part of pino that the project uses. Spelled out, as the published types cannot refer to a bundled package. */
export type Logger = Record<'debug' | 'info' | 'warn' | 'error', LogMethod>

interface LogMethod {
  (fields: object, message?: string, ...args: unknown[]): void
  (message: string, ...args: unknown[]): void
}

/** Rate limit in characters. The log often shares a disk with the database, and peers can trigger lines at will. */
const CHAR_RATE = { perSecond: 2048, burst: 8 * 1024 * 1024 } as const

const DROPPED_MESSAGE = 'lines were left out, because there were too many'

/**
 * Logs JSON lines to stderr; stdout is for results. Except at debug level, lines over the rate limit are dropped and
 * counted.
 * @param level a pino level, or `silent`
 * @param write replaces stderr
 */
export function createLogger(
  level: string,
  context: Readonly<Record<string, unknown>> = {},
  write: (line: string) => void = writeToStderr
): Logger {
  const options = { level, base: context, serializers: { err: pino.stdSerializers.err } }
  const unlimited = pino(options, { write })
  if (unlimited.isLevelEnabled('debug')) return unlimited
  const rate = new TokenBucket(CHAR_RATE.perSecond, CHAR_RATE.burst, Date.now())
  let dropped = 0
  const writeLimited = (line: string): void => {
    if (!rate.tryTake(Date.now(), line.length)) {
      dropped++
      return
    }
    if (dropped > 0) unlimited.warn({ lines: dropped }, DROPPED_MESSAGE)
    dropped = 0
    write(line)
  }
  return pino(options, { write: writeLimited })
}

const openStderr = () => pino.destination({ dest: 2, sync: true })
let stderr = openStderr()

/** Escapes control characters, since lines contain untrusted text and may reach a terminal. */
function writeToStderr(line: string): void {
  try {
    stderr.write(withoutControls(line))
  } catch {
    // For example, a full disk. Drop the line and reopen, or the stream would buffer all further lines.
    stderr = openStderr()
  }
}
