import { basename } from 'node:path'
import { isWithin } from '../../fs/entries.ts'
import type { PackageOrigin, PythonInstallation, PythonPackage, PythonPin } from '../../model/python-env.ts'
import type { PythonRequest } from '../../protocol/commands.ts'

/** Most environments have them in some version, and few programs use them. */
const INSTALLERS = ['pip', 'setuptools', 'wheel', 'uv', 'pkg-resources']
const MAX_NAMED_DIFFERENCES = 3

interface Demand {
  /** by the project's lock and requirements files */
  readonly declared: ReadonlySet<string>
  readonly originOf: (name: string, version: string) => PackageOrigin
  readonly modules: ReadonlySet<string>
  readonly consoleScripts: ReadonlySet<string>
}

/** Divides the caller's packages into those that other machines install and those that they get as files. */
export function selectPackages(
  { packages, prefix, isEnvironment }: PythonInstallation,
  { declared, originOf, modules, consoleScripts }: Demand
): { readonly pins: PythonPin[]; readonly copies: PythonPackage[] } {
  const isUsed = (entry: PythonPackage): boolean =>
    entry.modules.some(name => modules.has(name)) || entry.scripts.some(path => consoleScripts.has(basename(path)))
  const isImplied = (entry: PythonPackage): boolean =>
    isEnvironment &&
    !entry.isSystem &&
    isWithin(entry.site, [prefix]) &&
    !INSTALLERS.includes(entry.name) &&
    (declared.size === 0 || entry.origin !== 'index')
  const roots = packages.filter(
    entry => declared.has(entry.name) || entry.origin === 'editable' || isUsed(entry) || isImplied(entry)
  )
  const byName = new Map(packages.map(entry => [entry.name, entry]))
  // the executor brings what its workers need
  const dependencies = (
    { requires, modules: provided }: PythonPackage,
    isPlatformSpecific?: boolean
  ): PythonPackage[] =>
    (provided.includes('nightshift') ? [] : requires)
      .filter(edge => isPlatformSpecific === undefined || edge.isPlatformSpecific === isPlatformSpecific)
      .flatMap(({ name }) => byName.get(name) ?? [])
  const closure = (from: readonly PythonPackage[], isPlatformSpecific?: boolean): Set<PythonPackage> => {
    const found = new Set(from)
    for (const entry of found) for (const next of dependencies(entry, isPlatformSpecific)) found.add(next)
    return found
  }
  const needed = closure(roots)
  const conditional = closure([...needed].flatMap(entry => dependencies(entry, true)))
  const portable = closure(
    roots.filter(entry => isUsed(entry) || !conditional.has(entry)),
    false
  )
  const named = closure(packages.filter(entry => declared.has(entry.name)))
  const pins = packages.filter(isOnIndex).map((entry): PythonPin => {
    const need = portable.has(entry) ? 'required' : needed.has(entry) ? 'same-platform' : 'optional'
    const { name, version, digest, contents, wheelPlatform } = entry
    const origin = need === 'optional' ? {} : { ...originOf(name, version), isDeclared: named.has(entry) }
    return { name, version, digest, contents, wheelPlatform, need, ...origin }
  })
  return { pins, copies: [...needed].filter(entry => !isOnIndex(entry) && !isSystemModule(entry)) }
}

/** Nightshift's own package is on no index, however it was installed: whatever has its name there is someone else's. */
function isOnIndex({ origin, modules }: PythonPackage): boolean {
  return origin === 'index' && !modules.includes('nightshift')
}

/** It has no version to compare, and may depend on system libraries. */
function isSystemModule({ origin, isSystem }: PythonPackage): boolean {
  return origin === 'unowned' && isSystem
}

export function requiredPins(request: PythonRequest, platform: string): PythonPin[] {
  return request.pins.filter(
    ({ need }) => need === 'required' || (need === 'same-platform' && platform === request.platform)
  )
}

function satisfies(entry: PythonPackage, pin: PythonPin, isSamePlatform: boolean): boolean {
  // a copy of a system's package may be an egg, which looks like a direct installation
  const isComparable = entry.origin === 'index' || (entry.origin === 'direct' && pin.contents === '')
  return isComparable && entry.version === pin.version && hasSameCode(entry, pin, isSamePlatform)
}

/** Builds for different platforms, and those of a system, cannot be compared. */
function hasSameCode(entry: PythonPackage, pin: PythonPin, isSamePlatform: boolean): boolean {
  if (entry.digest !== '' && pin.digest !== '') return entry.digest === pin.digest
  if (entry.contents === '' || (pin.contents ?? '') === '') return true
  if (isLocalBuild(entry) || isLocalBuild(pin)) return true
  // a release may have compiled wheels, and a pure one for the remaining platforms
  if (entry.digest !== pin.digest) return !isSamePlatform
  return entry.wheelPlatform !== pin.wheelPlatform || entry.contents === pin.contents
}

/** It was compiled from a source archive, because indexes refuse wheels with such tags. */
export function isLocalBuild({ wheelPlatform = '' }: Pick<PythonPin, 'wheelPlatform'>): boolean {
  return wheelPlatform.startsWith('linux_')
}

/** What an installation has instead of what is requested; undefined if it matches. */
export function pythonMismatch(request: PythonRequest, found: PythonInstallation): string | undefined {
  if (found.interpreter !== request.interpreter) return `${found.interpreter} instead of ${request.interpreter}`
  const differences = requiredPins(request, found.platform).flatMap(pin => {
    const entry = found.packages.find(({ name }) => name === pin.name)
    if (entry === undefined) return `no ${pin.name} ${pin.version}`
    if (satisfies(entry, pin, found.platform === request.platform)) return []
    const difference = entry.version === pin.version ? 'with other code' : `instead of ${pin.version}`
    return `${pin.name} ${entry.version} ${difference}`
  })
  const more = differences.splice(MAX_NAMED_DIFFERENCES).length
  return differences.length === 0 ? undefined : differences.join(', ') + (more > 0 ? ` and ${more} more` : '')
}

/** The packages of a matching installation that a job may import. */
export function visiblePackages(request: PythonRequest, found: PythonInstallation): PythonPackage[] {
  const pins = new Map(request.pins.map(pin => [pin.name, pin]))
  return found.packages.filter(entry => {
    const pin = pins.get(entry.name)
    if (pin !== undefined) return satisfies(entry, pin, found.platform === request.platform)
    if (request.copies.some(({ name }) => name === entry.name)) return false
    // on another platform packages have dependencies that the caller lacks
    return isSystemModule(entry) || (found.platform !== request.platform && entry.origin === 'index')
  })
}
