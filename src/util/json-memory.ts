/** V8 hashes longer keys by length alone, so thousands of them stall `JSON.parse` for seconds. */
export const MOST_NAME_LENGTH = 16_000

/** Maximum nesting of user JSON. Thousands of levels can be parsed but not stringified again. */
export const MOST_LEVELS = 100

export function isTooDeep(value: unknown, levels = MOST_LEVELS): boolean {
  if (typeof value !== 'object' || value === null) return false
  return levels === 0 || Object.values(value).some(inner => isTooDeep(inner, levels - 1))
}

/** Minimum heap size of an object or array, and of any other value. */
const [HOLDER_BYTES, VALUE_BYTES] = [64, 24]
/** Heap cost per key, in a new hidden class or a dictionary-mode table. */
const NAME_BYTES = 150
/** Consecutive array elements share a hidden class up to this many keys. */
const SHARED_NAMES = 16

/**
 * Estimates the heap size of parsed JSON. Text length is not enough: empty objects or all-distinct keys take 20 times
 * as much.
 */
export function memoryOf(value: unknown): number {
  return Math.max(JSON.stringify(value).length, bytesOfParts(value))
}

/**
 * Normalizes a long-lived value so that `memoryOf` is accurate. V8 reserves space for duplicate keys and, in a copied
 * object, for all indexes below a key like "3000".
 */
export const compacted = <T>(value: T): T => JSON.parse(JSON.stringify(value)) as T

/** @param before the previous array element */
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

/** One character outside Latin-1 makes the whole string two bytes per character. */
const bytesOfText = (text: string): number => text.length * (/[\u0100-\uffff]/.test(text) ? 2 : 1)
