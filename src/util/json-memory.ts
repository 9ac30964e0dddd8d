/** V8 gives longer names of one length the same hash: thousands of them keep `JSON.parse` busy for seconds. */
export const MOST_NAME_LENGTH = 16_000

/** Most levels of lists and objects in the JSON of a user. Thousands can be read, but not be written again. */
export const MOST_LEVELS = 100

export function isTooDeep(value: unknown, levels = MOST_LEVELS): boolean {
  if (typeof value !== 'object' || value === null) return false
  return levels === 0 || Object.values(value).some(inner => isTooDeep(inner, levels - 1))
}

/** What an object or a list takes at least, and what any other value does, bytes. */
const [HOLDER_BYTES, VALUE_BYTES] = [100, 10]

/**
 * Bytes that parsed JSON takes in memory, roughly. The length of its text alone says too little: a list of empty
 * objects takes twenty times as much.
 */
export function memoryOf(value: unknown): number {
  return Math.max(JSON.stringify(value).length, bytesOfParts(value))
}

function bytesOfParts(value: unknown): number {
  if (typeof value !== 'object' || value === null) return VALUE_BYTES
  let bytes = HOLDER_BYTES
  for (const inner of Object.values(value)) bytes += bytesOfParts(inner)
  return bytes
}
