/** V8 hashes longer keys by length alone, so thousands of them stall `JSON.parse` for seconds. */
export const MAX_JSON_KEY_LENGTH = 16_000

/** Maximum nesting of user JSON. Thousands of levels can be parsed but not stringified again. */
export const MAX_JSON_DEPTH = 100

export function isTooDeep(value: unknown, levels = MAX_JSON_DEPTH): boolean {
  if (typeof value !== 'object' || value === null) return false
  return levels === 0 || Object.values(value).some(inner => isTooDeep(inner, levels - 1))
}

/** Minimum heap size of an object or array, and of any other value. */
const [CONTAINER_BYTES, VALUE_BYTES] = [64, 24]
/** Heap cost per key, in a new hidden class or a dictionary-mode table. */
const KEY_BYTES = 150
/** Consecutive array elements share a hidden class up to this many keys. */
const MAX_SHARED_KEYS = 16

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

/** @param previous the previous array element */
function bytesOfParts(value: unknown, previous?: unknown): number {
  if (typeof value === 'string') return VALUE_BYTES + bytesOfText(value)
  if (typeof value !== 'object' || value === null) return VALUE_BYTES
  if (Array.isArray(value))
    return value.reduce<number>((sum, inner, i) => sum + bytesOfParts(inner, value[i - 1]), CONTAINER_BYTES)
  const names = Object.keys(value)
  let bytes = CONTAINER_BYTES
  if (!sharesShape(names, previous)) for (const name of names) bytes += KEY_BYTES + bytesOfText(name)
  for (const name of names) bytes += bytesOfParts((value as Record<string, unknown>)[name])
  return bytes
}

function sharesShape(names: readonly string[], previous: unknown): boolean {
  if (names.length > MAX_SHARED_KEYS || /^\d/.test(names[0] ?? '')) return false
  if (typeof previous !== 'object' || previous === null) return false
  const others = Object.keys(previous)
  return others.length === names.length && names.every((name, i) => name === others[i])
}

/** One character outside Latin-1 makes the whole string two bytes per character. */
const bytesOfText = (text: string): number => text.length * (/[\u0100-\uffff]/.test(text) ? 2 : 1)
