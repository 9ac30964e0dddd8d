import { join } from 'node:path'
import { isRemote } from '../../model/address.ts'
import { type Template, TemplateSchema } from '../../model/block.ts'
import { withoutMoney } from '../../model/job-settings.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { isObject } from '../../util/json.ts'
import { describeErrors } from '../../util/schema-errors.ts'
import { canonicalKeys, type JsonObject, readJsonObject, schemaCheck, spellings, toNumber } from './json-file.ts'

/**
 * Reads a template in any published spelling: `params`, or `default_params` with `{app_id, version, parameters}` per
 * block, and numbers as text.
 * @throws NS_E_TEMPLATE_INVALID
 */
export async function readTemplate(file: string): Promise<Template> {
  const json = await readJsonObject(file, 'NS_E_TEMPLATE_INVALID')
  if (json !== undefined) return normaliseTemplate(json.value, file)
  throw new NightshiftError('NS_E_TEMPLATE_INVALID', `there is no template file ${file}`, {
    remedy: 'check the path given with --template'
  })
}

/**
 * Reads a block's template, if any. Drops remote locations, billing settings and other job fields: an untrusted app
 * could use them to exfiltrate results and secrets or drain the user's account.
 */
export async function readBlockTemplate(dir: string): Promise<Template | undefined> {
  const file = join(dir, 'template.json')
  const json = await readJsonObject(file, 'NS_E_TEMPLATE_INVALID')
  if (json === undefined) return undefined
  const { dataSource, dataDestination, ...template } = normaliseTemplate(json.value, file)
  const { id, description, app, partitioner, assembler, params, config } = template
  return {
    ...{ id, description, app, partitioner, assembler, params, config: withoutMoney(config) },
    ...(dataSource === undefined || isRemote(dataSource) ? {} : { dataSource }),
    ...(dataDestination === undefined || isRemote(dataDestination) ? {} : { dataDestination })
  }
}

/** Normalizes and validates a template. Throws NS_E_TEMPLATE_INVALID. */
export function normaliseTemplate(raw: JsonObject, file: string): Template {
  try {
    const { default_params: defaults, ...top } = canonicalKeys(raw, TOP)
    const wrapped = defaults === undefined ? {} : section(defaults, 'default_params', BLOCK_KEYS)
    const plain = top['params'] === undefined ? {} : section(top['params'], 'params', BLOCK_KEYS)
    // Keys that name no block stay, so that the check below reports them.
    const params: JsonObject = { ...wrapped, ...plain }
    for (const block of BLOCKS) {
      const { tag, parameters } = unwrap(wrapped[block])
      top[block] ??= tag
      if (top[block] === undefined) delete top[block]
      params[block] = plain[block] ?? parameters
    }
    const candidate: unknown = { ...top, ...endpoints(top), params, config: configOf(top['config']) }
    const errors = check(candidate)
    if (errors !== undefined) throw new Error(describeErrors(errors))
    return candidate as Template
  } catch (error) {
    throw new NightshiftError('NS_E_TEMPLATE_INVALID', `${file}: ${errorMessage(error)}`, {
      remedy: 'correct the template; `nightshift app new` makes a valid one to compare with'
    })
  }
}

const BLOCKS = ['partitioner', 'app', 'assembler'] as const
const ENDPOINTS = ['dataSource', 'dataDestination']
const TOP = spellings(['id', 'description', ...BLOCKS, ...ENDPOINTS, 'params', 'default_params', 'config'], {
  name: 'id',
  template_id: 'id',
  default_parameters: 'default_params',
  parameters: 'params'
})

const ENDPOINT = spellings(['dataSourceDescriptor'], { descriptor: 'dataSourceDescriptor' })
const CONFIG = spellings(['taskTimeout', 'jobTimeout', 'retries', 'isTestJob', 'trust'])
const BLOCK_KEYS = spellings(BLOCKS)
const WRAPPER = spellings(['app_id', 'version', 'parameters'], { id: 'app_id', name: 'app_id', params: 'parameters' })
const check = schemaCheck(TemplateSchema)

/** Splits `{app_id, version, parameters}` into tag and parameters. Any other value is the parameters. */
function unwrap(value: unknown): { tag: string | undefined; parameters: unknown } {
  if (!isObject(value)) return { tag: undefined, parameters: value ?? {} }
  const wrapper = canonicalKeys(value, WRAPPER)
  if (!isObject(wrapper['parameters'])) return { tag: undefined, parameters: value }
  const { app_id: id, version, parameters } = wrapper
  const versioned = typeof version === 'string' || typeof version === 'number'
  const tag = typeof id !== 'string' ? undefined : versioned ? `${id}@${version}` : id
  return { tag, parameters }
}

function endpoints(top: JsonObject): JsonObject {
  const result: JsonObject = {}
  for (const key of ENDPOINTS) {
    const value = top[key]
    if (typeof value === 'string') result[key] = { dataSourceDescriptor: value }
    else if (isObject(value)) result[key] = canonicalKeys(value, ENDPOINT)
  }
  return result
}

function configOf(value: unknown): JsonObject {
  if (value === undefined || value === null) return {}
  const config = section(value, 'config', CONFIG)
  for (const key of ['taskTimeout', 'jobTimeout', 'retries']) {
    if (key in config) config[key] = toNumber(config[key])
  }
  if (config['isTestJob'] === 'true' || config['isTestJob'] === 'false')
    config['isTestJob'] = config['isTestJob'] === 'true'
  return config
}

function section(value: unknown, key: string, known: ReadonlyMap<string, string>): JsonObject {
  if (isObject(value)) return canonicalKeys(value, known)
  throw new Error(`${key}: expected an object, got ${JSON.stringify(value)}`)
}
