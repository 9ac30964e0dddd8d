import type { Static } from '@sinclair/typebox'
import { type Codec, Collection, StoredValue } from './collection.ts'
import type { SCHEMAS } from './schemas/index.ts'

type Name = keyof typeof SCHEMAS

/**
 * Binds a type to the stored schema of this name: `stored('user').collection<User>()`. The call does not compile when
 * the two differ in a field name, a primitive type or an enum value, and the error lists the fields. To rename a
 * property in the code only, map it in a codec and pass the shape that the codec writes as `Json`.
 */
export function stored<N extends Name>(name: N): Binding<N> {
  return { collection: codec => new Collection(name, codec), value: () => new StoredValue(name) }
}

interface Binding<N extends Name> {
  collection<T, Json = T>(this: Matching<Json, N>, codec?: Codec<T>): Collection<T>
  value<T>(this: Matching<T, N>): StoredValue<T>
}

type Matching<T, N extends Name> = Report<Differences<T, Static<(typeof SCHEMAS)[N]>>>
type Report<Fields> = [Fields] extends [never] ? unknown : { readonly differsFromStoredSchema: `${Fields & string}` }

/** What the code can write and the schema does not allow, and fields of the schema that the code does not have. */
type Differences<T, Schema> = Exclude<Leaves<T>, Leaves<Schema>> | Exclude<Paths<Schema>, Paths<T>>

/** Every value in a type as `.path=type`; an unknown value matches everything below its path. */
type Leaves<T, Path extends string = ''> = unknown extends T
  ? `${Path}${'.' | '='}${string}`
  : T extends object
    ? { [K in Keys<T>]: Leaves<T[K], Step<Path, K>> }[Keys<T>]
    : `${Path}=${Primitive<T>}`

type Paths<T, Path extends string = ''> = T extends object
  ? { [K in Keys<T>]: Step<Path, K> | Paths<T[K], Step<Path, K>> }[Keys<T>]
  : never

type Keys<T> = (T extends readonly unknown[] ? number : string) & keyof T
/** List items and dictionary values are both `*`. */
type Step<Path extends string, K> = `${Path}.${string extends K ? '*' : K extends string ? K : '*'}`

type Primitive<T> = T extends string | bigint
  ? `"${T}"`
  : T extends number
    ? 'number'
    : T extends boolean | null
      ? `${T}`
      : never
