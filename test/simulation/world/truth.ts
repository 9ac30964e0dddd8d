import { createHash } from 'node:crypto'
import { type FileRef, resultHash } from '../../../src/model/files.ts'

/** What the app of a simulated job does. */
export interface AppShape {
  /** milliseconds a chunk takes on a machine of speed 1 */
  readonly taskMs: number
  /** result files of each chunk */
  readonly files: number
  /** Bytes per file. Small files are inlined in messages. */
  readonly fileBytes: number
  readonly inputBytes: number
  /** chunks with the same number modulo this have the same result */
  readonly distinct: number
  /** chunks on which the app itself fails, everywhere */
  readonly broken: ReadonlySet<number>
  /** the job whose inputs and results this one has too */
  readonly sameAs?: string
  /** it runs warm, and keeps no state */
  readonly isWarm?: boolean
  /** How results are compared; bitwise if unset. With a result checker, correct results have several variants. */
  readonly judged?: 'fuzzy' | 'self-checked'
}

const VARIANTS = 3

export interface ResultContent {
  readonly value: string
  readonly files: readonly FileRef[]
}

const cache = new Map<string, ResultContent>()

/** A chunk's correct result, or one variant of it. */
export function correctResult(jobId: string, chunk: number, app: AppShape, variant = 0): ResultContent {
  const which = app.judged === undefined ? 0 : variant % VARIANTS
  return content(`truth ${app.sameAs ?? jobId} ${chunk % app.distinct}${which === 0 ? '' : ` variant ${which}`}`, app)
}

export function isRight(jobId: string, chunk: number, app: AppShape, value: string | undefined): boolean {
  return Array.from({ length: VARIANTS }, (_, variant) => correctResult(jobId, chunk, app, variant).value).includes(
    value ?? ''
  )
}

/** The result checker's verdict on one or two results. It cannot read some wrong ones. */
export function simulatedCheckerVerdict(
  jobId: string,
  chunk: number,
  app: AppShape,
  values: readonly string[]
): 'yes' | 'no' | 'failed' {
  const wrong = values.filter(value => !isRight(jobId, chunk, app, value))
  // the built-in comparator calls an unreadable result different
  if (app.judged !== undefined && wrong.some(value => Number.parseInt(value[0] ?? '', 16) < 4)) return 'failed'
  return wrong.length === 0 ? 'yes' : 'no'
}

/** A wrong result, identical for all callers that pass the same `about`. */
export function forgedResult(about: string, jobId: string, chunk: number, app: AppShape): ResultContent {
  return content(`lie ${about} ${jobId} ${chunk}`, { ...app, files: Math.max(1, app.files) })
}

function content(what: string, { files: count, fileBytes: size }: AppShape): ResultContent {
  const key = `${what} ${count} ${size}`
  const known = cache.get(key)
  if (known !== undefined) return known
  const files = Array.from({ length: count }, (_, i) => ({
    path: `out-${i}.bin`,
    size,
    sha256: createHash('sha256').update(`${what} ${i}`).digest('hex')
  }))
  const result = { files, value: resultHash({ exitCode: 0, files }) }
  if (cache.size > 5000) cache.clear()
  cache.set(key, result)
  return result
}
