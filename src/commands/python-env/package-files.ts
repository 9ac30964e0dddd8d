import { existsSync, realpathSync, statSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { projectFilter } from '../../fs/project.ts'
import { RootedDir } from '../../fs/rooted-dir.ts'
import { LIMITS } from '../../model/limits.ts'
import type { PythonPackage, PythonPin } from '../../model/python-env.ts'
import type { SnapshotEntry } from '../../protocol/commands.ts'
import { entryAt, listNamesIfReadable } from '../shared/tree.ts'
import { yieldIfBusy } from '../../util/yield.ts'

/** What an editable install builds in the source tree, where git ignores it. */
const BUILD_PRODUCT = /(\.so|\/_?version\.py|\.egg-info(\/[^/]+)?)$/

/** Lists Python files for other machines, within the limits of a project. Symlinks are followed. */
export class PackageFiles {
  readonly entries: SnapshotEntry[] = []
  #bytes = 0

  async addInstalled({ site, roots, scripts }: PythonPackage): Promise<void> {
    for (const path of [...roots.map(root => join(site, root)), ...scripts]) await this.#add(path, () => true)
  }

  /**
   * Adds the modules and package data below a directory on the import path.
   * @param isInProject it travels with the project, except for its build products
   */
  async addSources(source: string, isInProject: boolean): Promise<void> {
    // setuptools names a single module without its extension
    if (!existsSync(`${source}/.`)) return await this.#add(existsSync(source) ? source : `${source}.py`, () => true)
    const root = new RootedDir(source)
    const isOfProject = projectFilter(root)
    const isInPackage = (path: string): boolean =>
      path !== source && (existsSync(join(dirname(path), '__init__.py')) || isInPackage(dirname(path)))
    await this.#add(source, (at, type) => {
      const path = at.slice(source.length + 1)
      if (at === source || BUILD_PRODUCT.test(at)) return true
      if ((type === 'file' && isInProject) || !isOfProject({ path, hostPath: join(root.path, path), type }))
        return false
      return (type === 'file' ? /\.py$/ : /\/(?!node_modules)[\p{L}\d_]+$/u).test(at) || isInPackage(at)
    })
  }

  /** Adds the wheels and source archives of these versions from a `--find-links` directory. */
  async addArchives(directory: string, pins: readonly PythonPin[]): Promise<void> {
    const comparable = (text: string): string => text.toLowerCase().replaceAll(/[-_.]+/g, '-')
    const wanted = new Set(pins.map(({ name, version }) => comparable(`${name}-${version}`)))
    for (const name of listNamesIfReadable(directory)) {
      const release = /^[^-]+-[^-]+(?=-.*\.whl$)|^.*(?=\.(tar\.gz|zip)$)/.exec(name)?.[0] ?? ''
      if (wanted.has(comparable(release))) await this.#add(join(directory, name), () => true)
    }
  }

  async #add(
    path: string,
    isWanted: (path: string, type: 'file' | 'directory') => boolean,
    parents: readonly string[] = []
  ): Promise<void> {
    await yieldIfBusy()
    if (basename(path) === '__pycache__' || !existsSync(path)) return
    const stats = statSync(path)
    const entry = entryAt(path, stats)
    if (entry === undefined || !isWanted(path, stats.isFile() ? 'file' : 'directory')) return
    if (entry.kind === 'file') {
      this.#bytes += stats.size
      if (this.entries.push(entry) > LIMITS.snapshotPaths || this.#bytes > LIMITS.snapshotBytes)
        throw new Error(`the Python packages that are on no index exceed the size limit of a project at ${path}`)
      return
    }
    const real = realpathSync(path)
    if (parents.includes(real)) return
    for (const name of listNamesIfReadable(path)) await this.#add(join(path, name), isWanted, [...parents, real])
  }
}
