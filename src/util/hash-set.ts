import { randomFillSync, randomInt } from 'node:crypto'

/** Hex digits that fit exactly in a double. */
const DIGITS = 13
/** Disjoint fingerprints per hash. */
const PIECES = 4
/** Sharded so that each resize copies little. */
const TABLES = 256
const INITIAL_SLOTS = 16
/** Range of a 13-bit quarter of a fingerprint. */
const QUARTER = 2 ** DIGITS
/** Prevents hash flooding: file lists are untrusted, and a few thousand collisions would stall a node for minutes. */
const SECRET = randomFillSync(new Uint32Array(4 * QUARTER))

/**
 * A compact set of hex SHA-256 hashes; `Set<string>` takes ten times the memory and holds at most 16 million. Stores
 * 52-bit fingerprints, so about one lookup in many millions is a false positive.
 */
export class HashSet {
  /** open-addressing tables; 0 marks a free slot */
  readonly #tables: Float64Array[] = Array.from({ length: TABLES }, () => new Float64Array(INITIAL_SLOTS))
  readonly #sizes = new Uint32Array(TABLES)
  /** Fingerprint offset. Random per set, since a file can be crafted to collide with a permanent one. */
  readonly #from = DIGITS * randomInt(PIECES)

  add(sha256: string): void {
    const [number, at] = locate(sha256, this.#from)
    const table = this.#tables[at] as Float64Array
    const slot = slotOf(table, number)
    if (table[slot] === number) return
    table[slot] = number
    const size = (this.#sizes[at] ?? 0) + 1
    this.#sizes[at] = size
    if (2 * size < table.length) return
    const larger = new Float64Array(2 * table.length)
    for (const known of table) if (known !== 0) larger[slotOf(larger, known)] = known
    this.#tables[at] = larger
  }

  has(sha256: string): boolean {
    const [number, at] = locate(sha256, this.#from)
    const table = this.#tables[at] as Float64Array
    return table[slotOf(table, number)] === number
  }
}

function locate(sha256: string, from: number): readonly [number: number, table: number] {
  const number = Number.parseInt(sha256.slice(from, from + DIGITS), 16) + 1
  return [number, tabulationHash(number) % TABLES]
}

/** Keyed 32-bit simple tabulation hash, which suits linear probing (Pătraşcu and Thorup, 2012). */
function tabulationHash(number: number): number {
  let bits = 0
  for (let at = 0, rest = number; at < SECRET.length; at += QUARTER, rest = Math.floor(rest / QUARTER))
    bits ^= SECRET[at + (rest & (QUARTER - 1))] ?? 0
  return bits >>> 0
}

/** Linear probing; the load factor stays below 0.5. */
function slotOf(table: Float64Array, number: number): number {
  let slot = Math.floor(tabulationHash(number) / TABLES) % table.length
  while (table[slot] !== 0 && table[slot] !== number) slot = (slot + 1) % table.length
  return slot
}
