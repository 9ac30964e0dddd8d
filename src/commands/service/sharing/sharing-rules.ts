import { constants } from 'node:fs'
import { homedir } from 'node:os'
import { basename, delimiter, dirname, join, resolve } from 'node:path'
import type { Ignore } from 'ignore'
import { isWithin } from '../../../fs/entries.ts'
import { isEnvironment, readIgnoreRules } from '../../../fs/project.ts'
import { realLocation } from '../../../fs/rooted-dir.ts'
import { type CommandJobSpec, sharingOf } from '../../../model/command.ts'
import { isInstalledPath } from '../../../protocol/caller-files.ts'
import type { JobDirectories } from '../../../protocol/commands.ts'
import { lineage } from '../../shared/tree.ts'
import { BoundedMap } from '../../../util/bounded-map.ts'
import { hasCredentialName, READABLE_BY_OTHERS } from './credentials.ts'
import { installationOf, programPaths } from './programs.ts'

/** Like the home and its parents, these may be owner-only by convention, whatever they hold. */
const CONVENTIONALLY_PRIVATE = ['.cache', '.local', '.local/share']
/** Programs look below these for their settings. Only one that is there makes a command move. */
const SEARCHED_IN_HOME = ['.config', '.local/share']
const SYSTEM = /^\/(usr|s?bin|lib\w*|etc|opt|nix|snap|var\/cache\/fontconfig|var\/lib\/texmf)(\/|$)/
/** Mount points, and where the C library looks for the services of a machine. */
const ALWAYS_PASSED = ['/proc', '/sys', '/dev', '/var/run/nscd', '/run/systemd', '/var/lib/sss/pipes', '/var/cache']
const MAX_CACHED_RULES = 10_000

/** What applies to a path, and is handed down to its entries. */
export interface Standing {
  readonly path: string
  /** its content or listing stays on this machine */
  readonly isWithheld: boolean
  /** the user shares it whatever it is */
  readonly isBasefile: boolean
  readonly isCredential: boolean
  readonly isNamed: boolean
  /** a command that cannot move to this machine names it, so it is shared even if it is a credential */
  readonly isRequired: boolean
  readonly isOfProject: boolean
  readonly isIgnored: boolean
  readonly isOwnerOnly: boolean
}

interface Decision {
  readonly parent: Standing
  readonly mode: number
  readonly standing: Standing
}

/** Decides which of the caller's files other machines may read for one job. */
export class SharingRules {
  readonly root: Standing
  readonly #cwd: string
  readonly #home: string
  readonly #isNarrow: boolean
  readonly #state: readonly string[]
  readonly #basefiles = new Set<string>()
  readonly #named = new Set<string>()
  readonly #required = new Set<string>()
  /** those of the environments whose programs commands name */
  readonly #namedBins = new Set<string>()
  /** directories and symlinks that lead to something shared */
  readonly #onTheWay = new Set<string>()
  readonly #conventional: ReadonlySet<string>
  /** by directory: its `.nightshiftignore` */
  readonly #ignoreRules = new BoundedMap<string, Ignore | undefined>(MAX_CACHED_RULES)
  /** by path, since each request passes through the same directories */
  readonly #standings = new BoundedMap<string, Decision>(MAX_CACHED_RULES)

  constructor(spec: CommandJobSpec, { recorded, temporary, caches, hidden }: JobDirectories) {
    const { cwd, env } = spec
    this.#cwd = cwd
    this.#home = realLocation(resolve(env['HOME'] ?? homedir()))
    this.#isNarrow = sharingOf(env) === 'project'
    this.#state = hidden
    const home = CONVENTIONALLY_PRIVATE.map(path => join(this.#home, path))
    const searched = SEARCHED_IN_HOME.map(path => join(this.#home, path))
    this.#conventional = new Set([...lineage(this.#home), ...home, ...temporary, ...caches])
    for (const path of [cwd, env['PWD'] ?? cwd, ...recorded, ...temporary, ...caches, ...searched, ...ALWAYS_PASSED])
      this.#allowWayTo(resolve(cwd, path))
    for (const path of basefilesOf(spec)) this.#add(this.#basefiles, path)
    this.#addPrograms(programPaths(spec, this.#home))
    if (spec.persistent !== undefined) this.addNamed(spec.writable ?? [])
    this.root = {
      path: '/',
      isWithheld: this.#isNarrow,
      isBasefile: false,
      isCredential: false,
      isNamed: false,
      isRequired: false,
      isOfProject: false,
      isIgnored: false,
      isOwnerOnly: false
    }
  }

  /** Naming the home, or a directory around the project, says nothing about all that it holds. */
  addNamed(paths: readonly string[], areRequired = false): void {
    for (const path of paths.map(given => resolve(this.#cwd, given))) {
      if ((areRequired ? this.#required : this.#named).has(path)) continue
      const real = realLocation(path)
      if ([this.#home, this.#cwd].some(inner => isWithin(inner, [real]))) continue
      this.#add(this.#named, path)
      if (areRequired && !isWithin(real, this.#state)) this.#add(this.#required, path)
      const bin = dirname(path)
      if (basename(bin) !== 'bin' || this.#namedBins.has(bin) || !isEnvironment(dirname(bin))) continue
      this.#namedBins.add(bin)
      this.#addPrograms(installationOf(bin, this.#home))
    }
  }

  #addPrograms(paths: readonly string[]): void {
    this.addNamed(paths.filter(path => !SYSTEM.test(path)))
  }

  standingOf(parent: Standing, name: string, mode: number): Standing {
    const path = parent.path === '/' ? `/${name}` : `${parent.path}/${name}`
    const known = this.#standings.get(path)
    if (known?.parent === parent && known.mode === mode) return known.standing
    const standing = this.#decide(parent, path, mode)
    this.#standings.set(path, { parent, mode, standing })
    return standing
  }

  #decide(parent: Standing, path: string, mode: number): Standing {
    const name = basename(path)
    const isDirectory = (mode & constants.S_IFMT) === constants.S_IFDIR
    const isCwd = path === this.#cwd
    const isBasefile = parent.isBasefile || this.#basefiles.has(path)
    const isNamed = parent.isNamed || this.#named.has(path)
    // a job that runs in the home directory has not made a project of its dotfiles
    const isOfProject = isCwd || (parent.isOfProject && !(parent.path === this.#home && name.startsWith('.')))
    const isState = this.#state.includes(path)
    const isRequired = !isState && (parent.isRequired || this.#required.has(path))
    const hasName = isState || (!isInstalledPath(path) && hasCredentialName(path, isDirectory))
    const isCredential = !isCwd && (parent.isCredential || hasName)
    const isIgnored = !isCwd && !isNamed && (parent.isIgnored || this.#isIgnored(path, isDirectory))
    const isOutside = !isNamed && !isOfProject
    const hasOwnerOnlyMode = (mode & READABLE_BY_OTHERS) === 0 && !this.#conventional.has(path)
    const isOwnerOnly = isOutside && (parent.isOwnerOnly || hasOwnerOnlyMode)
    const isOutOfScope = isOutside && this.#isNarrow && !SYSTEM.test(path)
    const isWithheld = !isBasefile && ((isCredential && !isRequired) || isIgnored || isOwnerOnly || isOutOfScope)
    return { path, isWithheld, isBasefile, isCredential, isNamed, isRequired, isOfProject, isIgnored, isOwnerOnly }
  }

  /** Whether it can be passed through, even if it is withheld. */
  isOnTheWay(path: string): boolean {
    return this.#onTheWay.has(path)
  }

  #isIgnored(path: string, isDirectory: boolean): boolean {
    for (const directory of lineage(dirname(path)).toReversed()) {
      if (!this.#ignoreRules.has(directory))
        this.#ignoreRules.set(directory, readIgnoreRules(directory, ['.nightshiftignore']))
      const verdict = this.#ignoreRules
        .get(directory)
        ?.test(path.slice(directory.length + 1) + (isDirectory ? '/' : ''))
      if (verdict?.ignored === true || verdict?.unignored === true) return verdict.ignored
    }
    return false
  }

  #add(to: Set<string>, path: string): void {
    const real = realLocation(path)
    to.add(path).add(real)
    this.#standings.delete(path)
    this.#standings.delete(real)
    this.#allowWayTo(dirname(path))
    this.#allowWayTo(dirname(real))
  }

  #allowWayTo(path: string): void {
    if (this.#onTheWay.has(path)) return
    for (const step of lineage(path)) this.#onTheWay.add(step).add(join(realLocation(dirname(step)), basename(step)))
  }
}

/** The absolute paths that the user shares, whatever they are. */
export function basefilesOf({ cwd, env }: Pick<CommandJobSpec, 'cwd' | 'env'>): string[] {
  return (env['NIGHTSHIFT_BASEFILES'] ?? '').split(delimiter).flatMap(path => (path === '' ? [] : resolve(cwd, path)))
}
