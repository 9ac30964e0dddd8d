import { awaitsIngest, type ChunkRef } from '../../model/pending-hash.ts'

/** Bounds the memory. */
const MAX_HASHES = 100_000
/** A large input is not hashed yet. Among more chunks, equal checksums would occur by chance. */
const MAX_CHECKSUMS = 2000

/** Finds two equal chunks, which an app that declares `ignores_position` runs with the same seed. */
export class EqualChunks {
  readonly #firstWith = new Map<string, number>()
  warning: string | undefined

  add(chunk: ChunkRef, index: number): void {
    const isHashed = !awaitsIngest(chunk)
    if (this.warning !== undefined || index >= (isHashed ? MAX_HASHES : MAX_CHECKSUMS)) return
    const key = isHashed ? chunk.sha256 : `${chunk.size} ${chunk.origin?.crc32}`
    const first = this.#firstWith.get(key)
    if (first === undefined) this.#firstWith.set(key, index)
    else
      this.warning =
        `chunks ${first} and ${index} are equal and get the same CHUNK_SEED, because the app declares ` +
        '"ignores_position". If each is to draw its own random numbers, remove that from its manifest.json'
  }
}
