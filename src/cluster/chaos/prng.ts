import { createHash } from 'node:crypto'

/** Derives an independent random stream from a seed and a label. */
export function derivePrng(seed: number, part: string): Prng {
  return new Prng(createHash('sha256').update(`${seed} ${part}`).digest().readUInt32LE())
}

/**
 * Seeded PRNG for simulation and fault plans: xoshiro128** seeded by splitmix32 (Blackman and Vigna 2018). Not
 * cryptographically secure.
 */
export class Prng {
  #a: number
  #b: number
  #c: number
  #d: number

  constructor(seed: number) {
    let state = seed >>> 0
    const next = (): number => {
      state = (state + 0x9e3779b9) >>> 0
      let z = state
      z = Math.imul(z ^ (z >>> 16), 0x85ebca6b)
      z = Math.imul(z ^ (z >>> 13), 0xc2b2ae35)
      return (z ^ (z >>> 16)) >>> 0
    }
    this.#a = next()
    this.#b = next()
    this.#c = next()
    this.#d = next()
  }

  /** uniform in 0 … 2³²−1 */
  word(): number {
    const product = Math.imul(this.#b, 5)
    const result = Math.imul((product << 7) | (product >>> 25), 9) >>> 0
    const shifted = this.#b << 9
    this.#c ^= this.#a
    this.#d ^= this.#b
    this.#b ^= this.#c
    this.#a ^= this.#d
    this.#c ^= shifted
    this.#d = (this.#d << 11) | (this.#d >>> 21)
    return result
  }

  /** uniform in [0, 1) */
  fraction(): number {
    return this.word() / 2 ** 32
  }

  chance(probability: number): boolean {
    return this.fraction() < probability
  }

  /** uniform integer, bounds inclusive */
  whole(min: number, max: number): number {
    return min + Math.floor(this.fraction() * (max - min + 1))
  }

  pick<T>(from: readonly T[]): T {
    const picked = from[Math.floor(this.fraction() * from.length)]
    if (picked === undefined) throw new Error('nothing to pick from')
    return picked
  }

  hex(bytes: number): string {
    let text = ''
    while (text.length < bytes * 2) text += this.word().toString(16).padStart(8, '0')
    return text.slice(0, bytes * 2)
  }
}
