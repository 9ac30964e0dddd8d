// Building blocks of the stored schemas. Nothing in this directory may import from the rest of the source: the
// duplication is what keeps a rename in the code from changing the data.
import { type TLiteral, type TProperties, type TSchema, type TUnion, Type } from '@sinclair/typebox'

export { Array as list, Optional as optional, Tuple as tuple, Union as union } from '@sinclair/typebox'

export const text = Type.String()
export const number = Type.Number()
export const boolean = Type.Boolean()
/** The value of a key-only record. */
export const marker = Type.Literal(true)
export const flag = Type.Optional(marker)
/** A bigint amount in decimal. */
export const units = Type.String({ pattern: '^-?[0-9]+$' })
/** A document in a public format, such as a manifest or user parameters, stored as it was given. */
export const opaque = Type.Unknown()

export const object = <P extends TProperties>(properties: P) => Type.Object(properties, { additionalProperties: false })
export const dictionary = <S extends TSchema>(values: S) => Type.Record(text, values)
export const oneOf = <T extends string>(...values: T[]) =>
  Type.Union(values.map(value => Type.Literal(value))) as unknown as TUnion<[TLiteral<T>]>

export const blob = object({ sha256: text, size: number })
export const files = Type.Array(object({ path: text, size: number, sha256: text }))
export const reasonRecord = object({ code: text, text, command: Type.Optional(text) })
export const jobHistory = Type.Array(
  object({
    at: number,
    user: text,
    action: oneOf('update', 'pause', 'resume', 'retry', 'abort', 'close', 'finish'),
    changes: Type.Optional(Type.Array(object({ name: text, from: Type.Optional(text), to: text })))
  })
)
export const usage = object({
  wallMs: number,
  cpuMs: number,
  peakMemoryBytes: number,
  outputBytes: Type.Optional(number),
  setupMs: Type.Optional(number),
  after: Type.Optional(Type.Array(number))
})
export const params = object({ partitioner: opaque, app: opaque, assembler: opaque })
export const taskHashes = { appHash: text, paramsHash: text, imageDigest: Type.Optional(text) }
export const workHashes = { ...taskHashes, inputHash: text, specHash: text }

const signed = { body: text, signature: text }
export const paymentReceipt = object({ ...signed, countersignature: Type.Optional(text) })
export const equivocationProof = object({ payer: text, first: object(signed), second: object(signed) })

export const assetRef = object({
  label: text,
  listing: blob,
  bytes: number,
  origins: Type.Optional(Type.Array(object({ prefix: text, url: text })))
})
const imagePart = object({ sha256: text, size: number, listing: Type.Optional(blob) })
export const image = object({
  reference: text,
  config: imagePart,
  layers: Type.Array(imagePart),
  architecture: text,
  registry: Type.Optional(boolean),
  unpackedBytes: Type.Optional(number),
  models: Type.Optional(assetRef),
  variants: Type.Optional(Type.Array(object({ config: imagePart, layers: Type.Array(imagePart), architecture: text })))
})
export const blockRecord = object({
  manifest: opaque,
  files,
  hash: text,
  paramsSchema: Type.Optional(opaque),
  isMembersContainer: flag,
  assets: Type.Optional(dictionary(assetRef)),
  imageOverrides: Type.Optional(Type.Array(text))
})
