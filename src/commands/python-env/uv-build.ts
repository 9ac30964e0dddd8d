import { writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { removeTree } from '../../fs/remove-tree.ts'
import { errorMessage } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import type { PythonInstallation, PythonPin } from '../../model/python-env.ts'
import type { PythonRequest } from '../../protocol/commands.ts'
import { installOriginal } from './originals.ts'
import { declaredSettings, type IndexChoice, type IndexSettings, settingsFor } from './package-indexes.ts'
import { requiredPins } from './pins.ts'
import { hashDistributions, probePython, type PythonToolOptions, runPythonTool } from './tools.ts'

/** Relative to the build's directory. Packages wait here until they are verified, so Python runs none of their code. */
const QUARANTINE = 'unverified'
const WHEELS_ONLY = ['--only-binary', ':all:']

interface BuildOptions extends PythonToolOptions {
  readonly uv: string
  readonly cacheDir: string
  /** an interpreter of the right version; without one, uv finds or downloads it */
  readonly base: string | undefined
  /** where this machine has the files of the request's `originals` */
  readonly sources: ReadonlyMap<string, string>
}

/** Creates `venv` in the working directory, from the caller's indexes and files, and from those in `archives`. */
export async function buildWithUv(request: PythonRequest, options: BuildOptions): Promise<void> {
  await runUv(['venv', '--no-project', '--python', options.base ?? request.interpreter, 'venv'], options)
  const empty = await probePython(join(options.cwd, 'venv/bin/python'), options)
  await new VenvBuild(request, empty, options).run()
}

export function isLoginRefused(error: unknown): boolean {
  return /\b(401 Unauthorized|403 Forbidden)\b|lack of valid (authentication )?credentials/.test(errorMessage(error))
}

/**
 * Fills an empty venv. The build runs outside the sandbox, and anyone can publish a private package's name on a public
 * index. So a package is installed only on one of these grounds:
 *
 * - the caller sent its files or its wheel;
 * - its download has a hash of the project's lock file;
 * - the index has a wheel with exactly the caller's files;
 * - it came from conda or the system, which leaves nothing to compare, and the project asks for it by name.
 */
class VenvBuild {
  readonly #request: PythonRequest
  readonly #venv: PythonInstallation
  readonly #options: BuildOptions
  readonly #choice: IndexChoice

  constructor(request: PythonRequest, venv: PythonInstallation, options: BuildOptions) {
    this.#request = request
    this.#venv = venv
    this.#options = options
    const wheels = request.archives.map(({ path }) => basename(path)).filter(name => name.endsWith('.whl'))
    this.#choice = {
      indexes: request.indexes,
      env: options.env,
      pipOptions: venv.pipOptions,
      inArchives: new Set(wheels.map(name => name.replace(/-.*/, '').replaceAll(/[_.]+/g, '-').toLowerCase()))
    }
  }

  async run(): Promise<void> {
    const { platform, venvSite, executable } = this.#venv
    const isSamePlatform = platform === this.#request.platform
    const pins = requiredPins(this.#request, platform)
    const originals = (this.#request.originals ?? []).filter(
      ({ name, isCompiled }) => pins.some(pin => pin.name === name) && (isSamePlatform || !isCompiled)
    )
    const downloads = pins.filter(pin => !originals.some(({ name }) => name === pin.name))
    const unknown = downloads.find(pin => pin.hashes === undefined && pin.contents === '' && pin.isDeclared === false)
    if (unknown !== undefined)
      throw new Error(`${requirement(unknown)} came from conda or the system, and no requirements file names it`)
    for (const group of this.#groups(downloads)) await this.#installGroup(group)

    const venv = join(this.#options.cwd, 'venv')
    const site = join(venv, venvSite)
    for (const original of originals) await installOriginal(original, this.#options.sources, { venv, site })
    if (!isSamePlatform) await this.#addPlatformDependencies(downloads)
    // many packages ship files that do not compile, such as templates
    await runPythonTool(
      [executable, '-m', 'compileall', '-qq', '-j0', site],
      this.#options,
      LIMITS.pythonBuildMs
    ).catch(() => this.#options.signal.throwIfAborted())
  }

  /** Packages that one run of uv can install. */
  #groups(pins: readonly PythonPin[]): PythonPin[][] {
    const groups = new Map<string, PythonPin[]>()
    for (const pin of pins) {
      const key = JSON.stringify([settingsFor(pin, this.#choice), pin.hashes !== undefined])
      groups.set(key, [...(groups.get(key) ?? []), pin])
    }
    return [...groups.values()]
  }

  async #installGroup(pins: readonly PythonPin[]): Promise<void> {
    let failure: unknown
    for (const settings of pins.slice(0, 1).flatMap(pin => settingsFor(pin, this.#choice)))
      try {
        return await this.#install(pins, settings)
      } catch (error) {
        if (isLoginRefused(error) || this.#options.signal.aborted) throw error
        failure = error
      }
    throw failure
  }

  async #install(pins: readonly PythonPin[], settings: IndexSettings): Promise<void> {
    if (pins.every(({ hashes }) => hashes !== undefined))
      return await this.#pip(pins, ['--no-deps', '--require-hashes'], settings)
    const comparable = pins.filter(({ contents = '' }) => contents !== '')
    // this machine may get another build of a release; the caller's build on the same index then vouches for it
    const others = await this.#differing(comparable, [], settings)
    for (const pin of others) {
      const platform = uvPlatformOf(pin)
      const differing =
        platform === undefined ? [pin] : await this.#differing([pin], ['--python-platform', platform], settings)
      if (differing.length > 0) throw new Error(`the index has ${pin.name} ${pin.version} with other code`)
    }
    await this.#pip(pins, ['--no-deps', ...WHEELS_ONLY], settings)
  }

  /** Unpacks wheels into the quarantine, and returns the packages whose files are not the caller's. */
  async #differing(pins: readonly PythonPin[], args: readonly string[], settings: IndexSettings): Promise<PythonPin[]> {
    if (pins.length === 0) return []
    const directory = join(this.#options.cwd, QUARANTINE)
    try {
      // a prefix, unlike a target, keeps a wheel's data files out of site-packages
      await this.#pip(pins, ['--no-deps', ...WHEELS_ONLY, '--prefix', directory, ...args], settings)
      const digests = await hashDistributions(
        this.#venv.executable,
        join(directory, this.#venv.venvSite),
        this.#options
      )
      const unlisted = digests.get('') ?? ''
      if (unlisted !== '') throw new Error(`a wheel on the index has files that it does not list: ${unlisted}`)
      return pins.filter(({ name, contents }) => digests.get(name) !== contents)
    } finally {
      await removeTree(directory)
    }
  }

  /** On another platform the verified packages may ask for more. */
  async #addPlatformDependencies(installed: readonly PythonPin[]): Promise<void> {
    const { cwd } = this.#options
    const { copies, originals = [], platform } = this.#request
    // the false marker keeps uv from looking up a copied package by name
    const copied = [...copies.filter(({ origin }) => origin !== 'unowned'), ...originals]
    await writeFile(
      join(cwd, 'overrides.txt'),
      copied.map(({ name }) => `${name}; os_name == "none"\n`)
    )
    await writeFile(
      join(cwd, 'constraints.txt'),
      requiredPins(this.#request, platform).map(pin => `${requirement(pin)}\n`)
    )
    const args = [...WHEELS_ONLY, '--constraint', 'constraints.txt', '--override', 'overrides.txt']
    const withoutHashes = installed.map(pin => ({ ...pin, hashes: undefined }))
    await this.#pip(withoutHashes, args, declaredSettings(this.#choice))
  }

  async #pip(pins: readonly PythonPin[], args: readonly string[], { noIndex, env }: IndexSettings): Promise<void> {
    const lines = pins.map(pin => [requirement(pin), ...(pin.hashes ?? []).map(hash => `--hash=${hash}`)].join(' '))
    await writeFile(join(this.#options.cwd, 'requirements.txt'), lines.join('\n'))
    const install = ['pip', 'install', '--python', this.#venv.executable, '-r', 'requirements.txt']
    await runUv([...install, ...args, ...(noIndex ? ['--no-index'] : [])], this.#options, env)
  }
}

async function runUv(args: readonly string[], options: BuildOptions, settings: NodeJS.ProcessEnv = {}): Promise<void> {
  const env = { ...options.env, ...settings, UV_CACHE_DIR: options.cacheDir }
  await runPythonTool([options.uv, '--quiet', '--color=never', ...args], { ...options, env }, LIMITS.pythonBuildMs)
}

function requirement({ name, version }: PythonPin): string {
  return `${name}==${version}`
}

/** The oldest platform for which uv accepts the caller's wheel, so that it selects no newer build. */
function uvPlatformOf({ wheelPlatform = '' }: PythonPin): string | undefined {
  const cpu = /aarch64|arm64/.test(wheelPlatform) ? 'aarch64' : 'x86_64'
  if (wheelPlatform.includes('macosx')) return `${cpu}-apple-darwin`
  if (wheelPlatform.includes('musllinux')) return `${cpu}-unknown-linux-musl`
  if (!wheelPlatform.includes('manylinux')) return undefined
  const versions = [...wheelPlatform.matchAll(/manylinux_2_(\d+)/g)].map(([, minor]) => Number(minor))
  const glibc = versions.length === 0 ? 17 : Math.min(...versions)
  return `${cpu}-manylinux_2_${glibc <= 17 ? 17 : glibc <= 28 ? 28 : Math.max(glibc, 31)}`
}
