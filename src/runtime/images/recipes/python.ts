import { mkdir, readdir, readFile, rename, rm, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { NightshiftError } from '../../../model/errors.ts'
import type { BuildControl } from './debian.ts'
import { runOrThrow, type StepOptions } from './programs.ts'
import { libraryDirectories } from './root-filesystem.ts'

/** Where Debian's Python looks for packages. */
const SITE = 'usr/lib/python3/dist-packages'

interface RunOptions extends Omit<StepOptions, 'env'> {
  /** extra packages, as installed by `install` */
  readonly packages?: string
}

/** Runs Python and pip from an extracted root filesystem, so the host needs neither. */
export class RootPython {
  readonly #root: string
  readonly #loader: string
  readonly #libraries: string

  private constructor(root: string, loader: string, libraries: readonly string[]) {
    this.#root = root
    this.#loader = loader
    this.#libraries = libraries.join(':')
  }

  static async open(root: string): Promise<RootPython> {
    const libraries = await libraryDirectories(root)
    for (const dir of [join(root, 'lib64'), join(root, 'usr/lib64'), join(root, 'lib'), ...libraries])
      for (const name of await readdir(dir).catch(() => []))
        if (/^ld-linux.*\.so\.\d+$/.test(name)) return new RootPython(root, join(dir, name), libraries)
    throw new NightshiftError('NS_E_IMAGE', 'the packages of Python have no loader for this machine')
  }

  async run(args: readonly string[], { packages, ...options }: RunOptions): Promise<string> {
    const env = {
      PYTHONHOME: join(this.#root, 'usr'),
      PYTHONPATH: packages === undefined ? '' : join(packages, SITE),
      PYTHONDONTWRITEBYTECODE: '1',
      PIP_ROOT_USER_ACTION: 'ignore',
      PIP_DISABLE_PIP_VERSION_CHECK: '1'
    }
    const python = ['--library-path', this.#libraries, join(this.#root, 'usr/bin/python3')]
    // Python would otherwise import modules from the caller's working directory.
    return await runOrThrow(this.#loader, [...python, ...args], { cwd: '/', ...options, env })
  }

  /** Installs a requirements file into the root filesystem at `target`. */
  async install(requirements: string, target: string, { signal, report }: BuildControl): Promise<void> {
    const site = join(target, SITE)
    await mkdir(site, { recursive: true })
    report('getting Python packages')
    await this.run(['-m', 'pip', 'install', '--no-compile', '--prefer-binary', '--target', site, '-r', requirements], {
      signal,
      what: 'installing Python packages',
      remedy: 'correct the requirements; a package without a wheel for this Python may need a compiler',
      onLine: line => {
        const [, file, size] = /^ *Downloading (\S+).* \(([\d.]+ \wB)\)/.exec(line) ?? []
        if (file !== undefined) report(`getting ${file.split('/').at(-1) ?? file}, ${size ?? ''}`)
      }
    })
    await moveScripts(join(site, 'bin'), join(target, 'usr/local/bin'))
  }

  /** Downloads one wheel or source distribution and returns its path. */
  async download(requirement: string, dir: string, signal: AbortSignal, isSource: boolean): Promise<string> {
    await mkdir(dir, { recursive: true })
    const kind = isSource ? ['--no-binary', ':all:', '--no-build-isolation'] : ['--only-binary', ':all:']
    await this.run(['-m', 'pip', 'download', '--no-deps', ...kind, '-d', dir, requirement], {
      signal,
      what: `getting ${requirement}`
    })
    const [name] = await readdir(dir)
    if (name === undefined) throw new NightshiftError('NS_E_IMAGE', `pip got nothing for ${requirement}`)
    return join(dir, name)
  }
}

/** Moves console scripts and rewrites their shebangs, which point at the builder's Python. */
async function moveScripts(from: string, to: string): Promise<void> {
  if ((await stat(from).catch(() => undefined)) === undefined) return
  await mkdir(to, { recursive: true })
  for (const name of await readdir(from)) {
    const text = await readFile(join(from, name), 'latin1')
    if (/^#!.*python/.test(text)) await writeFile(join(from, name), text.replace(/^.*/, '#!/usr/bin/python3'), 'latin1')
    await rename(join(from, name), join(to, name))
  }
  await rm(from, { recursive: true })
}
