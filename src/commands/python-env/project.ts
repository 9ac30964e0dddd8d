import { existsSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parse } from 'smol-toml'
import { errorMessage } from '../../model/errors.ts'
import type { PackageIndex, PackageIndexes, PackageOrigin } from '../../model/python-env.ts'
import { lineage } from '../shared/tree.ts'
import { readSourceText } from './source-text.ts'

const LOCK_FILES = ['uv.lock', 'poetry.lock', 'pdm.lock', 'pylock.toml']
const ROOT_MARKERS = [...LOCK_FILES, 'requirements.txt', 'pyproject.toml', '.git']
const MAX_FILE_BYTES = 32 * 1024 ** 2
const HTTP = /^https?:/
const STRONG_HASH = /^sha(256|384|512):[\da-f]{64,}$/
const PYPI = /^https:\/\/pypi\.org\/simple\/?$/

/** The packages that a project names and where it gets them. Versions are taken from what is installed. */
export class PythonProject {
  readonly names = new Set<string>()
  /** the versions in uv.lock */
  readonly locked = new Map<string, string[]>()
  readonly indexes: PackageIndexes = { extraUrls: [], findLinks: [] }
  /** hashes and index, by `name==version` */
  readonly #releases = new Map<string, { readonly hashes: string[]; readonly url?: string }>()
  /** the index name that pyproject.toml gives a package */
  readonly #sources = new Map<string, string>()
  /** URLs by index name, also of indexes that serve only the packages bound to them */
  readonly #named = new Map<string, string>()
  readonly #env: NodeJS.ProcessEnv
  readonly #included = new Set<string>()

  /** Reads the user's settings, then the nearest project at or above `cwd`. Throws for invalid TOML. */
  constructor(cwd: string, env: NodeJS.ProcessEnv, pipOptions: Readonly<Record<string, string>>) {
    this.#env = env
    for (const [name, values] of Object.entries(pipOptions))
      for (const value of values.split(/\s+/)) this.#option(name, value, cwd)
    const config = join(env['XDG_CONFIG_HOME'] ?? join(env['HOME'] ?? '/', '.config'), 'uv')
    this.#uvSettings(readToml(join(config, 'uv.toml')), config)
    const root = lineage(cwd).findLast(directory => ROOT_MARKERS.some(name => existsSync(join(directory, name))))
    if (root !== undefined) {
      for (const name of LOCK_FILES) this.#lock(root, name)
      this.#pyproject(root)
      this.#uvSettings(readToml(join(root, 'uv.toml')), root)
      this.#requirements(join(root, 'requirements.txt'))
    }
    for (const name of ['INDEX_URL', 'DEFAULT_INDEX', 'EXTRA_INDEX_URL', 'INDEX', 'FIND_LINKS'])
      for (const value of env[`UV_${name}`]?.split(name === 'FIND_LINKS' ? ',' : ' ') ?? []) {
        const [, indexName, url = ''] = /^(?:([\w-]+)=)?(.*)$/s.exec(value) ?? []
        if (indexName !== undefined) this.#name(indexName, url)
        this.#option(normalize(name), url, cwd)
      }
  }

  /** The index and hashes that the project binds an installed version to. */
  originOf(name: string, version: string): PackageOrigin {
    const release = this.#releases.get(`${name}==${version}`)
    const url = release?.url ?? this.#named.get(this.#sources.get(name) ?? '')
    return {
      ...(url === undefined || PYPI.test(url) ? {} : { index: this.#indexAt(url) }),
      ...(release === undefined || release.hashes.length === 0 ? {} : { hashes: release.hashes })
    }
  }

  /** Lock files omit the name of an index and the login in its URL. */
  #indexAt(lockedUrl: string): PackageIndex {
    const location = (url: string): string => url.replace(/\/\/[^/]*@/, '//').replace(/\/+$/, '')
    const { url: defaultUrl = '', extraUrls, names } = this.indexes
    const declared = [...this.#named.values(), defaultUrl, ...extraUrls]
    const url = declared.find(other => location(other) === location(lockedUrl)) ?? lockedUrl
    return { url, name: names?.[url] }
  }

  #name(name: string, url: string): void {
    this.#named.set(name, url)
    this.indexes.names = { ...this.indexes.names, [url]: name }
  }

  #lock(root: string, file: string): void {
    const lock = readToml(join(root, file))
    for (const entry of [...select(lock, 'package'), ...select(lock, 'packages')]) {
      const [name = ''] = strings(entry, 'name')
      this.#declare(name)
      const [version = ''] = strings(entry, 'version')
      for (const registry of strings(entry, 'source.registry')) {
        if (!HTTP.test(registry)) this.#option('find-links', registry, root)
        this.locked.set(name, [...(this.locked.get(name) ?? []), version])
      }
      const isOfPoetryIndex = strings(entry, 'source.type').includes('legacy')
      const urls = ['source.registry', 'index', ...(isOfPoetryIndex ? ['source.url'] : [])]
      const hashes = [
        ...['wheels', 'sdist', 'files'].flatMap(kind => strings(entry, `${kind}.hash`)),
        ...['wheels', 'sdist'].flatMap(kind => strings(entry, `${kind}.hashes.sha256`).map(hex => `sha256:${hex}`))
      ]
      const url = urls.flatMap(path => strings(entry, path)).find(text => HTTP.test(text))
      this.#releases.set(`${normalize(name)}==${version}`, {
        hashes: hashes.filter(hash => STRONG_HASH.test(hash)),
        url
      })
    }
  }

  #pyproject(root: string): void {
    const toml = readToml(join(root, 'pyproject.toml'))
    for (const path of ['project.dependencies', 'project.optional-dependencies.*', 'dependency-groups.*'])
      for (const requirement of strings(toml, path)) this.#declare(requirement)
    for (const path of ['tool.poetry.dependencies', 'tool.poetry.group.*.dependencies'])
      for (const [name, dependency] of entries(toml, path)) {
        this.#declare(name)
        this.#bind(name, strings({ dependency }, 'dependency.source'))
      }
    for (const [name, source] of entries(toml, 'tool.uv.sources')) this.#bind(name, strings({ source }, 'source.index'))
    for (const source of select(toml, 'tool.*.source'))
      for (const url of strings(source, 'url')) {
        for (const name of strings(source, 'name')) this.#name(name, url)
        if (!strings(source, 'priority').includes('explicit')) this.#option('index', url, root)
      }
    this.#uvSettings(select(toml, 'tool.uv')[0], root)
  }

  /** Several indexes for one package depend on the platform. The lock file then says which one was used. */
  #bind(name: string, [index, ...others]: readonly string[]): void {
    if (index !== undefined && others.length === 0) this.#sources.set(normalize(name), index)
  }

  #uvSettings(settings: unknown, directory: string): void {
    for (const table of [settings, ...select(settings, 'pip')])
      for (const name of ['index-url', 'extra-index-url', 'find-links', 'no-index'])
        for (const value of strings(table, name)) this.#option(name, value, directory)
    for (const index of select(settings, 'index')) {
      const name = strings(index, 'default').includes('true') ? 'default-index' : 'index'
      const isFlat = strings(index, 'format').includes('flat')
      const isExplicit = strings(index, 'explicit').includes('true')
      for (const url of strings(index, 'url')) {
        if (!isFlat) for (const indexName of strings(index, 'name')) this.#name(indexName, url)
        if (isFlat || !isExplicit) this.#option(isFlat ? 'find-links' : name, url, directory)
      }
    }
  }

  #requirements(file: string): void {
    if (this.#included.has(file)) return
    this.#included.add(file)
    const text = readSourceText(file, MAX_FILE_BYTES)
      .replaceAll(/(^|[^\S\n])#.*/gm, '')
      .replaceAll(/\\[^\S\n]*\n/g, '')
      .replaceAll(/\$\{(\w+)\}/g, (all, name: string) => this.#env[name] ?? all)
    for (const line of text.split('\n').map(raw => raw.trim())) {
      if (!line.startsWith('-')) this.#requirement(line)
      else
        for (const option of line.split(/\s+(?=-[-\w])/)) {
          const [, long, short, , value = ''] = /^(?:--([\w-]+)|-(\w))[\s=]*(["']?)(.*)\3$/.exec(option) ?? []
          if (long === 'requirement' || short === 'r') this.#requirements(resolve(dirname(file), value))
          else this.#option(long ?? short ?? '', long === 'no-index' ? 'true' : value, dirname(file))
        }
    }
  }

  #requirement(line: string): void {
    this.#declare(line)
    const [, name, version] = /^([\w.-]+)(?:\[.*?\])?\s*==\s*([^\s;]+)/.exec(line) ?? []
    if (name === undefined) return
    const hashes = [...line.matchAll(/--hash[=\s]+(\S+)/g)].map(([, hash = '']) => hash)
    const release = `${normalize(name)}==${version}`
    if (!this.#releases.has(release))
      this.#releases.set(release, { hashes: hashes.filter(hash => STRONG_HASH.test(hash)) })
  }

  /** Skips paths and URLs: what was installed from them says so itself. */
  #declare(requirement: string): void {
    const name = /^\w[\w.-]*(?=$|[\s[(<>=!~;@])/.exec(requirement.trim())?.[0]
    if (name !== undefined && name !== 'python') this.names.add(normalize(name))
  }

  #option(name: string, value: string, directory: string): void {
    const { indexes } = this
    const add = (list: string[], item: string): void => {
      if (!list.includes(item)) list.push(item)
    }
    if (value === '') return
    if (name === 'no-index') indexes.noIndex = /^(1|true|yes|on)$/i.test(value)
    else if (['i', 'index-url', 'default-index'].includes(name)) indexes.url = value
    else if (name === 'extra-index-url' || (name === 'index' && !PYPI.test(value))) add(indexes.extraUrls, value)
    else if (name === 'f' || name === 'find-links') {
      const path = value.startsWith('file:///') ? fileURLToPath(value) : resolve(directory, value.replace(/^file:/, ''))
      add(indexes.findLinks, HTTP.test(value) ? value : path)
    }
  }
}

function normalize(name: string): string {
  return name.replaceAll(/[-_.]+/g, '-').toLowerCase()
}

function readToml(file: string): unknown {
  try {
    return parse(readSourceText(file, MAX_FILE_BYTES), { integersAsBigInt: 'asNeeded' })
  } catch (cause) {
    throw new Error(`${file} cannot be read: ${errorMessage(cause).split('\n')[0]}`, { cause })
  }
}

/** The values at a dotted path, in which `*` is any key. Arrays are flattened. */
function select(root: unknown, path: string): unknown[] {
  const children = (value: unknown, key: string): unknown[] =>
    Object.entries(value ?? {}).flatMap(([name, child]): unknown => (key === '*' || key === name ? child : []))
  return path.split('.').reduce<unknown[]>((values, key) => values.flatMap(value => children(value, key)), [root])
}

function entries(root: unknown, path: string): [string, unknown][] {
  return select(root, path).flatMap(table => Object.entries(table ?? {}))
}

function strings(root: unknown, path: string): string[] {
  return select(root, path).flatMap(value => (typeof value === 'string' || value === true ? String(value) : []))
}
