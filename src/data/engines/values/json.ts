// Takes JSON apart without converting its values, which would round numbers.

import { endOfString, tryParseJson } from '../../../util/json.ts'

/** The content of a JSON string; any other value as written. */
export function jsonText(value: string): string {
  if (!value.startsWith('"')) return value
  return value.includes('\\') ? ((tryParseJson(value) as string | undefined) ?? value) : value.slice(1, -1)
}

/** The members of an object, or the elements of an array with empty names, as written. It does not validate. */
export function* jsonEntries(json: string): Iterable<readonly [name: string, value: string]> {
  let [depth, start, name] = [0, 0, '']
  for (let at = 0; at < json.length; at++) {
    const char = json[at]
    if (char === '"') at = endOfString(json, at) - 1
    else if (char === '{' || char === '[') {
      if (depth++ === 0) start = at + 1
    } else if (char === ':' && depth === 1) {
      name = jsonText(json.slice(start, at).trim())
      start = at + 1
    } else if (char === ',' ? depth === 1 : (char === '}' || char === ']') && --depth === 0) {
      const value = json.slice(start, at).trim()
      if (value !== '') yield [name, value]
      start = at + 1
    }
  }
}

/** The value at a path of member names, as written. */
export function jsonAt(json: string, [first, ...rest]: readonly string[]): string | undefined {
  if (first === undefined) return json
  for (const [name, value] of jsonEntries(json)) if (name === first) return jsonAt(value, rest)
  return undefined
}

const MAX_PATH_DEPTH = 8

/** All members of an object and of the objects within it, outer ones first. */
export function jsonFields(json: string, parent: readonly string[] = []): { path: string[]; value: string }[] {
  if (!json.startsWith('{') || parent.length === MAX_PATH_DEPTH) return []
  const fields = [...jsonEntries(json)].map(([name, value]) => ({ path: [...parent, name], value }))
  return [...fields, ...fields.flatMap(({ path, value }) => jsonFields(value, path))]
}

/** Valid JSON without white space and needless escapes. Numbers stay as written. */
export function compactJson(json: string): string {
  let compact = ''
  for (let at = 0; at < json.length;) {
    const quote = (json.indexOf('"', at) + 1 || json.length + 1) - 1
    const end = endOfString(json, quote)
    const string = json.slice(quote, end)
    compact += json.slice(at, quote).replaceAll(/\s+/g, '')
    compact += string.includes('\\') ? JSON.stringify(JSON.parse(string)) : string
    at = end
  }
  return compact
}

/** A JSON number as written. */
export class JsonNumber {
  readonly text: string

  constructor(text: string) {
    this.text = text
  }

  toString(): string {
    return this.text
  }
}

/**
 * Like JSON.parse, but numbers other than short integers become `JsonNumber`s.
 * @throws SyntaxError
 */
export function parseExactJson(json: string): unknown {
  const plain: unknown = JSON.parse(json)
  return /\d[.eE]|\d{16}/.test(json) ? exactValue(json.trim()) : plain
}

function exactValue(json: string): unknown {
  if (json.startsWith('[')) return Array.from(jsonEntries(json), ([, value]) => exactValue(value))
  if (json.startsWith('{'))
    return Object.fromEntries(Array.from(jsonEntries(json), ([name, value]) => [name, exactValue(value)]))
  return /^-?\d/.test(json) && !/^-?\d{1,15}$/.test(json) ? new JsonNumber(detached(json)) : JSON.parse(json)
}

/** A substring would keep the whole document in memory. */
const detached = (text: string): string => JSON.parse(JSON.stringify(text)) as string
