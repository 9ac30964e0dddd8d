import { accessSync, constants, existsSync, realpathSync } from 'node:fs'
import { readdir, stat } from 'node:fs/promises'
import { homedir } from 'node:os'
import { basename, delimiter, dirname, join } from 'node:path'
import { isWithin, outermost, tryStat } from '../../fs/entries.ts'
import type { MachineTools } from '../../model/machine-tools.ts'
import { runFile } from '../../util/run-file.ts'
import { fileHead } from '../../fs/file-head.ts'

/** System program directories. All are mounted in sandboxes; they contain no user files. */
export const SYSTEM_PROGRAM_DIRS: readonly string[] = [
  '/usr',
  '/bin',
  '/sbin',
  '/lib',
  '/lib32',
  '/lib64',
  '/libx32',
  '/opt',
  '/nix/store',
  '/gnu/store',
  '/snap',
  '/Library',
  '/System'
]

/** The home directory and its subdirectories for data and keys. */
const PRIVATE_HOME_DIRS = ['.', '.local', '.local/share', '.config', '.ssh']

/** A host program and the non-system paths that a sandbox must mount for it. */
export interface FoundProgram {
  readonly path: string
  readonly needs: readonly string[]
  readonly env: Readonly<Record<string, string>>
}

interface PythonFacts {
  readonly executable: string
  readonly prefixes: readonly string[]
  readonly path: readonly string[]
  readonly userBase: string
  readonly modules: readonly string[]
}

const PYTHON_FACTS = `
import json, os, pkgutil, site, sys
names = set(sys.builtin_module_names) | set(getattr(sys, "stdlib_module_names", ()))
names |= {m.name for m in pkgutil.iter_modules()}
# namespace packages: directories without __init__.py
for p in sys.path:
  if os.path.isdir(p) and os.access(p, os.R_OK):
    names |= {e.name for e in os.scandir(p) if e.name.isidentifier() and e.name != "__pycache__" and e.is_dir()}
print(json.dumps({"executable": sys.executable, "prefixes": [sys.prefix, sys.base_prefix, sys.exec_prefix],
  "path": [p for p in sys.path if p], "userBase": site.getuserbase(), "modules": sorted(names)}))`

/** An interpreter that does not respond in time is skipped. */
const PROBE_TIMEOUT_MS = 20_000

/** Discovers the programs on PATH and the installed Python modules. Each query picks up changes. */
export class MachinePrograms {
  readonly #dirs: readonly string[]
  /** all of PATH, in its order */
  readonly #path: readonly string[]
  readonly #home: string
  #state = ''
  #reading: Promise<MachineTools> | undefined
  #python: Promise<PythonFacts | undefined> | undefined

  constructor(path = process.env['PATH'] ?? '', home = homedir()) {
    const dirs = path.split(delimiter).filter(dir => dir.startsWith('/'))
    // skip version manager shims, which need the whole home directory
    this.#dirs = [...new Set(dirs.filter(dir => basename(dir) !== 'shims'))]
    this.#path = dirs
    this.#home = home
  }

  /** Names of all programs, and of the modules that `python3` can import. */
  async tools(): Promise<MachineTools> {
    const python = await (this.#python ??= this.#probePython())
    const state = await mtimeFingerprint([...this.#path, ...(python?.path ?? [])])
    if (this.#reading === undefined || state !== this.#state) {
      this.#state = state
      this.#python = this.#reading === undefined ? this.#python : this.#probePython()
      this.#reading = this.#read()
    }
    return await this.#reading
  }

  /** Resolves a program or interpreter by name; undefined if it is not installed. */
  async find(name: string): Promise<FoundProgram | undefined> {
    if (name === 'python3' || name === 'python') {
      const python = await (this.#python ??= this.#probePython())
      return python === undefined ? undefined : this.#pythonProgram(python)
    }
    const path = this.#locate(name)
    if (path !== undefined) return { path, needs: await this.#needsOf(path), env: {} }
    // fall back to the Node that runs Nightshift
    return name === 'node'
      ? { path: process.execPath, needs: await this.#needsOf(process.execPath), env: {} }
      : undefined
  }

  async #read(): Promise<MachineTools> {
    const names = await Promise.all(this.#dirs.map(async dir => await readdir(dir).catch(() => [])))
    const python = await this.#python
    const programs = new Set(names.flat())
    programs.add('node')
    for (const name of ['python3', 'python']) if (python !== undefined) programs.add(name)
    return { programs, pythonModules: new Set(python?.modules ?? []), installCommand: installCommand() }
  }

  async #probePython(): Promise<PythonFacts | undefined> {
    for (const name of ['python3', 'python']) {
      for (const dir of this.#path) {
        const path = join(dir, name)
        if (!existsSync(path)) continue
        try {
          // Python would import modules from the current directory
          const options = { cwd: '/', timeout: PROBE_TIMEOUT_MS, maxBuffer: 16 * 1024 ** 2 }
          const { stdout } = await runFile(path, ['-c', PYTHON_FACTS], options)
          return JSON.parse(stdout) as PythonFacts
        } catch {
          // Python 2, or a shim with no version installed; try the next
        }
      }
    }
    return undefined
  }

  #pythonProgram({ executable, prefixes, path, userBase }: PythonFacts): FoundProgram {
    const needs = [...new Set([...prefixes, ...path, ...(isWithin(executable, prefixes) ? [] : [executable])])]
    const outside = path.filter(dir => !isWithin(dir, prefixes) && !dir.startsWith(`${userBase}/`))
    return {
      path: executable,
      needs: outermost(needs.filter(dir => existsSync(dir) && this.#mayMount(dir))),
      env: {
        ...(path.some(dir => dir.startsWith(`${userBase}/`)) ? { PYTHONUSERBASE: userBase } : {}),
        ...(outside.length === 0 ? {} : { PYTHONPATH: outside.join(delimiter) })
      }
    }
  }

  #locate(name: string): string | undefined {
    if (!/^[\w.+@-]+$/.test(name)) return undefined
    for (const dir of this.#dirs) {
      const path = join(dir, name)
      if (tryStat(path)?.isFile() === true && isExecutable(path)) return path
    }
    return undefined
  }

  /** Non-system paths that a program needs: its file or installation prefix, and its shebang interpreter. */
  async #needsOf(path: string): Promise<readonly string[]> {
    const needs: string[] = []
    for (const file of new Set([path, realpathSync.native(path)])) {
      if (isWithin(file, SYSTEM_PROGRAM_DIRS)) continue
      const installation = dirname(dirname(file))
      const isWhole = basename(dirname(file)) === 'bin' && existsSync(join(installation, 'lib'))
      needs.push(isWhole && this.#mayMount(installation) ? installation : file)
      const interpreter = /^#!\s*(\/\S+)/.exec(fileHead(file, 512).toString('latin1'))?.[1]
      if (interpreter !== undefined && !isWithin(interpreter, SYSTEM_PROGRAM_DIRS))
        needs.push(...(await this.#needsOf(interpreter).catch(() => [])))
    }
    return outermost(needs)
  }

  /** False for /etc, the home directory, user data directories and their ancestors. */
  #mayMount(dir: string): boolean {
    const named = ['/etc', ...PRIVATE_HOME_DIRS.map(name => join(this.#home, name))]
    // each may be a symlink, for example to a larger disk
    const closed = [...named, ...named.filter(path => existsSync(path)).map(path => realpathSync(path))]
    const names = [dir, realpathSync(dir)]
    return !closed.some(path => isWithin(path, names))
  }
}

function isExecutable(path: string): boolean {
  try {
    accessSync(path, constants.X_OK)
    return true
  } catch {
    return false
  }
}

/** A fingerprint that changes when any of the directories gains or loses an entry. */
async function mtimeFingerprint(dirs: readonly string[]): Promise<string> {
  const times = await Promise.all(dirs.map(async dir => (await stat(dir).catch(() => undefined))?.mtimeMs ?? 0))
  return times.join()
}

/** The package manager's install command; empty if unknown. */
function installCommand(): string {
  return INSTALLERS.find(([path]) => existsSync(path))?.[1] ?? ''
}

const INSTALLERS: readonly (readonly [path: string, command: string])[] = [
  ['/usr/bin/apt-get', 'apt install'],
  ['/usr/bin/dnf', 'dnf install'],
  ['/usr/bin/pacman', 'pacman -S'],
  ['/sbin/apk', 'apk add'],
  ['/opt/homebrew/bin/brew', 'brew install'],
  ['/usr/local/bin/brew', 'brew install']
]
