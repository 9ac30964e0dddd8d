import { realpath, rename, stat } from 'node:fs/promises'
import { basename, dirname, join, normalize, posix, sep } from 'node:path'
import { pipeline } from 'node:stream/promises'
import type { ApiClient } from '../../api/client/api-client.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { isHidden, keptName } from '../../model/paths.ts'
import { hidesByLink } from '../../util/files/folder-files.ts'
import { withHeldFolder } from '../../util/files/other-users.ts'
import { modeAfter, openNew } from '../../util/files/replace-file.ts'
import { fileSha256 } from '../../util/files/file-hash.ts'
import { removeFile } from '../../util/files/remove-tree.ts'
import { folderBelow, freeName, obeyedIn, unfinishedName } from '../job/result-folder.ts'
import { shellSearchesHere } from '../search-path.ts'
import type { PlacedFiles } from './record.ts'

/** Has the files of others that no command names. Python cannot import from a folder of this name. */
export const FROM_OTHERS = 'from-others'

interface Origin {
  /** the number of the chunk that made the file: of two that wrote the same path, the result of each is kept */
  readonly writer: number
  readonly isProgram: boolean
  readonly byOthers: boolean
  /** see `namedPaths` */
  readonly named: ReadonlySet<string>
}

interface OutputOptions {
  readonly mayReplace: boolean
  /** the commands run in an image that may be a stranger's: its files count as those of a machine of others */
  readonly inOthersImage?: boolean
  /** paths of the commands that an earlier call has done: else one lie in this call could replace them all */
  readonly ofDone?: readonly string[]
}

/** Stands for the writers of an earlier call; commands count from 1. */
const EARLIER = 0

/** No system has longer paths, and the time to follow one grows with the square of its length. */
const MOST_PATH_CHARS = 4096

/** Writes what commands leave to the folder in which the user called them, and never outside of it. */
export class OutputFiles {
  readonly #folder: string
  readonly #placed: PlacedFiles
  readonly #mayReplace: boolean
  readonly #doubtsImage: boolean
  /** by path: the command that wrote it */
  readonly #writers: Map<string, number>
  /** by command: the files that are its result, and not the user's */
  readonly #paths = new Map<number, Set<string>>()
  #isObeyed: ((path: string) => Promise<boolean>) | undefined
  #count = 0
  readonly setAside: string[] = []
  readonly contested: string[] = []
  /** files of the user that stayed, beside the new one */
  readonly kept: string[] = []
  /** files of machines or images of others that programs would obey */
  readonly leftOut: string[] = []
  /** files that went to `FROM_OTHERS` */
  readonly unnamed: string[] = []
  /** files of an earlier call that they have replaced there */
  readonly replaced: string[] = []

  constructor(folder: string, placed: PlacedFiles, { mayReplace, inOthersImage, ofDone = [] }: OutputOptions) {
    this.#folder = folder
    this.#placed = placed
    this.#mayReplace = mayReplace
    this.#doubtsImage = inOthersImage === true && !mayReplace
    this.#writers = new Map(ofDone.map(path => [path, EARLIER]))
  }

  /** Files that were written. */
  get count(): number {
    return this.#count
  }

  /** Whether the rules for files of others hold, as they do for all that an image of others writes. */
  doubts(byOthers: boolean): boolean {
    return byOthers || this.#doubtsImage
  }

  pathsOf(writer: number): readonly string[] {
    return [...(this.#paths.get(writer) ?? [])]
  }

  /**
   * Writes a file at its path. The user's own file there gets another name first. It stays where a machine of others
   * made the new one, which could be a program that the user calls, and where it is hidden: shells and other programs
   * obey such files without being asked. Machines of others send no hidden files at all, and only the user
   * chooses names among their own files: Python would load a `json.py` beside their script.
   * @throws NS_E_PATH_UNSAFE for a path that leads out of the folder
   */
  async place(client: ApiClient, file: FileRef, given: string, from: Origin, signal: AbortSignal): Promise<void> {
    if (given.length > MOST_PATH_CHARS)
      throw new NightshiftError('NS_E_PATH_UNSAFE', `a command wrote a path of ${given.length} characters`)
    const byOthers = this.doubts(from.byOthers)
    // "./a" and "a" are one file
    const path = byOthers ? keptName(normalize(given)) : normalize(given)
    this.#isObeyed ??= await obeyedIn(this.#folder)
    const isUnnamed = byOthers && !this.#mayReplace && !from.named.has(normalize(given))
    const placed = isUnnamed ? join(FROM_OTHERS, path) : path
    // that folder may be a link, too
    if (byOthers && ((await this.#isObeyed(path)) || (isUnnamed && (await this.#isObeyed(placed))))) {
      this.leftOut.push(given)
      return
    }
    checkStaysInside(path)
    if (isUnnamed) this.unnamed.push(path)
    // each word of the command names a file, so theirs could run in the place of "cat"
    const isProgram = from.isProgram && !(byOthers && shellSearchesHere())
    await this.#write(client, file, placed, { ...from, byOthers, isProgram }, signal)
  }

  /** Removes the files of a result that has proved wrong. Those that were changed since stay. */
  async remove(writer: number): Promise<void> {
    for (const path of this.pathsOf(writer)) {
      const target = join(this.#folder, path)
      const there = await stat(target).catch(() => undefined)
      if (there !== undefined && this.#placed.has(target, there.mtimeMs)) {
        await withHeldFolder(target, removeFile)
        this.#count--
      }
      this.#writers.delete(path)
    }
    this.#paths.delete(writer)
  }

  async #write(client: ApiClient, file: FileRef, path: string, from: Origin, signal: AbortSignal): Promise<void> {
    const { writer, isProgram, byOthers } = from
    const first = this.#writers.get(path)
    if (first !== undefined && first !== writer) {
      this.contested.push(path)
      await this.#write(client, file, withNumber(path, writer), from, signal)
      return
    }
    this.#writers.set(path, writer)
    const parent = await folderBelow(this.#folder, dirname(path))
    const target = join(parent, basename(path))
    const there = await stat(target).catch(() => undefined)
    if (there?.isDirectory() === true) {
      throw new NightshiftError('NS_E_OUTPUT_UNWRITABLE', `${path} is a folder, and a command wrote a file there`, {
        remedy: 'let the command write to another name'
      })
    }
    // a named pipe would never come to an end
    const isSame = there?.isFile() === true && there.size === file.size && (await fileSha256(target)) === file.sha256
    const isPlaced =
      there !== undefined && this.#placed.has(target, there.mtimeMs) && (!byOthers || this.#placed.isByOthers(target))
    if (isSame && !isPlaced) {
      // it stays the user's, so that nothing else takes its place later
      this.#count++
      return
    }
    const isOwn = there !== undefined && !this.#mayReplace && !isPlaced
    if (isOwn && (byOthers || isHidden(path) || (await hidesByLink(parent, await realpath(parent))))) {
      this.kept.push(path)
      await this.#write(client, file, `${path}.new`, from, signal)
      return
    }
    if (!isSame && isPlaced && first === undefined && path.startsWith(FROM_OTHERS + sep)) this.replaced.push(path)
    let isTaken = false
    if (!isSame || (isProgram && (there.mode & 0o100) === 0))
      await withHeldFolder(target, async held => {
        const beside = unfinishedName(held, file)
        try {
          const plain = modeAfter(there)
          // rights that are given later would go to a file that another user links to by then
          const mode = isProgram ? plain | ((plain & 0o444) >> 2) : plain
          await pipeline(await client.download(file, 0, signal), (await openNew(beside, mode)).createWriteStream())
          if ((await fileSha256(beside)) !== file.sha256)
            throw new NightshiftError('NS_E_BLOB_CORRUPT', `${path} arrived with other content than its hash says`)
          // a coordinator can hold it back until the user has written a file of this name
          const now = await stat(held).catch(() => there)
          isTaken = !isOwn && !this.#mayReplace && now?.mtimeMs !== there?.mtimeMs
          if (isTaken) return
          if (isOwn) {
            await rename(held, await freeName(held))
            this.setAside.push(path)
          }
          await rename(beside, held)
        } finally {
          await removeFile(beside)
        }
      })
    if (isTaken) return await this.#write(client, file, path, from, signal)
    const { mtimeMs } = await stat(target)
    this.#count++
    this.#paths.set(writer, (this.#paths.get(writer) ?? new Set<string>()).add(path))
    this.#placed.add({ file: target, modifiedMs: mtimeMs, ...(byOthers ? { byOthers } : {}) })
  }
}

/** Names come from workers. */
function checkStaysInside(path: string): void {
  // "a/" would be written as "a", past the rules for that name
  if (path.endsWith(sep))
    throw new NightshiftError('NS_E_PATH_UNSAFE', `a command wrote ${JSON.stringify(path)}, which is no name of a file`)
  if (!path.includes('\0') && !posix.isAbsolute(path) && path !== '.' && !path.startsWith('..')) return
  throw new NightshiftError(
    'NS_E_PATH_UNSAFE',
    `a command wrote ${JSON.stringify(path)}, which leads out of this folder`,
    { remedy: 'call the command in the folder that should get the file' }
  )
}

/** `logs/all.txt` of chunk 3 as `logs/all_3.txt`, like the results of other jobs. */
function withNumber(path: string, chunk: number): string {
  const extension = posix.extname(path)
  return `${path.slice(0, path.length - extension.length)}_${chunk}${extension}`
}
