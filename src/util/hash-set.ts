import { randomFillSync, randomInt } from 'node:crypto'

/** Digits of a hash that a number holds. */
const DIGITS = 13
/** Such pieces in a hash. */
const PIECES = 4
/** A table that grows is copied, so there are many small ones. */
const TABLES = 256
const FIRST_SLOTS = 16
/** Values of a quarter of such a number. */
const QUARTER = 2 ** DIGITS
/** Strangers make hashes up for lists of files: a few thousand that want one place would stop a node for minutes. */
const SECRET = randomFillSync(new Uint32Array(4 * QUARTER))

/**
 * A set of SHA-256 hashes in hex, for very many: a set of texts takes ten times the memory, and ends at 16 million. Of
 * each only some digits are kept. So it may have, once in many millions, a hash that was never added.
 */
export class HashSet {
  /** slots of each, 0 for a free one */
  readonly #tables: Float64Array[] = Array.from({ length: TABLES }, () => new Float64Array(FIRST_SLOTS))
  readonly #sizes = new Uint32Array(TABLES)
  /** where those digits begin. Not the same in each set: a file can be made to have those of one that stays for good */
  readonly #from = DIGITS * randomInt(PIECES)

  add(sha256: string): void {
    const [number, at] = placeOf(sha256, this.#from)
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
    const [number, at] = placeOf(sha256, this.#from)
    const table = this.#tables[at] as Float64Array
    return table[slotOf(table, number)] === number
  }
}

function placeOf(sha256: string, from: number): readonly [number: number, table: number] {
  const number = Number.parseInt(sha256.slice(from, from + DIGITS), 16) + 1
  return [number, mixed(number) % TABLES]
}

/** 32 bits that cannot be told from the number: simple tabulation, which suits such tables (Pătraşcu, Thorup 2012). */
function mixed(number: number): number {
  let bits = 0
  for (let at = 0, rest = number; at < SECRET.length; at += QUARTER, rest = Math.floor(rest / QUARTER))
    bits ^= SECRET[at + (rest & (QUARTER - 1))] ?? 0
  return bits >>> 0
}

/** Where a number is, or belongs. Half of the slots are free. */
function slotOf(table: Float64Array, number: number): number {
  let slot = Math.floor(mixed(number) / TABLES) % table.length
  while (table[slot] !== 0 && table[slot] !== number) slot = (slot + 1) % table.length
  return slot
}
