import { lstatSync } from 'node:fs'
import { osPath } from '../../util/os-string.ts'
import { type ChangeSet, type Version } from './change-set.ts'
import { listNames, lstatIfExists } from './tree.ts'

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
      const stats = lstatIfExists(prefix + path)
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
  /** the launcher's answer to `xattrs` for the upper layer */
  readonly listXattrs: () => Promise<string>
}

/** Marks a directory that hides the lower ones. */
export const OPAQUE = 'user.overlay.opaque'
const USER_XATTR = /^user\.(?!overlay\.)/
const ACL = 'system.posix_acl_access'

/**
 * Translates an overlay's upper layer into changes.
 * @returns the names in it that must go before the next command; bytecode caches stay, so modules compile only once
 */
export async function readUpperLayer(layers: Layers, changes: ChangeSet): Promise<string[]> {
  const { target, upper } = layers
  const { versions, names: lowerNames, mountedAt } = layers.lower
  const topNames = listNames(upper)
  if (topNames.length === 0) return []
  const xattrs = parseXattrs(await layers.listXattrs())
  const lower = (path: string): Version | undefined =>
    versions(path).find(({ stats }) => stats.isDirectory() || stats.ctimeMs <= mountedAt)
  const remove = (path: string): void => {
    for (const name of lowerNames(path)) removeIfSeen(`${path}/${name}`)
    changes.remove(path)
  }
  const removeIfSeen = (path: string): void => {
    const stats = lower(path)?.stats
    if (stats !== undefined && stats.birthtimeMs <= mountedAt) remove(path)
  }

  /** @returns whether it differs from the lower layers */
  const visit = async (relative: string, parent: 'merged' | 'opaque' | 'new'): Promise<boolean> => {
    const [path, file] = [`${target}/${relative}`, `${upper}/${relative}`]
    const stats = lstatSync(osPath(file))
    if (parent === 'merged' && changes.isBytecodeCache(path, stats)) return false
    // a whiteout
    if (stats.isCharacterDevice() && stats.rdev === 0) {
      remove(path)
      return true
    }
    let before = parent === 'new' ? undefined : lower(path)
    if (before !== undefined && before.stats.isDirectory() !== stats.isDirectory()) {
      remove(path)
      before = undefined
    }
    const xattrNames = xattrs.get(relative) ?? []
    await changes.record(path, { file, stats }, before)
    if (!stats.isDirectory()) {
      // A new file inherits its ACL from the real directory too.
      if (xattrNames.some(name => USER_XATTR.test(name) || (name === ACL && before !== undefined)))
        changes.uncarried.push({ path, what: 'xattrs' })
      return true
    }
    const names = new Set(listNames(file))
    const isOpaque = parent === 'opaque' || xattrNames.includes(OPAQUE)
    const kind = before === undefined ? 'new' : isOpaque ? 'opaque' : 'merged'
    if (kind === 'opaque') for (const name of lowerNames(path)) if (!names.has(name)) removeIfSeen(`${path}/${name}`)
    let differs = kind !== 'merged' || stats.mode !== before?.stats.mode || names.size === 0
    for (const name of names) if (await visit(`${relative}/${name}`, kind)) differs = true
    return differs
  }

  const dirty: string[] = []
  for (const name of topNames) if (await visit(name, 'merged')) dirty.push(name)
  return dirty
}

/** The names of the extended attributes, by relative path. */
export function parseXattrs(answer: string): ReadonlyMap<string, readonly string[]> {
  const fields = answer.split('\0')
  const xattrs = new Map<string, string[]>()
  for (let i = 0; i + 1 < fields.length; i += 2) {
    const [path = '', name = ''] = fields.slice(i, i + 2)
    xattrs.set(path, [...(xattrs.get(path) ?? []), name])
  }
  return xattrs
}
