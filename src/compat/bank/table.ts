import type { Collection } from '../../kernel/collection.ts'
import type { Store, Write } from '../../model/services.ts'

export type Records<T> = Pick<Collection<T>, 'put' | 'entries'>

/** A small collection that is kept in memory and written through. */
export class CachedTable<T> extends Map<string, T> {
  readonly #records: Records<T>

  private constructor(records: Records<T>) {
    super()
    this.#records = records
  }

  static async load<T>(store: Store, records: Records<T>): Promise<CachedTable<T>> {
    const table = new CachedTable(records)
    for await (const [key, value] of records.entries(store)) table.set(key, value)
    return table
  }

  save(turn: { write(write: Write): void }, key: string, value: T): void {
    this.set(key, value)
    turn.write(this.#records.put(key, value))
  }
}
