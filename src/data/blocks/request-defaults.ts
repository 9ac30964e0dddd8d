// What a job request takes from its template, or from the job that it repeats.
import { builtinEngines } from '../engines/engines.ts'
import type { BlockKind, DataLocation, Template } from '../../model/block.ts'
import { pick } from '../../util/pick.ts'

type Values = Readonly<Record<string, unknown>>
export type BlockParams = Record<BlockKind, Record<string, unknown>>

/** The fields of a request that can have defaults. Blocks are given by name. */
export interface RequestFields {
  readonly name?: string | undefined
  readonly description?: string | undefined
  readonly app?: string | undefined
  readonly partitioner?: string | undefined
  readonly assembler?: string | undefined
  readonly params?: { readonly [Kind in BlockKind]?: Values } | undefined
  readonly config?: Values | undefined
  readonly dataSource?: DataLocation | undefined
  readonly dataDestination?: DataLocation | undefined
  readonly inputFrom?: string | undefined
}

export type RequestDefaults = RequestFields & { readonly params: BlockParams; readonly config: Values }

export const DEFAULT_ENGINE = 'passthrough'

const PLAIN_FIELDS = [
  'name',
  'description',
  'app',
  'partitioner',
  'assembler',
  'dataSource',
  'dataDestination'
] as const

/** Templates can carry arbitrary keys, which must not reach a request. */
export function fieldsOfTemplate(template: Template | undefined): RequestFields {
  return template === undefined
    ? {}
    : { ...pick(template, ['params', 'config']), ...plainFields(template), name: template.id }
}

/** If a request gives one of an engine's alternatives, such as `count` or `size`, drops the template's others. */
export function withoutAlternatives(given: RequestFields, template: RequestFields): RequestFields {
  const paramsOf = (kind: 'partitioner' | 'assembler'): Values => {
    const { alternatives = [] } = builtinEngines[kind](template[kind] ?? '') ?? {}
    const isGiven = (name: string): boolean => name in (given.params?.[kind] ?? {})
    const replaced = alternatives.some(isGiven) ? alternatives.filter(name => !isGiven(name)) : []
    return Object.fromEntries(
      Object.entries(template.params?.[kind] ?? {}).filter(([name]) => !replaced.includes(name))
    )
  }
  return {
    ...template,
    params: { ...template.params, partitioner: paramsOf('partitioner'), assembler: paramsOf('assembler') }
  }
}

/** The part of `base` that a request does not replace. Another engine does not get its parameters. */
export function defaultsFor(given: RequestFields, base: RequestFields): RequestDefaults {
  const settings = setValues(given.config)
  // A number of replicas would override the confidence.
  const isReplaced = (name: string): boolean => name in settings || (name === 'replicas' && 'confidence' in settings)
  const paramsOf = (kind: BlockKind): Record<string, unknown> =>
    kind === 'app' || (given[kind] ?? base[kind]) === base[kind] ? { ...base.params?.[kind] } : {}
  return {
    ...plainDefaults(given, base),
    params: { partitioner: paramsOf('partitioner'), app: paramsOf('app'), assembler: paramsOf('assembler') },
    config: Object.fromEntries(Object.entries(base.config ?? {}).filter(([name]) => !isReplaced(name)))
  }
}

/** Fills in a request parameter by parameter, and setting by setting. */
export function withDefaults<Given extends RequestFields>(given: Given, base: RequestFields): Given & RequestDefaults {
  const { params, config, ...fields } = defaultsFor(given, base)
  const paramsOf = (kind: BlockKind): Record<string, unknown> => ({ ...params[kind], ...given.params?.[kind] })
  return {
    ...given,
    ...fields,
    params: { partitioner: paramsOf('partitioner'), app: paramsOf('app'), assembler: paramsOf('assembler') },
    config: { ...config, ...setValues(given.config) }
  }
}

/** Fills in a request as ByteNite's API does: the parameters that it gives for a block replace all of that block's. */
export function withApiDefaults<Given extends RequestFields>(
  given: Given,
  base: RequestFields
): Given & RequestDefaults {
  return {
    ...given,
    ...plainDefaults(given, base),
    params: { partitioner: {}, app: {}, assembler: {}, ...base.params, ...given.params },
    config: { ...base.config, ...given.config }
  }
}

function plainFields(fields: RequestFields): RequestFields {
  return pick(fields, PLAIN_FIELDS)
}

function plainDefaults(given: RequestFields, base: RequestFields): RequestFields {
  const isGiven = (name: keyof RequestFields): boolean =>
    given[name] !== undefined || (name === 'dataSource' && given.inputFrom !== undefined)
  const missing = PLAIN_FIELDS.filter(name => !isGiven(name))
  return pick(base, missing)
}

function setValues(values: Values = {}): Values {
  return Object.fromEntries(Object.entries(values).filter(([, value]) => value !== undefined && value !== null))
}
