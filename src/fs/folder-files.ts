import { existsSync } from 'node:fs'
import { access, constants, lstat, readdir, realpath, stat } from 'node:fs/promises'
import { homedir } from 'node:os'
import { dirname, join, relative, resolve, sep } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { anySpelling, checkRelativePath, comparePaths, isHidden } from '../model/paths.ts'
import { containsPath } from './entries.ts'
import { RootedDir } from './rooted-dir.ts'
import { checkInputPath } from './read-file.ts'

export interface FolderFile {
  /** below the folder, in NFC */
  readonly path: string
  readonly hostPath: string
  readonly size: number
}

const MOST_DEPTH = 64
/** Ways that may lead to one folder: a few links can make more than anybody could wait for. */
const MOST_WAYS = 1000

interface Listing {
  readonly root: string
  readonly ignored: ReadonlySet<string>
  readonly most: number
  readonly files: FolderFile[]
  /** how often the walk came to each folder */
  readonly visits: Map<string, number>
}

/**
 * The files below a folder in order of their paths, also those behind links that stay inside.
 * @param ignored names of files and folders that are left out
 * @param most where there are more files, the list ends with one more than this
 * @throws with words for people when something there is no file that can be read, or a link leaves the folder
 */
export async function folderFiles(
  folder: string,
  { ignored, most }: Pick<Listing, 'ignored' | 'most'>
): Promise<readonly FolderFile[]> {
  const files: FolderFile[] = []
  const root = await realpath(folder)
  await list('', 0, { root, ignored, most, files, visits: new Map() })
  checkInputPath(
    folder,
    root,
    files.map(file => file.hostPath)
  )
  return files.sort((a, b) => comparePaths(a.path, b.path))
}

async function list(folder: string, depth: number, listing: Listing): Promise<void> {
  const { root, ignored, most, files, visits } = listing
  if (depth > MOST_DEPTH)
    throw new Error(`${folder} is nested deeper than ${MOST_DEPTH} folders; is there a link that leads back?`)
  for (const name of await readdir(join(root, folder))) {
    if (ignored.has(name)) continue
    if (files.length > most) return
    const path = folder === '' ? name : `${folder}/${name}`
    const hostPath = join(root, path)
    await checkLink(root, path)
    const info = await stat(hostPath)
    if (info.isDirectory()) {
      const ways = (visits.get(`${info.dev}/${info.ino}`) ?? 0) + 1
      if (ways > MOST_WAYS) throw new Error(`too many links lead to the folder ${path}`)
      visits.set(`${info.dev}/${info.ino}`, ways)
      await list(path, depth + 1, listing)
    } else if (info.isFile()) {
      await access(hostPath, constants.R_OK)
      files.push({ path: checkRelativePath(path), hostPath, size: info.size })
    } else throw new Error(`${path} is neither a file nor a folder`)
  }
}

/**
 * A link out of a stranger's folder would send files of this user to others.
 * @param path below the folder
 */
export async function checkLink(folder: string, path: string): Promise<void> {
  const full = join(folder, path)
  if ((await lstat(full).catch(() => undefined))?.isSymbolicLink() !== true) return
  const target = await realpath(full).catch(() => undefined)
  if (target === undefined) throw new Error(`${path} is a link to nothing`)
  const root = new RootedDir(folder)
  if (!root.contains(dirname(target))) throw new Error(`${path} is a link that leaves its folder`)
  // it is not the stranger's: the settings there may have the password with which the folder was fetched
  if (root.display(target).split(sep).includes('.git') && !path.split('/').includes('.git'))
    throw new Error(`${path} is a link into .git`)
}

/**
 * Whether a path that a user names has a link out of its own folder, which may have come with that of a stranger. Those
 * at the top of the system or of the home have not.
 */
export async function leavesByLink(named: string): Promise<boolean> {
  const home = await withRealStart(homedir())
  for (let path = await withRealStart(named); dirname(path) !== dirname(dirname(path)); path = dirname(path)) {
    const parent = dirname(path)
    if (parent === home || (await lstat(path).catch(() => undefined))?.isSymbolicLink() !== true) continue
    const target = await realpath(path).catch(() => undefined)
    // one to that folder itself too: it has all that lies beside an unpacked archive, whatever its name is
    if (target !== undefined && !containsPath(await realpath(parent), dirname(target))) return true
  }
  return false
}

/** Whether a path that a user names comes to something hidden by a link. It is really at `place`. */
export async function hidesByLink(named: string, place: string): Promise<boolean> {
  return isHidden(relative(await withRealStart(named), place))
}

/** Where a link, which may have come with the folder of a stranger, leads away or to something hidden. */
export async function placeBehindLink(named: string): Promise<string | undefined> {
  const place = await realpath(named)
  // with ".." behind a link, another place is read than the name says
  const isPlain = place === (await realpath(resolve(named)).catch(() => undefined))
  return !isPlain || (await hidesByLink(named, place)) || (await leavesByLink(named)) ? place : undefined
}

/** As `containsPath`, where a stranger has spelled the place. */
export function mayContain(folder: string, place: string): boolean {
  return containsPath(anySpelling(folder), anySpelling(place))
}

/** The path itself, or the nearest folder above it that exists. */
export function existingPart(path: string): string {
  return existsSync(path) ? path : existingPart(dirname(path))
}

/** The same path without the links of the system: to the home, or at the top, as /tmp and /var are on a Mac. */
async function withRealStart(named: string): Promise<string> {
  const path = resolve(named)
  const home = resolve(homedir())
  const start = containsPath(home, path) ? home : path.split(sep, 2).join(sep)
  return join(await realpath(start).catch(() => start), path.slice(start.length))
}

/** The refusal of a name whose link leads to a place that is not to be written to. */
export function ledByLink(named: string, place: string): NightshiftError {
  return new NightshiftError('NS_E_PATH_UNSAFE', `${named} leads to ${place} by a link`, {
    remedy: 'name that place itself, if you mean it'
  })
}
