import { sortable, type Store, type Write } from '../model/services.ts'

/** An entry's key. Composite keys support prefix scans, and numbers sort numerically. */
type Key = string | readonly (string | number)[]

/** Converts values that plain JSON cannot represent. */
export interface Codec<T> {
  readonly toJson: (value: T) => unknown
  /** @param json the parsed text */
  readonly fromJson: (json: never) => T
}

const PLAIN: Codec<unknown> = { toJson: value => value, fromJson: json => json }

/** A typed set of database records under one key prefix. */
export class Collection<T> {
  readonly #prefix: string
  readonly #codec: Codec<T>
  readonly #encode = (value: T): string => JSON.stringify(this.#codec.toJson(value))

  /** @param codec required if `T` has non-JSON values, such as bigints */
  constructor(name: string, codec: Codec<T> = PLAIN as Codec<T>) {
    this.#prefix = `${name}/`
    this.#codec = codec
  }

  /** The key of an entry in the database. */
  key(key: Key): string {
    return this.#prefix + pathOf(key)
  }

  /** The write that stores a value, for a turn or a batch. */
  put(key: Key, value: T): Write {
    return new LazyWrite(this.key(key), value, this.#encode)
  }

  delete(key: Key): Write {
    return { key: this.key(key), value: undefined }
  }

  async get(store: Pick<Store, 'get'>, key: Key): Promise<T | undefined> {
    const text = await store.get(this.key(key))
    return text === undefined ? undefined : this.decode(text)
  }

  /**
   * Yields entries in key order.
   * @param under a key prefix to scan, which is stripped from the yielded keys
   */
  async *entries(store: Pick<Store, 'range'>, under?: Key): AsyncGenerator<readonly [key: string, value: T]> {
    const first = under === undefined ? this.#prefix : `${this.key(under)}/`
    // "0" is the character after "/"
    for await (const [key, text] of store.range({ gte: first, lt: `${first.slice(0, -1)}0` }))
      yield [key.slice(first.length), this.decode(text)]
  }

  /** Yields the entries whose key is `[under, number]`, from this number on. */
  async *from(store: Pick<Store, 'range'>, under: string, first: number): AsyncGenerator<readonly [number, T]> {
    const prefix = this.key(under)
    for await (const [key, text] of store.range({ gte: this.key([under, first]), lt: `${prefix}0` }))
      yield [Number.parseInt(key.slice(prefix.length + 1), 16), this.decode(text)]
  }

  async *values(store: Pick<Store, 'range'>, under?: Key): AsyncGenerator<T> {
    for await (const [, value] of this.entries(store, under)) yield value
  }

  decode(text: string): T {
    return this.#codec.fromJson(JSON.parse(text) as never)
  }
}

/** Serializes on first read, since most writes are overwritten within their turn. */
export class LazyWrite<T> implements Write {
  readonly key: string
  readonly #source: T
  readonly #encode: (source: T) => string
  #text: string | undefined

  constructor(key: string, source: T, encode: (source: T) => string) {
    this.key = key
    this.#source = source
    this.#encode = encode
  }

  get value(): string {
    return (this.#text ??= this.#encode(this.#source))
  }
}

export class StoredValue<T> {
  readonly key: string

  constructor(key: string) {
    this.key = key
  }

  put(value: T): Write {
    return { key: this.key, value: JSON.stringify(value) }
  }

  delete(): Write {
    return { key: this.key, value: undefined }
  }

  async get(store: Pick<Store, 'get'>): Promise<T | undefined> {
    const text = await store.get(this.key)
    return text === undefined ? undefined : (JSON.parse(text) as T)
  }
}

function pathOf(key: Key): string {
  return typeof key === 'string' ? key : key.map(part => (typeof part === 'number' ? sortable(part) : part)).join('/')
}

type BigintField<T> = { [K in keyof T]-?: T[K] extends bigint | undefined ? K : never }[keyof T]

/** Stores these bigint fields, where set, as decimal strings. */
export function withBigints<T extends object>(...fields: readonly BigintField<T>[]): Codec<T> {
  const convert = (value: object, change: (field: never) => unknown): object => {
    const converted: Record<PropertyKey, unknown> = { ...value }
    for (const field of fields) if (converted[field] !== undefined) converted[field] = change(converted[field] as never)
    return converted
  }
  return { toJson: value => convert(value, String), fromJson: json => convert(json, BigInt) as T }
}
