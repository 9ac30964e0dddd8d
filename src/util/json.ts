import { orUndefined } from './fallible.ts'

/** Returns undefined for invalid JSON. The parser's error is dropped, because it quotes possibly secret input. */
export function tryParseJson(text: string): unknown {
  return orUndefined((): unknown => JSON.parse(text))
}

export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

/** The offset after the string that opens at `start`. */
export function endOfString(json: string, start: number): number {
  for (let at = json.indexOf('"', start + 1); at !== -1; at = json.indexOf('"', at + 1)) {
    let before = at - 1
    while (json[before] === '\\') before--
    if ((at - before) % 2 === 1) return at + 1
  }
  return json.length
}
