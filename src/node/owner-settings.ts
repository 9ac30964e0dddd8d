import type { OwnerRules, OwnerSettings } from '../model/owner-rules.ts'
import { ownerFile, writeOwnerSettings, readRawSettings } from './owner-watch.ts'
import { ensurePrivateDirectory } from '../fs/private-directory.ts'
import { claimMachineRoot, dataDirectory } from '../util/paths.ts'

/** Selects a settings file: `config`, or else the one in the data directory. */
interface SettingsLocation {
  readonly data?: string
  readonly config?: string
}

export function settingsFile({ data, config }: SettingsLocation): string {
  return ownerFile(data ?? dataDirectory('worker'), { file: config })
}

/** Applies `change` to the owner's settings file and returns the resulting rules. */
export async function changeSettings(
  location: SettingsLocation,
  change: (settings: OwnerSettings) => object
): Promise<OwnerRules> {
  // Limits can be set before the first start. A directory that the user named must exist: it may be a typo.
  if ((location.data ?? location.config) === undefined) {
    claimMachineRoot()
    await ensurePrivateDirectory(dataDirectory('worker'))
  }
  const file = settingsFile(location)
  return await writeOwnerSettings(file, change(await readRawSettings(file)))
}

export function withSetting(
  settings: object,
  [first = '', ...rest]: readonly string[],
  value: unknown
): Record<string, unknown> {
  const { [first]: inner, ...others } = settings as Record<string, unknown>
  const next = rest.length === 0 ? value : withSetting(isObject(inner) ? inner : {}, rest, value)
  // prune empty groups: validation treats them as set, which can conflict with other settings
  const isGone = next === undefined || (value === undefined && isObject(next) && Object.keys(next).length === 0)
  return isGone ? others : { ...others, [first]: next }
}

/** Maps dotted names such as `inUse.cpu` to JSON values. */
export function flattenRules(rules: object, prefix = ''): ReadonlyMap<string, string> {
  return new Map(
    Object.entries(rules).flatMap(([name, value]: [string, unknown]) =>
      isObject(value) && !Array.isArray(value)
        ? [...flattenRules(value, `${prefix}${name}.`)]
        : [[`${prefix}${name}`, JSON.stringify(value)] as const]
    )
  )
}

function isObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null
}
