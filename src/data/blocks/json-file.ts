import { stat } from 'node:fs/promises'
import { buffer } from 'node:stream/consumers'
import type { TSchema } from '@sinclair/typebox'
import { Ajv, type ErrorObject, type ValidateFunction } from 'ajv'
import { type ErrorCode, errorMessage, NightshiftError } from '../../model/errors.ts'
import { decodeText } from '../../util/decode-text.ts'
import { isTooDeep, MOST_LEVELS } from '../../util/json-memory.ts'
import { fileBytes } from '../../fs/read-file.ts'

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
    // a stranger's file may be a link to a device, which has no size and no end
    bytes = await buffer(fileBytes(path, { end: JSON_BYTES }))
    if (bytes.length > JSON_BYTES) throw new Error(`it has more than the ${JSON_BYTES} bytes that are allowed`)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined
    throw new NightshiftError(code, `cannot read ${path}: ${errorMessage(error)}`, { cause: error })
  }
  const text = decodeText(bytes, path, code)
  try {
    const value: unknown = JSON.parse(text)
    if (!isObject(value)) throw new Error('it is not an object')
    if (isTooDeep(value)) throw new Error(`it has more than ${MOST_LEVELS} levels`)
    return { value, text }
  } catch (error) {
    throw new NightshiftError(code, `${path} is not a JSON object: ${errorMessage(error)}`, {
      remedy: syntaxRemedy(text),
      cause: error
    })
  }
}

function syntaxRemedy(text: string): string {
  if (text.trim() === '') return 'the file is empty: write a JSON object into it'
  if (text.includes('\0')) return 'the file is not in UTF-8: save it as UTF-8'
  const syntax = text.replaceAll(/\\./g, '').replaceAll(/"[^"\n]*"/g, '""')
  if (/\/[/*]|#/.test(syntax)) return 'remove the comments: JSON has none'
  if (/['“”]/.test(syntax)) return 'put names and strings in straight double quotes'
  return /,\s*[\]}]/.test(syntax) ? 'remove the trailing comma' : 'correct the file at that place'
}

export function isObject(value: unknown): value is JsonObject {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

/** Each is read many times for its spelling, and a coordinator does nothing else meanwhile. */
const MOST_KEYS = 1000

/**
 * Renames the keys of `value` that are another spelling of a known key.
 *
 * @param known the right key by its folded spellings
 * @throws Error when a key is there in two spellings, and for too many
 */
export function canonicalKeys(value: JsonObject, known: ReadonlyMap<string, string>, most = MOST_KEYS): JsonObject {
  if (Object.keys(value).length > most) throw new Error(`it has more than ${most} keys in one place`)
  const result: JsonObject = {}
  const spelledAs = new Map<string, string>()
  for (const [key, content] of Object.entries(value)) {
    const canonical = known.get(foldKey(key)) ?? key
    const other = spelledAs.get(canonical)
    if (other !== undefined) throw new Error(`"${other}" and "${key}" are the same key, written twice`)
    spelledAs.set(canonical, key)
    // V8 makes room for all numbers below a name like "1000", 12 KiB in each object of a list, unless it is read-only
    const writable = !/^\d+$/.test(key)
    // A plain assignment to __proto__ would not create a key.
    Object.defineProperty(result, canonical, { value: content, enumerable: true, writable, configurable: true })
  }
  return result
}

/** The table for `canonicalKeys`, from the right keys and from aliases `alias: key`. */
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
  // in this order: the case of some other letters takes ten times as long
  return key.replace(/[^a-z0-9]+/gi, '').toLowerCase()
}

/** Turns text into a number where it is one. Validation reports other values. */
export function toNumber(value: unknown): unknown {
  if (typeof value !== 'string' || !/^\s*\d+(\.\d+)?\s*$/.test(value)) return value
  return Number(value)
}

/** Texts are measured in code units, as workers do: they would refuse every task of a job. Ajv would warn of that. */
const OPTIONS = {
  allErrors: true,
  useDefaults: true,
  strict: false,
  verbose: true,
  unicode: false,
  logger: false
} as const

/**
 * A check against a schema of the model, which returns what is wrong with a value, if anything, and fills in defaults.
 * It is compiled at its first use: every command loads these schemas, and few need them.
 */
export function schemaCheck(schema: TSchema): (value: unknown) => readonly ErrorObject[] | undefined {
  let validate: ValidateFunction | undefined
  return value => {
    validate ??= new Ajv(OPTIONS).compile(schema)
    if (validate(value)) return undefined
    const errors = validate.errors ?? []
    // they have the value in them, and would stay until the next check
    validate.errors = null
    return errors
  }
}
