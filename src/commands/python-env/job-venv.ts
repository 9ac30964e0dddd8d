import { existsSync, mkdirSync, readFileSync, realpathSync, symlinkSync, unlinkSync, writeFileSync } from 'node:fs'
import { basename, dirname, isAbsolute, join, relative, resolve } from 'node:path'
import { isWithin, tryLstat } from '../../fs/entries.ts'
import { PYTHON_MOUNT_ROOT, type PythonInstallation, type PythonPackage } from '../../model/python-env.ts'
import type { Variables } from '../../model/task.ts'
import type { PythonRequest, SnapshotEntry } from '../../protocol/commands.ts'
import { directoryEntries, type SourcedEntry, StagingArea } from '../runtime/staging-area.ts'
import { lineage, listNamesIfReadable } from '../shared/tree.ts'
import type { ViewLayout } from '../runtime/view.ts'
import { yieldIfBusy } from '../../util/yield.ts'
import { redirectPrograms } from './detect.ts'
import { visiblePackages } from './pins.ts'
import { checkHardCodedPython, providePython, type PythonProvision } from './provide.ts'
import { readSourceText, shebangWords } from './source-text.ts'
import { findInstalled } from './tools.ts'

interface JobPlace {
  /** removed with the job */
  readonly dir: string
  readonly layout: Pick<ViewLayout, 'cwd' | 'recorded' | 'hidden'>
  readonly isSandboxed: boolean
}

/**
 * The venv of one job on another machine. It consists of symlinks to the caller's copied packages and to those packages
 * of a local installation that have the caller's version, so no other version can be imported.
 */
export class JobVenv {
  /** directories that the sandbox would hide, with the path at which it must show them */
  readonly mounts = new Map<string, string>()
  readonly #request: PythonRequest
  readonly #base: PythonInstallation
  readonly #place: JobPlace
  readonly #venv: string
  readonly #copied: StagingArea
  /** the target of each symlink, by its path in the venv */
  readonly #links = new Map<string, string>()

  /** Undefined if the job's commands need no change. Rejects with the reason if this machine cannot run them. */
  static async create(job: PythonProvision, place: JobPlace): Promise<JobVenv | undefined> {
    const { request } = job
    if (request.hardCoded !== undefined) {
      await checkHardCodedPython(job)
      return undefined
    }
    const [uv] = request.usesUv ? findInstalled('uv', job.env) : []
    if (request.usesUv && uv === undefined) throw new Error('it has no uv; install it, such as with "pipx install uv"')
    const base = await providePython(job)
    const native = [...request.files, ...request.buildProducts].find(({ path }) => path.endsWith('.so'))
    if (native !== undefined && base.platform !== request.platform)
      throw new Error(`${native.path} is compiled for ${request.platform}; install that package from an index`)
    const venv = new JobVenv(request, base, place)
    await job.withFiles(request.files, async files => await venv.#copied.update(withParents(files)))
    await venv.#populate(uv)
    return venv
  }

  private constructor(request: PythonRequest, base: PythonInstallation, place: JobPlace) {
    this.#request = request
    this.#base = base
    this.#place = place
    this.#venv = join(place.dir, 'python')
    this.#copied = new StagingArea(join(this.#venv, 'copied'))
    for (const path of [this.#venv, base.prefix, base.basePrefix]) this.#expose(path)
  }

  /** Adds what editable installs have built, and a symlink through which `.venv/bin/python` works. */
  extendSnapshot(entries: readonly SnapshotEntry[]): SnapshotEntry[] {
    const { projectVenv: path, buildProducts } = this.#request
    const link = path === undefined ? [] : [{ kind: 'symlink', path, target: this.#visible(this.#venv) } as const]
    const directories = new Set(entries.flatMap(entry => (entry.kind === 'directory' ? entry.path : [])))
    return [...entries, ...withParents([...buildProducts, ...link]).filter(entry => !directories.has(entry.path))]
  }

  readonly redirect = (argv: readonly string[]): readonly string[] =>
    redirectPrograms(argv, new Map(this.#request.spellings), this.#visible(join(this.#venv, 'bin')))

  activate({ PYTHONHOME: _, ...env }: Variables): Variables {
    const prefix = this.#visible(this.#venv)
    // a conda environment also holds programs that belong to no Python package
    const isConda = existsSync(join(this.#base.prefix, 'conda-meta'))
    const bins = [prefix, ...(isConda ? [this.#visible(this.#base.prefix)] : [])].map(path => join(path, 'bin'))
    const { cwd } = this.#place.layout
    const importPath = env['PYTHONPATH']
      ?.split(':')
      .map(path => (!isAbsolute(path) && !path.startsWith('..') ? path : this.#source(resolve(cwd, path))))
    return {
      ...env,
      VIRTUAL_ENV: prefix,
      PATH: [...bins, env['PATH']].join(':'),
      ...(importPath === undefined ? {} : { PYTHONPATH: importPath.join(':') }),
      ...(this.#request.usesUv ? { UV_PROJECT_ENVIRONMENT: prefix, UV_PYTHON: prefix, UV_NO_SYNC: '1' } : {})
    }
  }

  async #populate(uv: string | undefined): Promise<void> {
    const { baseExecutable, venvSite, prefix, isEnvironment } = this.#base
    const { copies, paths, executable } = this.#request
    this.#write(
      'pyvenv.cfg',
      `home = ${dirname(this.#visible(baseExecutable))}\ninclude-system-site-packages = false\n`
    )
    this.#write('bin/activate', '# This environment is already active.\ndeactivate() { :; }\n')
    for (const name of ['python', 'python3', basename(dirname(venvSite)), basename(executable)])
      this.#link(baseExecutable, `bin/${name}`)
    if (uv !== undefined) {
      this.#expose(dirname(realpathSync(uv)))
      this.#link(uv, 'bin/uv')
    }
    if (isEnvironment) for (const name of ['share', 'etc', 'include']) this.#link(join(prefix, name), name)
    // conda's Python looks for native libraries below its prefix
    const libraries = existsSync(join(prefix, 'conda-meta')) ? listNamesIfReadable(join(prefix, 'lib')) : []
    for (const name of libraries) if (!/^python\d/.test(name)) this.#link(join(prefix, 'lib', name), join('lib', name))
    this.#write(
      join(venvSite, '_sources.pth'),
      paths.map(path => `import sys; sys.path.append(${this.#sourceExpression(path)})\n`).join('')
    )
    for (const entry of copies) {
      this.#relocateHooks(entry)
      await this.#install(entry, this.#copied.dir)
    }
    for (const entry of visiblePackages(this.#request, this.#base)) await this.#install(entry, '')
  }

  /** The caller's paths may lead to another checkout on this machine. */
  #relocateHooks({ site, roots, sources }: PythonPackage): void {
    for (const root of roots) {
      const isPathFile = root.endsWith('.pth')
      if (!isPathFile && (sources.length === 0 || !root.endsWith('.py'))) continue
      const text = readSourceText(join(this.#copied.dir, site, root))
      const relocated = isPathFile
        ? text.replaceAll(/^(?!import\s).*/gm, '')
        : text.replaceAll(/(["'])(\/.*?)\1/g, (literal, _, path: string) =>
            sources.includes(path) ? this.#sourceExpression(path) : literal
          )
      this.#write(join(this.#base.venvSite, root), relocated)
    }
  }

  async #install({ site, roots, scripts }: PythonPackage, from: string): Promise<void> {
    await yieldIfBusy()
    this.#expose(from + site)
    for (const root of roots) this.#link(join(from, site, root), join(this.#base.venvSite, root))
    for (const script of scripts) {
      const [file, name] = [from + script, `bin/${basename(script)}`]
      if (!/python|pypy/.test(shebangWords(readSourceText(file))[0] ?? '')) this.#link(file, name)
      else this.#write(name, Buffer.from(readFileSync(file, 'latin1').replace(/.*/, '#!/usr/bin/env python'), 'latin1'))
    }
  }

  /** Merges directories that several packages share. Of two files the first stays. */
  #link(target: string, name: string): void {
    if (!existsSync(target)) return
    if (this.#claim(name)) {
      symlinkSync(this.#visible(target), join(this.#venv, name))
      this.#links.set(name, target)
    } else for (const entry of listNamesIfReadable(target)) this.#link(join(target, entry), join(name, entry))
  }

  #write(name: string, content: string | Buffer): void {
    if (this.#claim(name)) writeFileSync(join(this.#venv, name), content, { mode: 0o755 })
  }

  /** Returns whether a name is free. Its parents become real directories, so nothing is written through a symlink. */
  #claim(name: string): boolean {
    for (const parent of lineage(dirname(`/${name}`)).map(path => path.slice(1))) {
      const target = this.#links.get(parent)
      if (target === undefined) continue
      this.#links.delete(parent)
      unlinkSync(join(this.#venv, parent))
      for (const entry of listNamesIfReadable(target)) this.#link(join(target, entry), join(parent, entry))
    }
    mkdirSync(dirname(join(this.#venv, name)), { recursive: true })
    return tryLstat(join(this.#venv, name)) === undefined
  }

  /** Where commands find a source directory of the caller. Relative without a sandbox: each slot has its own copy. */
  #source(path: string): string {
    const { layout, isSandboxed } = this.#place
    const real = this.#request.sources[path] ?? path
    if (!isWithin(real, this.#request.projectDirs)) return this.#visible(this.#copied.dir) + real
    return isSandboxed ? real : relative(layout.cwd, real) || '.'
  }

  /** The same as Python code. */
  #sourceExpression(path: string): string {
    const source = this.#source(path)
    const jobDir = isAbsolute(source) ? '' : `__import__("os").getenv("NIGHTSHIFT_JOB_DIR", ".") + "/" + `
    // .pth files are read in the locale's encoding
    const escape = (char: string): string => `\\U${char.codePointAt(0)?.toString(16).padStart(8, '0')}`
    return jobDir + JSON.stringify(source).replaceAll(/[^ -~]/gu, escape)
  }

  #expose(directory: string): void {
    const { layout, isSandboxed } = this.#place
    if (!isSandboxed || !existsSync(directory)) return
    const real = realpathSync(directory)
    if (isWithin(real, [...layout.recorded, ...layout.hidden]) && !isWithin(real, [...this.mounts.keys()]))
      this.mounts.set(real, join(PYTHON_MOUNT_ROOT, String(this.mounts.size)))
  }

  /** Where commands find an existing path of this machine. */
  #visible(path: string): string {
    const real = realpathSync(path)
    const [source = '', target = ''] = [...this.mounts].find(([directory]) => isWithin(real, [directory])) ?? []
    return target + real.slice(source.length)
  }
}

function withParents(entries: readonly SourcedEntry[]): SourcedEntry[] {
  return [...directoryEntries([...new Set(entries.map(({ path }) => dirname(path)))]), ...entries]
}
