import { type ErrorCode, errorMessage, NightshiftError } from '../model/errors.ts'
import { isTooDeep, MAX_JSON_DEPTH } from './json-memory.ts'
import { isObject } from './json.ts'

/** Parses a file that a person has written, and explains the usual mistakes. */
export function parseJsonObject(text: string, path: string, code: ErrorCode): Record<string, unknown> {
  try {
    const value: unknown = JSON.parse(text)
    if (!isObject(value)) throw new Error('it is not an object')
    if (isTooDeep(value)) throw new Error(`it has more than ${MAX_JSON_DEPTH} levels`)
    return value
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
