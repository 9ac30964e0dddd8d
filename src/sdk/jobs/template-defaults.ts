import { dirname, join } from 'node:path'
import { builtinEngines } from '../../data/engines/engines.ts'
import type { BlockKind, Template } from '../../model/block.ts'

export type BlockParams = Record<BlockKind, Record<string, unknown>>

/** The engines that the user chose. */
type Engines = { readonly [Kind in 'partitioner' | 'assembler']?: string | undefined }

/** An engine that a template names with "./" is a directory beside the template. */
export function templateEngine(name = 'passthrough', templateFile: string | undefined): string {
  return name.startsWith('./') && templateFile !== undefined ? join(dirname(templateFile), name) : name
}

/**
 * The template's parameters that still apply. Another engine does not get them, and of alternatives such as `count`
 * and `size` only the one that the user gave counts.
 */
export function defaultParams(
  template: Template | undefined,
  engines: Engines,
  given: Partial<BlockParams>
): BlockParams {
  const params = { partitioner: {}, app: {}, assembler: {}, ...template?.params }
  const left = (kind: keyof Engines): Record<string, unknown> => {
    if (engines[kind] !== undefined && engines[kind] !== template?.[kind]) return {}
    const { alternatives = [] } = builtinEngines[kind](template?.[kind] ?? '') ?? {}
    const isGiven = (name: string): boolean => name in (given[kind] ?? {})
    const replaced = alternatives.some(isGiven) ? alternatives.filter(name => !isGiven(name)) : []
    return Object.fromEntries(Object.entries(params[kind]).filter(([name]) => !replaced.includes(name)))
  }
  return { app: params.app, partitioner: left('partitioner'), assembler: left('assembler') }
}

/** The settings that the user gave, over those of the template. */
export function jobConfig(template: Template | undefined, given: object = {}): Record<string, unknown> {
  const set = Object.fromEntries(Object.entries(given).filter(([, value]) => (value ?? undefined) !== undefined))
  // A number of replicas would override the confidence.
  const defaults = Object.entries(template?.config ?? {}).filter(
    ([name]) => name !== 'replicas' || !('confidence' in set)
  )
  return { ...Object.fromEntries(defaults), ...set }
}
