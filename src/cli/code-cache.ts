// Compiling the bundle is about half of a start, and Node's own cache is written at run time. So the command is built
// as CommonJS, and the build stores V8's code cache of each part.
import { existsSync, mkdirSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { basename, dirname, join, resolve } from 'node:path'
import { Script } from 'node:vm'
import { orUndefined } from '../util/fallible.ts'

type ModuleWrapper = (exports: unknown, require: unknown, module: object, filename: string, dirname: string) => void

/** Loads the CommonJS files of the build, from their code cache where there is one for this Node binary. */
export class CachedLoader {
  readonly #cacheDir: string
  readonly #require: NodeJS.Require
  readonly #modules = new Map<string, { readonly script: Script; exports: unknown }>()

  constructor(dist: string) {
    // V8 checks its own version, but not that the cache is from the same build of Node
    const binary = [process.version, process.platform, process.arch, statSync(process.execPath).size].join('-')
    this.#cacheDir = join(dist, 'code-cache', binary)
    this.#require = createRequire(join(dist, 'index.js'))
  }

  load(file: string): unknown {
    const loaded = this.#modules.get(file)
    if (loaded !== undefined) return loaded.exports
    const source = `(function (exports, require, module, __filename, __dirname) {${readFileSync(file, 'utf8')}\n})`
    const cachedData = orUndefined(() => readFileSync(this.#cacheFile(file)))
    const script = new Script(source, { filename: file, cachedData })
    const module = { script, exports: {} }
    const require = (id: string): unknown =>
      id.startsWith('.') ? this.load(resolve(dirname(file), id)) : this.#require(id)
    this.#modules.set(file, module)
    try {
      const wrapper = script.runInThisContext() as ModuleWrapper
      wrapper(module.exports, Object.assign(require, this.#require), module, file, dirname(file))
    } catch (error) {
      this.#modules.delete(file)
      throw error
    }
    return module.exports
  }

  /**
   * Stores the code of the loaded parts, including the functions that have run. V8 compares only the length of a
   * source, so only parts are cached: their names contain a hash of their content.
   * @returns the files of the cache
   */
  save(): readonly string[] {
    mkdirSync(this.#cacheDir, { recursive: true })
    const parts = [...this.#modules].filter(([file]) => basename(dirname(file)) === 'parts')
    return parts.map(([file, { script }]) => {
      const target = this.#cacheFile(file)
      if (existsSync(target) && script.cachedDataRejected !== true) return target
      writeFileSync(`${target}.${process.pid}`, script.createCachedData())
      renameSync(`${target}.${process.pid}`, target)
      return target
    })
  }

  #cacheFile(file: string): string {
    return join(this.#cacheDir, `${basename(file, '.cjs')}.bin`)
  }
}
