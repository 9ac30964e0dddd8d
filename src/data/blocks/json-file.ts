import { stat } from 'node:fs/promises'
import { buffer } from 'node:stream/consumers'
import type { TSchema } from '@sinclair/typebox'
import { Ajv, type ErrorObject, type ValidateFunction } from 'ajv'
import { type ErrorCode, errorMessage, NightshiftError } from '../../model/errors.ts'
import { decodeText } from '../../util/decode-text.ts'
import { fileBytes } from '../../fs/read-file.ts'
import { parseJsonObject } from '../../util/parse-json-object.ts'

export type JsonObject = Record<string, unknown>

const JSON_BYTES = 1024 * 1024

/**
 * Reads a JSON object from a file of at most 1 MiB; undefined when the file does not exist. Every other error has
 * `code`.
 */
export async function readJsonObject(
  path: string,
  code: ErrorCode
): Promise<{ value: JsonObject; text: string } | undefined> {
  let bytes: Buffer
  try {
    const { size } = await stat(path)
    if (size > JSON_BYTES) throw new Error(`it has ${size} bytes, ${JSON_BYTES} are allowed`)
    // an untrusted file may be a symlink to an endless device that reports size 0
    bytes = await buffer(fileBytes(path, { end: JSON_BYTES }))
    if (bytes.length > JSON_BYTES) throw new Error(`it has more than the ${JSON_BYTES} bytes that are allowed`)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined
    throw new NightshiftError(code, `cannot read ${path}: ${errorMessage(error)}`, { cause: error })
  }
  const text = decodeText(bytes, path, code)
  return { value: parseJsonObject(text, path, code), text }
}

/** Key normalization makes several passes and blocks the coordinator's event loop. */
const MAX_KEYS = 1000

/**
 * Renames alternative spellings of known keys to their canonical form.
 * @param known folded spelling to canonical key
 * @throws Error for duplicate or too many keys
 */
export function canonicalKeys(value: JsonObject, known: ReadonlyMap<string, string>, maxKeys = MAX_KEYS): JsonObject {
  if (Object.keys(value).length > maxKeys) throw new Error(`it has more than ${maxKeys} keys in one place`)
  const result: JsonObject = {}
  const spelledAs = new Map<string, string>()
  for (const [key, content] of Object.entries(value)) {
    const canonical = known.get(foldKey(key)) ?? key
    const other = spelledAs.get(canonical)
    if (other !== undefined) throw new Error(`"${other}" and "${key}" are the same key, written twice`)
    spelledAs.set(canonical, key)
    // For a writable key like "1000", V8 allocates a dense array: 12 KiB per object.
    const writable = !/^\d+$/.test(key)
    // A plain assignment to __proto__ would not create a key.
    Object.defineProperty(result, canonical, { value: content, enumerable: true, writable, configurable: true })
  }
  return result
}

/** Builds the lookup table for `canonicalKeys`. `aliases` maps alias to key. */
export function spellings(
  keys: readonly string[],
  aliases: Readonly<Record<string, string>> = {}
): ReadonlyMap<string, string> {
  return new Map([
    ...keys.map(key => [foldKey(key), key] as const),
    ...Object.entries(aliases).map(([alias, key]) => [foldKey(alias), key] as const)
  ])
}

/** Makes `min_cpu`, `minCpu`, `MinCPU` and `MIN-CPU` equal. */
function foldKey(key: string): string {
  // strip first: lowercasing some non-ASCII letters is ten times slower
  return key.replace(/[^a-z0-9]+/gi, '').toLowerCase()
}

/** Turns text into a number where it is one. Validation reports other values. */
export function toNumber(value: unknown): unknown {
  if (typeof value !== 'string' || !/^\s*\d+(\.\d+)?\s*$/.test(value)) return value
  return Number(value)
}

/**
 * Measures strings in code units, as workers do; a mismatch would fail every task. Ajv's warning about it is muted.
 */
const OPTIONS = {
  allErrors: true,
  useDefaults: true,
  strict: false,
  verbose: true,
  unicode: false,
  logger: false,
  // the schemas are our own, and both would double the time that every command spends on compiling
  validateSchema: false,
  code: { optimize: false }
} as const

/**
 * Returns a validator that fills in defaults and returns any errors. Compiles lazily: every command loads these
 * schemas, but few use them.
 */
export function schemaCheck(schema: TSchema): (value: unknown) => readonly ErrorObject[] | undefined {
  let validate: ValidateFunction | undefined
  return value => {
    validate ??= new Ajv(OPTIONS).compile(schema)
    if (validate(value)) return undefined
    const errors = validate.errors ?? []
    // the errors would retain the value until the next call
    validate.errors = null
    return errors
  }
}
