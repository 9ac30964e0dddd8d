import { mkdir, readdir, rm, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { NightshiftError } from '../../../model/errors.ts'
import { totalSize } from '../../../model/files.ts'
import { runOrThrow, runTool } from './programs.ts'

interface DebianPackage {
  readonly name: string
  readonly version: string
  /** compressed size */
  readonly size: number
}

export type BuildProgressReporter = (text: string, progress?: { readonly done: number; readonly total: number }) => void

export interface BuildControl {
  readonly signal: AbortSignal
  readonly report: BuildProgressReporter
}

interface AptOptions extends BuildControl {
  /** holds private package indexes; the system's are never modified */
  readonly cacheDir: string
}

/** Packages that only matter when maintainer scripts run. */
const EXCLUDED_PACKAGES = /^(dpkg|debconf|cdebconf|init-system-helpers|perl-base|tar|libgl1-mesa-dri|libllvm.*)$/

/** Older package indexes may list versions that are no longer available. */
const MAX_INDEX_AGE_MS = 24 * 3600 * 1000
const SYSTEM_LISTS = '/var/lib/apt/lists'

/** Downloads packages for the host's Debian or Ubuntu release, without root and without installing them. */
export class Apt {
  readonly #options: AptOptions
  #lists: readonly string[] = []

  constructor(options: AptOptions) {
    this.#options = options
  }

  /**
   * Extracts packages and their full dependency closure under `root`. Maintainer scripts do not run.
   * @param alone skip dependencies
   * @throws NS_E_IMAGE for an unknown package
   */
  async unpack(names: readonly string[], root: string, { alone = false } = {}): Promise<void> {
    const debs = `${root}.debs`
    await mkdir(root, { recursive: true })
    const get = async (): Promise<void> => {
      const chosen = await this.#resolve(names)
      await rm(debs, { recursive: true, force: true })
      await mkdir(debs)
      await this.#download(alone ? chosen.filter(({ name }) => names.includes(name)) : chosen, debs)
    }
    try {
      await get()
    } catch (error) {
      if (this.#options.signal.aborted || this.#lists.length > 0 || (await areFresh(SYSTEM_LISTS))) throw error
      await this.#updateIndexes()
      await get()
    }
    const files = (await readdir(debs)).sort()
    this.#options.report(`unpacking ${files.length} Debian packages`)
    for (const name of files)
      await runOrThrow('dpkg-deb', ['-x', join(debs, name), root], {
        signal: this.#options.signal,
        what: `unpacking ${name}`
      })
    await rm(debs, { recursive: true })
  }

  /**
   * Returns a directory of recent package indexes.
   * @throws NS_E_IMAGE if they lack one of the packages
   */
  async freshLists(names: readonly string[]): Promise<string> {
    if (this.#lists.length === 0 && !(await areFresh(SYSTEM_LISTS))) await this.#updateIndexes()
    await this.#resolve(names)
    return this.#lists.length === 0 ? SYSTEM_LISTS : join(this.#options.cacheDir, 'apt', 'lists')
  }

  async #resolve(names: readonly string[]): Promise<readonly DebianPackage[]> {
    const { cacheDir, signal } = this.#options
    const status = join(cacheDir, 'apt', 'empty-status')
    // With a permissive umask, the group could replace the file with a symlink.
    await mkdir(join(cacheDir, 'apt'), { recursive: true, mode: 0o700 })
    await writeFile(status, '')
    const args = [
      ...this.#lists,
      ...['-o', `Dir::State::status=${status}`, '-o', 'APT::Install-Recommends=false', '-o', 'Debug::NoLocking=1'],
      ...['-o', 'Dir::Cache::archives=/nonexistent', '--print-uris', '-qq', 'install', ...names]
    ]
    const { code, stdout, tail } = await runTool('apt-get', args, { signal })
    if (code !== 0)
      throw new NightshiftError('NS_E_IMAGE', `apt cannot get ${names.join(', ')}:\n${tail}`, {
        remedy: 'correct the names; "apt-cache search WORD" finds packages'
      })
    return [...stdout.matchAll(/^'\S+' (\S+?)_(\S+?)_\S+\.deb (\d+)/gm)]
      .map(([, name = '', version = '', size]) => ({ name, version: decodeURIComponent(version), size: Number(size) }))
      .filter(({ name }) => !EXCLUDED_PACKAGES.test(name))
      .sort((a, b) => (a.name < b.name ? -1 : 1))
  }

  async #download(packages: readonly DebianPackage[], dir: string): Promise<void> {
    const { signal, report } = this.#options
    const total = totalSize(packages)
    const text = `getting ${packages.length} Debian packages`
    report(text, { done: 0, total })
    const timer = setInterval(() => {
      void dirBytes(dir).then(done => report(text, { done, total }))
    }, 1000)
    try {
      const versions = packages.map(({ name, version }) => `${name}=${version}`)
      const args = [...this.#lists, '-o', 'APT::Sandbox::User=', '-qq', 'download', ...versions]
      await runOrThrow('apt-get', args, { signal, cwd: dir, what: 'getting Debian packages' })
    } finally {
      clearInterval(timer)
    }
  }

  /** Fetches private package indexes: a fresh machine has none, and updating the system's needs root. */
  async #updateIndexes(): Promise<void> {
    const { cacheDir, signal, report } = this.#options
    report('reading the lists of Debian packages')
    const dir = join(cacheDir, 'apt')
    await mkdir(join(dir, 'lists', 'partial'), { recursive: true })
    await mkdir(join(dir, 'archives', 'partial'), { recursive: true })
    this.#lists = [
      ...['-o', `Dir::State::lists=${join(dir, 'lists')}`, '-o', `Dir::Cache=${dir}`],
      ...['-o', 'APT::Sandbox::User=', '-o', 'Dir::Log=/nonexistent']
    ]
    if (await areFresh(join(dir, 'lists'))) return
    await runOrThrow('apt-get', [...this.#lists, 'update', '-qq'], { signal, what: 'reading the lists of packages' })
  }
}

async function areFresh(lists: string): Promise<boolean> {
  const files = (await readdir(lists).catch(() => [])).filter(name => name.includes('_Packages'))
  const { ctimeMs } = files[0] === undefined ? { ctimeMs: 0 } : await stat(join(lists, files[0]))
  return Date.now() - ctimeMs < MAX_INDEX_AGE_MS
}

async function dirBytes(dir: string): Promise<number> {
  const names = await readdir(dir).catch(() => [])
  const sizes = await Promise.all(names.map(async name => (await stat(join(dir, name)).catch(() => undefined))?.size))
  return sizes.reduce((sum: number, size) => sum + (size ?? 0), 0)
}
