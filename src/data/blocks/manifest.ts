import { join } from 'node:path'
import { GPU_AMOUNT_RULE, isGpuAmount } from '../../model/gpu.ts'
import { type Manifest, ManifestSchema, requireCurrentRules } from '../../model/block.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { isObject } from '../../util/json.ts'
import { describeErrors } from '../../util/schema-errors.ts'
import { canonicalKeys, type JsonObject, readJsonObject, schemaCheck, spellings, toNumber } from './json-file.ts'

/** The app directory supplies values that a manifest leaves out. */
interface AppDirectory {
  /** files below `app/`, by their relative paths */
  readonly files: readonly string[]
}

/**
 * Reads manifest.json of a block directory in any published spelling: keys in any case, `id` for `name`, `image` for
 * `container`, requirements at the top level, numbers as text.
 *
 * @throws NS_E_MANIFEST_MISSING, NS_E_MANIFEST_INVALID
 */
export async function readManifest(dir: string, app: AppDirectory): Promise<Manifest> {
  const path = join(dir, 'manifest.json')
  const json = await readJsonObject(path, 'NS_E_MANIFEST_INVALID')
  if (json === undefined) {
    throw new NightshiftError('NS_E_MANIFEST_MISSING', `there is no manifest.json in ${dir}`, {
      remedy: 'name the directory that holds manifest.json and app/, or make one with `nightshift app new`'
    })
  }
  const manifest = normaliseManifest(json.value, json.text, app, path)
  requireCurrentRules(manifest)
  return manifest
}

/**
 * Normalizes and validates a manifest.
 * @param text the raw file, because parsing drops the zero of `1.0`
 * @param path used in errors
 */
export function normaliseManifest(raw: JsonObject, text: string, app: AppDirectory, path: string): Manifest {
  try {
    const manifest = gather(raw, text)
    const entrypoint = entrypointOf(manifest['entrypoint'], app)
    const platform = platformOf(manifest['platform'], manifest['platform_config'] as JsonObject, entrypoint)
    // host programs vary between machines, and own workers need no verification
    const determinism = platform === 'host' ? { determinism: 'none' } : {}
    const candidate: unknown = { ...determinism, ...manifest, entrypoint, platform }
    const errors = check(candidate)
    if (errors !== undefined) throw new Error(describeErrors(errors))
    return candidate as Manifest
  } catch (error) {
    throw new NightshiftError('NS_E_MANIFEST_INVALID', `${path}: ${errorMessage(error)}`, {
      remedy: 'correct manifest.json; `nightshift app new` makes a valid one to compare with'
    })
  }
}

const TOP = spellings(Object.keys(ManifestSchema.properties), {
  id: 'name',
  kind: 'type',
  config: 'platform_config',
  requirements: 'device_requirements'
})

const PLATFORM_CONFIG = spellings(Object.keys(ManifestSchema.properties.platform_config.properties), {
  image: 'container',
  container_image: 'container'
})

const DEVICE = spellings(Object.keys(ManifestSchema.properties.device_requirements.properties), {
  cpu: 'min_cpu',
  cpus: 'min_cpu',
  min_cpus: 'min_cpu',
  min_cores: 'min_cpu',
  memory: 'min_memory',
  min_ram: 'min_memory',
  disk: 'min_disk',
  gpus: 'gpu',
  min_gpu: 'gpu'
})

const check = schemaCheck(ManifestSchema)

function gather(raw: JsonObject, text: string): JsonObject {
  const top = canonicalKeys(raw, TOP)
  const config = nested(top, 'platform_config', PLATFORM_CONFIG)
  const device = nested(top, 'device_requirements', DEVICE)
  if ('version' in top) top['version'] = versionOf(top['version'], text)
  if (typeof top['type'] === 'string') top['type'] = kindOf(top['type'])
  if (typeof top['determinism'] === 'string')
    top['determinism'] = top['determinism'].trim().toLowerCase().replace(/_/g, '-')
  for (const key of ['comparator', 'checker']) if (typeof top[key] === 'string') top[key] = relative(top[key])
  for (const key of ['min_cpu', 'min_memory', 'min_disk', 'min_gpu_memory']) {
    if (key in device) device[key] = toNumber(device[key])
  }
  if (typeof device['gpu'] === 'number' && !isGpuAmount(device['gpu']))
    throw new Error(`device_requirements: gpu must be ${GPU_AMOUNT_RULE}`)
  if (typeof device['gpu'] === 'string') device['gpu'] = device['gpu'] === '' ? [] : [device['gpu']]
  if (typeof device['gpu_models'] === 'string') device['gpu_models'] = [device['gpu_models']]
  if ([device['gpu'], device['gpu_models']].every(models => Array.isArray(models) && models.length > 0))
    throw new Error('device_requirements: with gpu_models, gpu must be the number of GPUs')
  if (Array.isArray(device['gpu']) && [...new Set(device['gpu'])].join('|').length > MAX_GPU_NAMES_CHARS)
    throw new Error(`device_requirements: the names in gpu exceed ${MAX_GPU_NAMES_CHARS} characters; shorten them`)
  return { ...withoutNull(top), platform_config: withoutNull(config), device_requirements: withoutNull(device) }
}

/** A choice of models travels as one selector, together with its memory. */
const MAX_GPU_NAMES_CHARS = 240

/** The section under `key`, merged with any of its keys given at the top level. */
function nested(top: JsonObject, key: string, known: ReadonlyMap<string, string>): JsonObject {
  const section = top[key] ?? {}
  if (!isObject(section)) throw new Error(`${key}: expected an object, got ${JSON.stringify(section)}`)
  const result = canonicalKeys(section, known)
  const keys = new Set(known.values())
  for (const [spelling, value] of Object.entries(canonicalKeys(top, known))) {
    if (!keys.has(spelling) || spelling in result) continue
    result[spelling] = value
    for (const original of Object.keys(top)) {
      if (Object.keys(canonicalKeys({ [original]: 0 }, known))[0] === spelling) delete top[original]
    }
  }
  return result
}

function withoutNull(value: JsonObject): JsonObject {
  return Object.fromEntries(Object.entries(value).filter(([, content]) => content !== null))
}

function versionOf(value: unknown, text: string): unknown {
  if (typeof value !== 'number') return typeof value === 'string' ? value.trim() : value
  const written = /"version"\s*:\s*(\d+(?:\.\d+)?)\s*[,}]/i.exec(text)?.[1]
  const digits = written !== undefined && Number(written) === value ? written : String(value)
  return digits.includes('.') ? digits : `${digits}.0`
}

const KINDS: Readonly<Record<string, string>> = {
  partitioning_engine: 'partitioner',
  partitioning: 'partitioner',
  assembling_engine: 'assembler',
  assembling: 'assembler'
}

function kindOf(value: string): string {
  const kind = value.trim().toLowerCase().replace(/[ -]/g, '_')
  return KINDS[kind] ?? kind
}

function entrypointOf(value: unknown, { files }: AppDirectory): unknown {
  if (value === undefined || value === null || value === '') return defaultEntrypoint(files)
  if (typeof value !== 'string') return value
  const path = value.trim().replace(/^(\.\/)+/, '')
  const entry = files.includes(path) ? path : relative(path)
  if (files.includes(entry)) return entry
  throw new Error(
    `entrypoint: "${value}" is not a file of the app directory, ` +
      `which holds ${files.length === 0 ? 'nothing' : files.slice(0, 10).join(', ')}`
  )
}

/** The path of a script relative to the app directory. */
function relative(path: string): string {
  return path
    .trim()
    .replace(/^(\.\/)+/, '')
    .replace(/^app\//, '')
}

function defaultEntrypoint(files: readonly string[]): string {
  const candidates = files.filter(file => /^main\.[^./]+$/.test(file))
  const [only] = candidates
  if (only !== undefined && candidates.length === 1) return only
  throw new Error(
    'entrypoint is missing, ' +
      `and app/ holds ${candidates.length === 0 ? 'no main.* file' : candidates.join(' and ')} to choose from`
  )
}

function platformOf(value: unknown, config: JsonObject, entrypoint: unknown): unknown {
  if (typeof value === 'string' && value.trim() !== '') return value.trim().toLowerCase().replace(/_/g, '-')
  if (value !== undefined && value !== null && value !== '') return value
  if (typeof config['container'] === 'string' && config['container'] !== '') return 'docker'
  if (typeof entrypoint === 'string' && entrypoint.endsWith('.wasm')) return 'wasm'
  throw new Error('platform is missing; it must be "docker", "host", "wasm" or "python-wasm"')
}
