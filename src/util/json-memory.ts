/** V8 gives longer names of one length the same hash: thousands of them keep `JSON.parse` busy for seconds. */
export const MOST_NAME_LENGTH = 16_000

/** Most levels of lists and objects in the JSON of a user. Thousands can be read, but not be written again. */
export const MOST_LEVELS = 100

export function isTooDeep(value: unknown, levels = MOST_LEVELS): boolean {
  if (typeof value !== 'object' || value === null) return false
  return levels === 0 || Object.values(value).some(inner => isTooDeep(inner, levels - 1))
}

/** What an object or a list takes at least, and what any other value does, bytes. */
const [HOLDER_BYTES, VALUE_BYTES] = [64, 24]
/** V8 describes each new row of names, and has a table for many names or for numbers: so much for a name, bytes. */
const NAME_BYTES = 150
/** Objects that follow each other in a list share that description up to so many names. */
const SHARED_NAMES = 16

/**
 * Bytes that parsed JSON takes in memory, roughly. The length of its text alone says too little: a list of empty
 * objects takes twenty times as much, and so do names that are all different.
 */
export function memoryOf(value: unknown): number {
  return Math.max(JSON.stringify(value).length, bytesOfParts(value))
}

/**
 * The same JSON in a form that `memoryOf` is true of, for what stays in memory. V8 has room for each time that a name
 * was written, and in the copy of an object for all numbers below a name like "3000".
 */
export const compacted = <T>(value: T): T => JSON.parse(JSON.stringify(value)) as T

/** @param before what stands before it in its list */
function bytesOfParts(value: unknown, before?: unknown): number {
  if (typeof value === 'string') return VALUE_BYTES + bytesOfText(value)
  if (typeof value !== 'object' || value === null) return VALUE_BYTES
  if (Array.isArray(value))
    return value.reduce<number>((sum, inner, i) => sum + bytesOfParts(inner, value[i - 1]), HOLDER_BYTES)
  const names = Object.keys(value)
  let bytes = HOLDER_BYTES
  if (!areShared(names, before)) for (const name of names) bytes += NAME_BYTES + bytesOfText(name)
  for (const name of names) bytes += bytesOfParts((value as Record<string, unknown>)[name])
  return bytes
}

function areShared(names: readonly string[], before: unknown): boolean {
  if (names.length > SHARED_NAMES || /^\d/.test(names[0] ?? '')) return false
  if (typeof before !== 'object' || before === null) return false
  const others = Object.keys(before)
  return others.length === names.length && names.every((name, i) => name === others[i])
}

/** One character beyond Latin-1 makes each take two. */
const bytesOfText = (text: string): number => text.length * (/[\u0100-\uffff]/.test(text) ? 2 : 1)
