/**
 * Guesses why two results of a chunk differ and suggests a fix, by masking common sources of nondeterminism.
 * @param now Unix time in seconds
 */
export function likelyCause(first: Uint8Array, second: Uint8Array, now: number): string {
  if (isArchive(first) && isArchive(second))
    return 'the times of files inside an archive: set them to SOURCE_DATE_EPOCH'
  if (Buffer.from(first).sort().equals(Buffer.from(second).sort()))
    return 'the order of things: sort what comes from a set, a directory or threads'
  const [a, b] = [text(first), text(second)]
  if (a === undefined || b === undefined) return UNKNOWN
  for (const [mask, cause] of MASKS) if (a.replace(mask, '?') === b.replace(mask, '?')) return cause
  return a.replace(NUMBER, '0') === b.replace(NUMBER, '0') ? numbers(a, b, now) : UNKNOWN
}

/** Patterns to mask, each with the cause when the results are equal without it. */
const MASKS: readonly (readonly [RegExp, string])[] = [
  [
    /\d{4}-\d\d-\d\d([T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d:?\d\d)?)?|\b\d\d:\d\d:\d\d(\.\d+)?\b/g,
    'time stamps: leave them out, or use SOURCE_DATE_EPOCH'
  ],
  [/\/(tmp|var|private|home|root)\/[\w./-]+|\btmp[\w-]{6,}/g, 'names of temporary files, or paths: leave them out'],
  [/0x[0-9a-f]{6,}/gi, 'addresses of objects in memory: leave them out'],
  [/\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b|\b[0-9a-f]{16,}\b/gi, 'random identifiers: draw them from CHUNK_SEED']
]

const NUMBER = /-?\d+(\.\d+)?(e[+-]?\d+)?/gi

/** Numbers with a smaller relative difference differ only by rounding. */
const ROUNDING = 1e-5

/** Numbers this close to the present, in any common unit, come from a clock. */
const DAY_S = 86_400

const UNKNOWN =
  'a cause that cannot be seen from here: look for clocks, unseeded randomness, unordered sets and threads'

function numbers(a: string, b: string, now: number): string {
  const others = b.match(NUMBER) ?? []
  const pairs = (a.match(NUMBER) ?? [])
    .map((text, i) => [Number(text), Number(others[i])] as const)
    .filter(([x, y]) => x !== y)
  const isClock = (value: number): boolean => [1, 1e3, 1e6, 1e9].some(unit => Math.abs(value / unit - now) < DAY_S)
  if (pairs.every(([x, y]) => isClock(x) && isClock(y))) return 'time stamps: leave them out, or use SOURCE_DATE_EPOCH'
  const isRounding = pairs.every(([x, y]) => Math.abs(x - y) <= ROUNDING * Math.max(Math.abs(x), Math.abs(y)))
  if (isRounding) return 'the last digits of floating-point numbers: round them, or declare the determinism "fuzzy"'
  return 'random or measured numbers: seed the generator with CHUNK_SEED and omit durations'
}

function isArchive(bytes: Uint8Array): boolean {
  return (bytes[0] === 0x50 && bytes[1] === 0x4b) || (bytes[0] === 0x1f && bytes[1] === 0x8b)
}

function text(bytes: Uint8Array): string | undefined {
  try {
    return new TextDecoder('utf-8', { fatal: true }).decode(bytes)
  } catch {
    // It is not text.
    return undefined
  }
}
