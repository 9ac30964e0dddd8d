import { hash } from 'node:crypto'
import type { BigIntStats, StatsFs } from 'node:fs'

// How a worker reads the file system of the caller's machine. Paths are absolute, and have no symlink before their last
// component: the worker's kernel follows symlinks. The caller's machine keeps no state between queries.

/** Files travel in aligned blocks of this size. */
export const BLOCK_BYTES = 1024 * 1024
const INSTALLED =
  /^\/(usr|s?bin|lib\w*|nix|snap)(\/|$)|\/(site-packages|dist-packages|node_modules|lib\/python3\.\d+)(\/|$)/

/** An entry's attributes as text. As in git's index, they identify its version, so that content need not be hashed. */
export type EntryStamp = string

export type Attributes = Pick<BigIntStats, 'mode' | 'size' | 'nlink' | 'ino' | 'mtimeNs' | 'ctimeNs'>

/**
 * A symlink that is withheld has no target. `rights` are the bits of `access` that the caller has. They and
 * `blocks` are not in the stamp, because they can change while the content does not.
 */
export type FileEntry = readonly [stamp: EntryStamp, target?: string | null, blocks?: number, rights?: number]

export interface DirectoryListing {
  readonly digest: string
  /** `type` is a `DT_` constant. A name without an entry has to be looked up */
  readonly names: readonly (readonly [name: string, type: number, entry?: FileEntry])[]
  /** its file system may answer to names that it does not list, as an automounter or one that ignores case does */
  readonly isPartial?: true | undefined
}

export type FileSystemSpace = Pick<StatsFs, 'blocks' | 'bfree' | 'bavail' | 'files' | 'ffree' | 'bsize'>

export interface Check {
  readonly stamps: readonly (readonly [path: string, stamp: EntryStamp])[]
  readonly digests: readonly (readonly [directory: string, digest: string])[]
}

/** The arguments and the answer of each query. */
export interface FileQueries {
  readonly lookup: (query: { readonly path: string }) => FileEntry | null
  /** null for a directory that is large, withheld or unreadable */
  readonly list: (query: { readonly path: string }) => DirectoryListing | null
  readonly space: (query: { readonly path: string }) => FileSystemSpace | undefined
  /** whatever the directory's size; without entries if it is very large */
  readonly names: (query: { readonly path: string }) => DirectoryListing['names']
  /** what has changed */
  readonly check: (query: Check) => {
    readonly entries: readonly (readonly [path: string, entry: FileEntry | null])[]
    readonly listings: readonly (readonly [directory: string, listing: DirectoryListing | null])[]
  }
  /** whether the file has this SHA-256 */
  readonly compare: (query: { readonly path: string; readonly stamp: EntryStamp; readonly sha256: string }) => boolean
}

export type QueryOf<Op extends keyof FileQueries> = { readonly op: Op } & Parameters<FileQueries[Op]>[0]
export type FileQuery = { [Op in keyof FileQueries]: QueryOf<Op> }[keyof FileQueries]

/**
 * The message of a refusal starts with an errno name, or one of these:
 *
 * - `WITHHELD`: the path exists, and stays on the caller's machine.
 * - `NO_TASK`: the worker holds no task of the job at the moment.
 * - `NO_PREFETCH`: the file is a credential, which is sent only when a command reads it.
 */
export function refusalCode(message: string): string | undefined {
  return /^(E[A-Z]+|WITHHELD|NO_TASK|NO_PREFETCH)\b/.exec(message)?.[1]
}

/** Installers replace files, so during a job these are checked only through their directories. */
export function isInstalledPath(path: string): boolean {
  return INSTALLED.test(path)
}

/** @param mark makes the stamp differ from others with these attributes */
export function formatStamp({ mode, size, nlink, ino, mtimeNs, ctimeNs }: Attributes, mark: string): EntryStamp {
  return `${mode} ${size} ${nlink} ${ino} ${mtimeNs} ${ctimeNs} ${mark}`
}

export function withoutMark(stamp: EntryStamp): string {
  return stamp.slice(0, stamp.lastIndexOf(' '))
}

export function parseStamp(stamp: EntryStamp): Attributes {
  const [mode = 0n, size = 0n, nlink = 1n, ino = 0n, mtimeNs = 0n, ctimeNs = 0n] = stamp.split(' ', 6).map(BigInt)
  return { mode, size, nlink, ino, mtimeNs, ctimeNs }
}

export function stampSize(stamp: EntryStamp): number {
  return Number(stamp.split(' ', 2)[1] ?? 0)
}

export interface FileBlock {
  readonly path: string
  readonly stamp: EntryStamp
  readonly index: number
}

/** The key under which a block is fetched and cached. Like every key, it starts with a hash. */
export function blockKey({ path, stamp, index }: FileBlock): string {
  const json = JSON.stringify([path, stamp, index])
  return hash('sha256', json).slice(0, 8) + json
}

/** Undefined for another kind of key. */
export function parseBlockKey(key: string): FileBlock | undefined {
  if (key[8] !== '[') return undefined
  const [path, stamp, index] = JSON.parse(key.slice(8)) as [string, EntryStamp, number]
  return { path, stamp, index }
}

export function blockSize({ stamp, index }: FileBlock): number {
  return Math.max(0, Math.min(BLOCK_BYTES, stampSize(stamp) - index * BLOCK_BYTES))
}
