import { accessSync, constants, statSync } from 'node:fs'
import { realpath } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { checkRelativePath, comparePaths } from '../model/paths.ts'
import { containsPath } from './entries.ts'
import { checkInputPath } from './read-file.ts'
import { RootedDir } from './rooted-dir.ts'

export interface DirectoryFile {
  /** relative to the directory, in NFC */
  readonly path: string
  readonly hostPath: string
  readonly size: number
  /** the outside directory from which a symlink brings it in */
  readonly externalDir?: string | undefined
}

interface ListOptions {
  /** file and directory names to skip */
  readonly ignored: ReadonlySet<string>
  /** the listing stops at one file more than this */
  readonly maxFiles: number
  /** follow symlinks that leave the directory */
  readonly allowsExternal?: boolean
}

/** A few symlinks can create exponentially many paths to one directory. */
const MAX_DIRECTORY_VISITS = 1000

/**
 * `RootedDir.walk` for inputs and apps: follows symlinks, and sorts by path.
 * @throws a user-facing error for an unreadable or special file or a symlink loop, and as `RootedDir.followSymlink`
 */
export async function listDirectoryFiles(named: string, options: ListOptions): Promise<readonly DirectoryFile[]> {
  const real = await realpath(named)
  const root = new RootedDir(real)
  const files: DirectoryFile[] = []
  const visits = new Map<string, number>()

  /** @param via the real locations of the symlinks that led to `tree` */
  async function list(tree: RootedDir, prefix: string, via: readonly string[], treeOrigin?: string): Promise<void> {
    for (const entry of tree.walk(({ path }) => !options.ignored.has(basename(path)), { isStrict: true })) {
      if (files.length > options.maxFiles) return
      if (entry.type === 'directory') continue
      const path = prefix + entry.path
      const hostPath = join(root.path, path)
      const normalized = checkRelativePath(path)
      const link = entry.type === 'symlink' ? root.followSymlink(path, options) : undefined
      const info = statSync(hostPath)
      if (info.isFile()) {
        accessSync(hostPath, constants.R_OK)
        const externalDir = link?.isExternal === true ? dirname(link.target) : treeOrigin
        if (externalDir !== undefined) checkInputPath(hostPath, link?.target ?? entry.hostPath)
        files.push({ path: normalized, hostPath, size: info.size, externalDir })
      } else if (link !== undefined && info.isDirectory()) {
        const { target, isExternal } = link
        const chain = [...via, entry.hostPath]
        if (chain.some(at => containsPath(target, at))) throw new Error(`${path} is a symlink loop`)
        const count = (visits.get(target) ?? 0) + 1
        if (count > MAX_DIRECTORY_VISITS) throw new Error(`too many symlinks lead to the directory ${path}`)
        visits.set(target, count)
        await list(new RootedDir(target), `${path}/`, chain, isExternal ? target : treeOrigin)
      } else throw new Error(`${path} is neither a file nor a directory`)
    }
  }

  await list(root, '', [])
  const hostPaths = files.map(file => file.hostPath)
  checkInputPath(named, real, hostPaths)
  return files.sort((a, b) => comparePaths(a.path, b.path))
}
