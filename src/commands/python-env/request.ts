import { existsSync, realpathSync } from 'node:fs'
import { basename, dirname, isAbsolute, join, resolve } from 'node:path'
import { isWithin } from '../../fs/entries.ts'
import type { CommandJobSpec, CommandSpec } from '../../model/command.ts'
import { errorMessage } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import type { PythonInstallation } from '../../model/python-env.ts'
import type { PythonRequest } from '../../protocol/commands.ts'
import { yieldIfBusy } from '../../util/yield.ts'
import { PythonUsage, SYSTEM_PROGRAMS } from './detect.ts'
import { listOriginals } from './originals.ts'
import { PackageFiles } from './package-files.ts'
import { selectPackages } from './pins.ts'
import { PythonProject } from './project.ts'
import { importedModules, readSourceText } from './source-text.ts'
import { probePython, type PythonToolOptions } from './tools.ts'

const OPT_OUT = 'with NIGHTSHIFT_PYTHON=off each machine uses its own'

/**
 * Describes the caller's Python environment for other machines. Undefined if the job does not use one.
 * Rejects with the reason if they cannot have it.
 * @param projectFiles are searched for imports
 */
export async function describePython(
  spec: CommandJobSpec,
  commands: readonly Pick<CommandSpec, 'argv' | 'files'>[],
  projectFiles: readonly string[],
  signal: AbortSignal
): Promise<PythonRequest | undefined> {
  const { cwd, env } = spec
  const usage = await findUsage(spec, commands)
  const found = await probeCaller(usage, { cwd, env, signal })
  if (found === undefined) return undefined
  const project = new PythonProject(cwd, env, found.pipOptions)
  if (usage.usesUv) checkSynced(found, project)

  const [files, buildProducts, archives] = [new PackageFiles(), new PackageFiles(), new PackageFiles()]
  const projectDirs = [cwd, ...(spec.persistent === undefined ? [] : (spec.writable ?? []))]
  const sources: Record<string, string> = {}
  for (const source of new Set([...found.paths, ...found.packages.flatMap(entry => entry.sources)])) {
    const real = (sources[source] = existsSync(source) ? realpathSync(source) : inRealParent(source))
    const isInProject = isWithin(real, projectDirs)
    await (isInProject ? buildProducts : files).addSources(real, isInProject)
  }
  const named = commands.flatMap(command => command.files ?? []).map(path => resolve(cwd, path))
  const imports = await importsOf([...named, ...projectFiles, ...files.entries.map(({ path }) => path)])
  const { pins, copies } = selectPackages(found, {
    declared: project.names,
    originOf: (name, version) => project.originOf(name, version),
    modules: new Set([...usage.modules, ...imports, ...(spec.python?.modules ?? [])]),
    consoleScripts: usage.consoleScripts
  })
  for (const entry of copies) await files.addInstalled(entry)
  const needed = pins.filter(({ need }) => need !== 'optional')
  const isChosen = spec.python !== undefined || (env['NIGHTSHIFT_PYTHON'] ?? '') !== ''
  const needsOnlyStdlib = needed.length + copies.length + found.paths.length === 0
  // then it is a system tool like awk, and machines with another OS release can take part
  if (!isChosen && needsOnlyStdlib && isWithin(found.executable, SYSTEM_PROGRAMS)) return undefined
  for (const directory of project.indexes.findLinks.filter(isAbsolute)) await archives.addArchives(directory, needed)

  const prefix = inRealParent(found.prefix)
  const projectVenv = found.isEnvironment && isWithin(dirname(prefix), [cwd]) ? prefix : undefined
  return {
    interpreter: found.interpreter,
    platform: found.platform,
    executable: found.executable,
    projectVenv,
    hardCoded: [...usage.hardCoded].find(path => projectVenv === undefined || !isWithin(path, [projectVenv])),
    spellings: [...usage.spellings],
    usesUv: usage.usesUv,
    pins,
    copies,
    paths: found.paths,
    sources,
    projectDirs,
    indexes: indexesOf(project),
    originals: await listOriginals(found.packages, needed),
    files: files.entries,
    buildProducts: buildProducts.entries,
    archives: archives.entries
  }
}

/** Local `--find-links` directories travel as archives. */
function indexesOf({ indexes }: PythonProject): PythonRequest['indexes'] {
  return { ...indexes, findLinks: indexes.findLinks.filter(link => !isAbsolute(link)) }
}

async function findUsage(
  { cwd, env, python }: CommandJobSpec,
  commands: readonly Pick<CommandSpec, 'argv'>[]
): Promise<PythonUsage> {
  const usage = new PythonUsage(cwd, env)
  const chosen = env['NIGHTSHIFT_PYTHON'] ?? ''
  if (python !== undefined) {
    usage.executables.add(python.executable)
    usage.spellings.set(python.executable, 'python')
  } else if (chosen === 'off') return usage
  else if (chosen !== '') {
    usage.add([chosen])
    if (usage.executables.size === 0)
      throw new Error(`NIGHTSHIFT_PYTHON must be "off" or an interpreter, not ${chosen}`)
  }
  for (const { argv } of commands) {
    usage.add(argv)
    await yieldIfBusy()
  }
  return usage
}

async function probeCaller(usage: PythonUsage, options: PythonToolOptions): Promise<PythonInstallation | undefined> {
  let first: PythonInstallation | undefined
  for (const executable of usage.executables) {
    if (usage.usesUv && !existsSync(executable)) throw new Error(`${executable} does not exist; run "uv sync" first`)
    const found = await probePython(executable, options).catch((error: unknown) => {
      throw new Error(`${executable} is not a working Python 3.8 or later (${errorMessage(error)}); ${OPT_OUT}`)
    })
    first ??= found
    if (realpathSync(found.prefix) !== realpathSync(first.prefix) || found.interpreter !== first.interpreter)
      throw new Error(`the commands use two Python environments, ${first.executable} and ${executable}; ${OPT_OUT}`)
  }
  return first
}

/** On the caller's machine `uv run` would use the locked versions, not the installed ones. */
function checkSynced({ packages }: PythonInstallation, { locked }: PythonProject): void {
  const stale = packages.find(({ name, version }) => locked.get(name)?.includes(version) === false)
  if (stale !== undefined)
    throw new Error(`your ${stale.name} ${stale.version} is not the version in uv.lock; run "uv sync" first`)
}

async function importsOf(paths: readonly string[]): Promise<Set<string>> {
  const modules = new Set<string>()
  for (const path of [...new Set(paths)].filter(name => name.endsWith('.py')).slice(0, LIMITS.pythonScannedFiles)) {
    for (const name of importedModules(readSourceText(path))) modules.add(name)
    await yieldIfBusy()
  }
  return modules
}

function inRealParent(path: string): string {
  return join(realpathSync(dirname(path)), basename(path))
}
