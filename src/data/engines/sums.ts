import { Readable } from 'node:stream'
import type { Assembler } from '../../model/block.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { MAX_JSON_KEY_LENGTH } from '../../util/json-memory.ts'
import { inputOptions, TEXT_INPUT } from './input/parameters.ts'
import { decodeUtf8, readText } from './input/text.ts'
import { describe, OUTPUT, refuseDroppedFiles, SELECTION } from './parameters.ts'
import { textResults } from './text-results.ts'
import { add, formatDecimal, isDecimal, parseDecimal } from './values/decimal.ts'
import { JsonNumber, parseExactJson } from './values/json.ts'
import type { Warn } from './warnings.ts'

/** Largest result file. */
const MAX_BYTES = 64 * 1024 * 1024
/** Per result file. Parsing is synchronous, and a short value takes a hundred times its length in memory. */
const MAX_VALUES = 500_000
const MAX_DEPTH = 100
/** Memory limit for the total, and the estimated overhead per value and per object. */
const MAX_TOTAL_BYTES = 256 * 1024 * 1024
const VALUE_BYTES = 64
const FIELDS_BYTES = 192

export const sumAssembler: Assembler = {
  kind: 'assembler',
  ...describe({
    name: 'sum',
    data: 'text',
    summary: 'One JSON file with the numbers of all results added up',
    about: `Adds up JSON results exactly: numbers of the same name, in objects within objects too.
Lists are joined, in chunk order. Text must be the same in every result.
Without "file" and "extension", all files must be .json files. Empty ones are skipped.`,
    params: {
      ...SELECTION,
      output: { ...OUTPUT, default: 'total.json', description: 'Name of the output' },
      ...TEXT_INPUT
    },
    example: '--partitioner lines --assembler sum --input FILE --out results'
  }),
  async assemble(results, out, params, { signal, warn }) {
    const total = new Total(warn)
    for await (const { chunk, files } of results.chunks()) {
      const paths = files.map(({ path }) => path)
      refuseDroppedFiles(chunk, paths, path => /\.json$/i.test(path), params)
    }
    const selected = params['file'] === undefined ? { extension: '.json', ...params } : params
    for await (const { path, open } of textResults(results, selected)) {
      signal.throwIfAborted()
      const text = await read(readText(open(), path, inputOptions(params)), path)
      if (text.trim() !== '') total.add(parse(text, path), path)
    }
    await out.write(params['output'] as string, Readable.from(jsonPieces(total.value ?? {})))
  }
}

/** Reads a result, and refuses one that would take too much memory before it is parsed. */
async function read(data: AsyncIterable<Uint8Array>, from: string): Promise<string> {
  const size = new JsonSize()
  const parts: Uint8Array[] = []
  let bytes = 0
  for await (const part of data) {
    bytes += part.length
    if (bytes > MAX_BYTES) throw invalidResult(`${from} has more than ${MAX_BYTES} bytes`)
    size.add(part)
    if (size.values > MAX_VALUES) throw invalidResult(`${from} has more than ${MAX_VALUES} names and values`)
    if (size.deepest > MAX_DEPTH)
      throw invalidResult(`${from} has more than ${MAX_DEPTH} objects or lists within each other`)
    if (size.maxKeyLength > MAX_JSON_KEY_LENGTH)
      throw invalidResult(`${from} has a name of more than ${MAX_JSON_KEY_LENGTH} bytes`)
    parts.push(part)
  }
  return decodeUtf8(Buffer.concat(parts), from)
}

const [QUOTE, BACKSLASH, COMMA, COLON] = [0x22, 0x5c, 0x2c, 0x3a]
const [LIST, LIST_END, OBJECT, OBJECT_END] = [0x5b, 0x5d, 0x7b, 0x7d]

/** Measures the value count and depth of JSON without parsing it. */
class JsonSize {
  values = 1
  deepest = 0
  maxKeyLength = 0
  #depth = 0
  #textLength = 0
  #inText = false
  #isEscaped = false

  add(part: Uint8Array): void {
    for (const byte of part) {
      if (this.#inText) {
        if (this.#isEscaped) this.#isEscaped = false
        else if (byte === BACKSLASH) this.#isEscaped = true
        else if (byte === QUOTE) this.#inText = false
        if (this.#inText) this.#textLength++
      } else if (byte === QUOTE) {
        this.#inText = true
        this.#textLength = 0
      } else if (byte === COLON) {
        this.values++
        this.maxKeyLength = Math.max(this.maxKeyLength, this.#textLength)
      } else if (byte === COMMA) this.values++
      else if (byte === LIST || byte === OBJECT) {
        this.values++
        this.deepest = Math.max(this.deepest, ++this.#depth)
      } else if (byte === LIST_END || byte === OBJECT_END) this.#depth--
    }
  }
}

function parse(text: string, from: string): unknown {
  try {
    return parseExactJson(text)
  } catch (error) {
    throw invalidResult(`${from} is not JSON: ${errorMessage(error)}`)
  }
}

/** A Map, because for a key such as "1000" a plain object allocates a dense array. */
class Fields extends Map<string, unknown> {
  /** Keys in plain-object order: integers first, ascending. */
  names(): readonly string[] {
    const names = [...this.keys()]
    const isIndex = (name: string): boolean => /^(0|[1-9]\d{0,9})$/.test(name)
    return [...names.filter(isIndex).sort((a, b) => Number(a) - Number(b)), ...names.filter(name => !isIndex(name))]
  }
}

class Total {
  value: unknown
  #bytes = 0
  readonly #warn: Warn | undefined

  constructor(warn?: Warn) {
    this.#warn = warn
  }

  add(value: unknown, from: string): void {
    this.value = this.#sum(this.value, value, '', from)
  }

  #sum(sum: unknown, value: unknown, name: string, from: string): unknown {
    if (isObject(value) && (sum === undefined || sum instanceof Fields)) return this.#addFields(sum, value, name, from)
    if (sum === undefined) return this.#retain(value)
    if (typeof sum === 'number' && typeof value === 'number' && Number.isSafeInteger(sum + value)) return sum + value
    const [a, b] = [sum, value].map(term => (isNumber(term) ? parseDecimal(String(term)) : undefined))
    if (a !== undefined && b !== undefined) return new JsonNumber(formatDecimal(add(a, b)))
    if (Array.isArray(sum) && Array.isArray(value)) {
      for (const entry of value as unknown[]) sum.push(this.#retain(entry))
      return sum
    }
    if (sum === value && typeof sum === 'string' && isDecimal(sum))
      this.#warn?.(`"${name}" is the string ${textOf(sum)} in the results, and was not added up`)
    if (sum === value) return sum
    throw invalidResult(`"${name}" in ${from} is ${textOf(value)}, which cannot be added to ${textOf(sum)}`)
  }

  #addFields(sum: Fields | undefined, value: JsonObject, name: string, from: string): Fields {
    if (sum === undefined) this.#bytes += FIELDS_BYTES
    const fields = sum ?? new Fields()
    for (const [key, entry] of Object.entries(value)) {
      if (!fields.has(key)) this.#count(key)
      fields.set(key, this.#sum(fields.get(key), entry, name === '' ? key : `${name}.${key}`, from))
    }
    return fields
  }

  /** Recursively accounts for the memory of a retained value. */
  #retain(value: unknown): unknown {
    this.#count(value)
    if (Array.isArray(value)) for (const entry of value as unknown[]) this.#retain(entry)
    else if (isObject(value))
      for (const [key, entry] of Object.entries(value)) {
        this.#count(key)
        this.#retain(entry)
      }
    return value
  }

  #count(value: unknown): void {
    this.#bytes += VALUE_BYTES + (typeof value === 'string' || value instanceof JsonNumber ? String(value).length : 0)
    if (this.#bytes > MAX_TOTAL_BYTES)
      throw invalidResult(`the total takes more than ${MAX_TOTAL_BYTES} bytes of memory`)
  }
}

/** A list or object that is being written. */
interface Level {
  readonly value: Fields | Readonly<Record<string | number, unknown>>
  /** undefined for a list */
  readonly keys: readonly string[] | undefined
  readonly length: number
  at: number
}

const PIECE_CHARS = 64 * 1024

/**
 * Streams JSON indented by two spaces. A single string could take a hundred times the values' memory and block the
 * event loop.
 */
export function* jsonPieces(root: unknown): Iterable<Uint8Array> {
  const open: Level[] = []
  const lineStart = (): string => `\n${'  '.repeat(open.length)}`
  let text = ''
  let value = root
  for (;;) {
    if (isObject(value) || Array.isArray(value)) {
      const keys = Array.isArray(value) ? undefined : value instanceof Fields ? value.names() : Object.keys(value)
      open.push({ value: value as Level['value'], keys, length: (keys ?? (value as unknown[])).length, at: 0 })
      text += keys === undefined ? '[' : '{'
    } else text += value instanceof JsonNumber ? value.text : JSON.stringify(value)
    let level = open.at(-1)
    while (level !== undefined && level.at === level.length) {
      open.pop()
      text += `${level.length === 0 ? '' : lineStart()}${level.keys === undefined ? ']' : '}'}`
      level = open.at(-1)
    }
    if (level === undefined) break
    const key = level.keys?.[level.at]
    text += `${level.at === 0 ? '' : ','}${lineStart()}${key === undefined ? '' : `${JSON.stringify(key)}: `}`
    value = level.value instanceof Fields ? level.value.get(key ?? '') : level.value[key ?? level.at]
    level.at++
    if (text.length < PIECE_CHARS) continue
    yield Buffer.from(text)
    text = ''
  }
  yield Buffer.from(`${text}\n`)
}

type JsonObject = Record<string, unknown>

function isObject(value: unknown): value is JsonObject {
  return typeof value === 'object' && value !== null && !Array.isArray(value) && !isNumber(value)
}

const isNumber = (value: unknown): value is number | JsonNumber =>
  typeof value === 'number' || value instanceof JsonNumber

function textOf(value: unknown): string {
  if (isObject(value) || Array.isArray(value)) return isObject(value) ? 'an object' : 'a list'
  return (isNumber(value) ? String(value) : JSON.stringify(value)).slice(0, 60)
}

function invalidResult(problem: string): NightshiftError {
  return new NightshiftError('NS_E_ENGINE_FAILED', problem, {
    remedy: 'let the app write JSON with numbers, or join its results with an assembler of your own'
  })
}
