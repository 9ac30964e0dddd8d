import { lstatSync, type Stats } from 'node:fs'
import { tryLstat } from '../../fs/entries.ts'
import { osPath } from '../../util/os-string.ts'
import { type ChangeSet, type Version } from './change-set.ts'
import { listNames } from '../shared/tree.ts'
import type { Xattrs } from './xattrs.ts'

/** What is below an upper layer. */
export interface LowerLayer {
  /** top first */
  readonly versions: (path: string) => Version[]
  readonly names: (path: string) => Iterable<string>
  /** a lower entry that changed after this time was committed for another command, and this one may not have seen it */
  readonly mountedAt: number
}

/** @param prefixes top first; a path is found in a layer by putting its prefix before it */
export function directoryLayer(prefixes: readonly string[], mountedAt: number): LowerLayer {
  const versions = (path: string): Version[] =>
    prefixes.flatMap(prefix => {
      const stats = tryLstat(prefix + path)
      return stats === undefined ? [] : { file: prefix + path, stats }
    })
  const names = (path: string): Set<string> =>
    new Set(versions(path).flatMap(({ file, stats }) => (stats.isDirectory() ? listNames(file) : [])))
  return { versions, names, mountedAt }
}

export interface Layers {
  /** where the overlay is mounted */
  readonly target: string
  readonly upper: string
  readonly lower: LowerLayer
  /** by relative path */
  readonly xattrs: {
    readonly ofUpper: () => Promise<ReadonlyMap<string, Xattrs>>
    readonly ofLower: (relative: string) => Promise<Xattrs>
  }
  /** see `OverlayMount` */
  readonly leftovers?: DirectoryModes | undefined
}

/** By path, relative to the overlay. */
export type DirectoryModes = ReadonlyMap<string, number>

export interface UpperLayerSummary {
  /** the names in it that must go before the next mount; bytecode caches stay, so modules compile only once */
  readonly dirty: readonly string[]
  /** relative paths that the lower layers lack, parents first. Undefined if the command has also changed others */
  readonly added: readonly string[] | undefined
  /** the directories that were copied up to hold them */
  readonly parents: DirectoryModes
}

/** Marks a directory that hides the lower ones. */
export const OPAQUE = 'user.overlay.opaque'

export async function readUpperLayer(layers: Layers, changes: ChangeSet): Promise<UpperLayerSummary> {
  const { target, upper, leftovers } = layers
  const added: string[] = []
  const parents = new Map<string, number>()
  let hasOnlyAdded = true
  const { versions, names: lowerNames, mountedAt } = layers.lower
  const topNames = listNames(upper)
  if (topNames.length === 0) return { dirty: [], added, parents }
  const xattrs = await layers.xattrs.ofUpper()
  const lower = (path: string): Version | undefined =>
    versions(path).find(({ stats }) => stats.isDirectory() || stats.ctimeMs <= mountedAt)
  /** Another command's new link changes a file's ctime, but not the file. */
  const linked = (path: string, own: Stats): Version | undefined =>
    versions(path).find(({ stats }) => own.nlink > 1 && stats.size === own.size && stats.mtimeMs === own.mtimeMs)
  const remove = (path: string): void => {
    for (const name of lowerNames(path)) removeIfSeen(`${path}/${name}`)
    changes.remove(path)
    hasOnlyAdded = false
  }
  const removeIfSeen = (path: string): void => {
    const stats = lower(path)?.stats
    if (stats !== undefined && stats.birthtimeMs <= mountedAt) remove(path)
  }

  const isAsLeft = (relative: string, { mode }: Stats): boolean =>
    leftovers?.get(relative) === mode && xattrs.get(relative)?.has(OPAQUE) !== true
  const isUnused = (relative: string, stats: Stats): boolean =>
    isAsLeft(relative, stats) &&
    listNames(`${upper}/${relative}`)
      .map(name => `${relative}/${name}`)
      .every(child => leftovers?.has(child) === true && isUnused(child, lstatSync(osPath(`${upper}/${child}`))))

  /** @returns whether it differs from the lower layers */
  const visit = async (relative: string, parent: 'merged' | 'opaque' | 'new'): Promise<boolean> => {
    const [path, file] = [`${target}/${relative}`, `${upper}/${relative}`]
    const stats = lstatSync(osPath(file))
    if (parent === 'merged' && (changes.isBytecodeCache(path, stats) || isUnused(relative, stats))) return false
    // a whiteout
    if (stats.isCharacterDevice() && stats.rdev === 0) {
      remove(path)
      return true
    }
    let before = parent === 'new' || changes.newDirectories.has(path) ? undefined : (lower(path) ?? linked(path, stats))
    if (before !== undefined && before.stats.isDirectory() !== stats.isDirectory()) {
      remove(path)
      before = undefined
    }
    const own = xattrs.get(relative)
    if (before?.stats.isFile() === true) before = { ...before, xattrs: await layers.xattrs.ofLower(relative) }
    // the mode of a leftover may be older than the lower one, and is not this command's doing
    if (before === undefined || !isAsLeft(relative, stats))
      await changes.record(path, { file, stats, xattrs: own }, before)
    const isMarkedOpaque = own?.has(OPAQUE) === true
    const isCopiedUp = stats.isDirectory() && stats.mode === before?.stats.mode && !isMarkedOpaque
    if (before === undefined) added.push(relative)
    else if (isCopiedUp) parents.set(relative, stats.mode)
    else hasOnlyAdded = false
    if (!stats.isDirectory()) return true
    const names = new Set(listNames(file))
    const isOpaque = parent === 'opaque' || isMarkedOpaque
    const kind = before === undefined ? 'new' : isOpaque ? 'opaque' : 'merged'
    if (kind === 'opaque') for (const name of lowerNames(path)) if (!names.has(name)) removeIfSeen(`${path}/${name}`)
    let differs = kind !== 'merged' || stats.mode !== before?.stats.mode || names.size === 0
    for (const name of names) if (await visit(`${relative}/${name}`, kind)) differs = true
    return differs
  }

  const dirty: string[] = []
  for (const name of topNames) if (await visit(name, 'merged')) dirty.push(name)
  return { dirty, added: hasOnlyAdded ? added : undefined, parents }
}
