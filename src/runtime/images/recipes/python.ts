import { mkdir, readdir, readFile, rename, rm, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { NightshiftError } from '../../../model/errors.ts'
import type { BuildControl } from './debian.ts'
import { runOrThrow, type StepOptions } from './programs.ts'
import { libraryDirectories } from './root-filesystem.ts'

interface Installation {
  /** for messages */
  readonly name: string
  /** starts it on the host */
  readonly command: readonly [string, ...string[]]
  readonly env: Readonly<Record<string, string>>
  /** where it looks for packages in an image, relative to the root */
  readonly site: string
  /** its path in an image */
  readonly executable: string
}

interface RunOptions extends Omit<StepOptions, 'env'> {
  /** extra packages, as installed by `install` */
  readonly packages?: string
}

/** Ignores files that do not compile, such as templates. Layers keep no times, so a hash shows a replaced source. */
const COMPILE = `
import compileall, py_compile, re, sys
root, path = sys.argv[1:]
compileall.compile_dir(
    root + path, ddir=path, quiet=2, limit_sl_dest=root, rx=re.compile(re.escape(root) + ".*/(tests?|idlelib)/"),
    invalidation_mode=py_compile.PycInvalidationMode.CHECKED_HASH,
)`

/** Runs an image's Python and pip from the build cache, so the host needs neither. */
export class BuildPython {
  readonly #installation: Installation

  constructor(installation: Installation) {
    this.#installation = installation
  }

  /** Opens the Python in a root filesystem of extracted Debian packages. */
  static async ofDebian(root: string): Promise<BuildPython> {
    const libraries = await libraryDirectories(root)
    for (const dir of [join(root, 'lib64'), join(root, 'usr/lib64'), join(root, 'lib'), ...libraries]) {
      const loader = (await readdir(dir).catch(() => [])).find(name => /^ld-linux.*\.so\.\d+$/.test(name))
      if (loader === undefined) continue
      return new BuildPython({
        name: "Debian's Python",
        command: [join(dir, loader), '--library-path', libraries.join(':'), join(root, 'usr/bin/python3')],
        env: { PYTHONHOME: join(root, 'usr') },
        site: 'usr/lib/python3/dist-packages',
        executable: '/usr/bin/python3'
      })
    }
    throw new NightshiftError('NS_E_IMAGE', 'the packages of Python have no loader for this machine')
  }

  async run(args: readonly string[], { packages, ...options }: RunOptions): Promise<string> {
    const { command, site } = this.#installation
    const env = {
      ...this.#installation.env,
      PYTHONPATH: packages === undefined ? '' : join(packages, site),
      PYTHONDONTWRITEBYTECODE: '1',
      PYTHONHASHSEED: '0',
      PIP_ROOT_USER_ACTION: 'ignore',
      PIP_DISABLE_PIP_VERSION_CHECK: '1'
    }
    // Python would otherwise import modules from the caller's working directory.
    return await runOrThrow(command[0], [...command.slice(1), ...args], { cwd: '/', ...options, env })
  }

  /** Installs a requirements file into the root filesystem at `target`. */
  async install(requirements: string, target: string, { signal, report }: BuildControl): Promise<void> {
    const { name } = this.#installation
    report(`getting packages for ${name}`)
    await this.installPackages(['--prefer-binary', '-r', requirements], target, {
      signal,
      what: `installing packages for ${name}`,
      remedy:
        'correct the requirements, or set "python_version" in image.json to the Python that they were pinned for; ' +
        'a package without a wheel may need a compiler',
      onLine: line => {
        const [, file, size] = /^ *Downloading (\S+).* \(([\d.]+ \wB)\)/.exec(line) ?? []
        if (file !== undefined) report(`getting ${file.split('/').at(-1) ?? file}, ${size ?? ''}`)
      }
    })
  }

  /** Runs `pip install` with these arguments for the root filesystem at `target`. */
  async installPackages(args: readonly string[], target: string, options: RunOptions): Promise<void> {
    const site = join(target, this.#installation.site)
    await mkdir(site, { recursive: true })
    await this.run(['-m', 'pip', 'install', '--no-compile', '--target', site, ...args], options)
    await moveScripts(join(site, 'bin'), join(target, 'usr/local/bin'), this.#installation.executable)
  }

  /**
   * Adds bytecode to a root filesystem. An image is read-only, so each task would compile what it imports.
   * @param dir relative to the root; default: that of its packages
   */
  async compile(root: string, { signal, report }: BuildControl, dir = this.#installation.site): Promise<void> {
    const what = `compiling the modules in /${dir}`
    report(what)
    await this.run(['-W', 'ignore', '-c', COMPILE, root, `/${dir}`], { signal, what })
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
async function moveScripts(from: string, to: string, python: string): Promise<void> {
  if ((await stat(from).catch(() => undefined)) === undefined) return
  await mkdir(to, { recursive: true })
  for (const name of await readdir(from)) {
    const text = await readFile(join(from, name), 'latin1')
    if (/^#!.*python/.test(text)) await writeFile(join(from, name), text.replace(/^.*/, `#!${python}`), 'latin1')
    await rename(join(from, name), join(to, name))
  }
  await rm(from, { recursive: true })
}
