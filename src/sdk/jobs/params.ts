import { NightshiftError } from '../../model/errors.ts'
import { compacted, isTooDeep, MAX_JSON_DEPTH } from '../../util/json-memory.ts'
import type { BlockParams } from '../../data/blocks/request-defaults.ts'
import { tryParseJson } from '../../util/json.ts'

/** Splits `name=value`. */
export function pairOf(text: string): readonly [name: string, value: string] {
  const at = text.indexOf('=')
  if (at > 0) return [text.slice(0, at), text.slice(at + 1)]
  throw new NightshiftError('NS_E_USAGE', `"${text}" is not a parameter`, { remedy: 'write name=value' })
}

/** The value of a `key=value` option: JSON where it parses as such, else plain text. */
export function jsonOrText(text: string): unknown {
  const value = tryParseJson(text)
  if (isTooDeep(value)) throw tooDeep()
  return value === undefined ? text : value
}

function tooDeep(): NightshiftError {
  return new NightshiftError('NS_E_TOO_LARGE', `a parameter is nested more than ${MAX_JSON_DEPTH} levels deep`, {
    remedy: 'flatten it, or pass it as a string'
  })
}

export function parseParams(given: readonly string[]): Record<string, unknown> {
  return Object.fromEntries(given.map(pairOf).map(([name, value]) => [name, jsonOrText(value)]))
}

/** The `--param` values of `job retry`. Finished chunks depend on all parameters but the assembler's. */
export function retryParams(given: readonly string[]): Pick<BlockParams, 'assembler'> {
  const other = given.find(text => !text.startsWith('assembler.'))
  if (other !== undefined)
    throw new NightshiftError('NS_E_USAGE', `a retry can only change assembler parameters, not "${other}"`, {
      remedy: 'write --param assembler.NAME=VALUE, or submit a new job'
    })
  return { assembler: mergeParams({ partitioner: {}, app: {}, assembler: {} }, given).assembler }
}

/** Adds the parameters of the command line: `app.key=value`, with dots for nested keys. */
export function mergeParams(defaults: BlockParams, given: readonly string[]): BlockParams {
  // Deep copy. With `structuredClone`, an untrusted template could take gigabytes.
  const params = compacted(defaults)
  for (const text of given) {
    const match = /^(partitioner|app|assembler)\.([^=]+)=(.*)$/s.exec(text)
    if (match === null) {
      throw new NightshiftError('NS_E_USAGE', `"${text}" is not a parameter`, {
        remedy: 'write app.key=value, partitioner.key=value or assembler.key=value'
      })
    }
    const [, owner = 'app', path = '', value = ''] = match
    assign(params[owner as keyof BlockParams], path.split('.'), jsonOrText(value))
  }
  return params
}

function assign(target: Record<string, unknown>, path: readonly string[], value: unknown): void {
  if (path.length > MAX_JSON_DEPTH) throw tooDeep()
  const [key = '', ...rest] = path
  if (['__proto__', 'constructor', 'prototype', ''].includes(key))
    throw new NightshiftError('NS_E_USAGE', `"${path.join('.')}" is not a parameter's name`)
  if (rest.length === 0) {
    target[key] = value
    return
  }
  const inner = target[key]
  const next = typeof inner === 'object' && inner !== null ? (inner as Record<string, unknown>) : {}
  target[key] = next
  assign(next, rest, value)
}
