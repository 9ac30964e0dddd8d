// Decides which indexes uv may ask for a package. They are passed in variables, because other users could read a login
// in a command line.
import type { PackageIndexes, PythonPin } from '../../model/python-env.ts'

const PYTORCH_INDEX = 'https://download.pytorch.org/whl'
/** Only PyTorch's indexes have versions such as `2.5.1+cu121`. The label is the index's name. */
const PYTORCH_RELEASE =
  /^(?:torch[\w-]*|(?:pytorch-)?triton[\w-]*|xformers|fbgemm[\w-]*)==.*\+(cpu|xpu|cu\d+|rocm[\d.]+)$/

export interface IndexChoice {
  readonly indexes: PackageIndexes
  /** the worker's */
  readonly env: NodeJS.ProcessEnv
  readonly pipOptions: Readonly<Record<string, string>>
  /** the packages whose wheels the caller has sent */
  readonly inArchives: ReadonlySet<string>
}

export interface IndexSettings {
  readonly noIndex: boolean
  readonly env: NodeJS.ProcessEnv
}

/** The settings to try for a package, in order. A refused login must end the search. */
export function settingsFor(pin: PythonPin, choice: IndexChoice): IndexSettings[] {
  if (choice.inArchives.has(pin.name)) return [{ noIndex: true, env: { UV_FIND_LINKS: 'archives' } }]
  if (pin.index !== undefined) return [onlyIndex(pin.index.url, pin.index.name)]
  const declared = declaredSettings(choice)
  if (declared.noIndex) return [declared]
  // uv stops at the first index that knows a name, whereas pip, which the caller may have used, asks them all
  const everyIndex = { ...declared, env: { ...declared.env, UV_INDEX_STRATEGY: 'unsafe-first-match' } }
  const label = PYTORCH_RELEASE.exec(`${pin.name}==${pin.version}`)?.[1]
  return [
    declared,
    ...(declared.env['UV_INDEX'] === undefined ? [] : [everyIndex]),
    ...(label === undefined ? [] : [onlyIndex(`${PYTORCH_INDEX}/${label}`)])
  ]
}

/** The caller's indexes, then this machine's. */
export function declaredSettings({ indexes, env, pipOptions }: IndexChoice): IndexSettings {
  const { url, extraUrls, findLinks, noIndex = false, names } = indexes
  const withName = (indexUrl: string): string => named(indexUrl, names?.[indexUrl])
  const ownDefault = env['UV_DEFAULT_INDEX'] ?? env['UV_INDEX_URL'] ?? pipOptions['index-url']
  return {
    noIndex,
    env: {
      UV_INDEX_URL: undefined,
      UV_DEFAULT_INDEX: url === undefined ? ownDefault : withName(url),
      UV_INDEX: [...extraUrls.map(withName), env['UV_INDEX']].filter(Boolean).join(' ') || undefined,
      UV_FIND_LINKS: ['archives', ...findLinks, env['UV_FIND_LINKS']].filter(Boolean).join(','),
      UV_INDEX_STRATEGY: 'first-index'
    }
  }
}

function onlyIndex(url: string, name?: string): IndexSettings {
  const others = { UV_INDEX_URL: undefined, UV_EXTRA_INDEX_URL: undefined, UV_FIND_LINKS: undefined }
  // UV_INDEX ranks above the indexes of this machine's uv.toml, and UV_DEFAULT_INDEX replaces PyPI
  const env = { ...others, UV_INDEX: named(url, name), UV_DEFAULT_INDEX: url, UV_INDEX_STRATEGY: 'first-index' }
  return { noIndex: false, env }
}

function named(url: string, name: string | undefined): string {
  return name === undefined ? url : `${name}=${url}`
}
