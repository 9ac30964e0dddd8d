import type { Dirent, Stats } from 'node:fs'
import { lstat, readdir, realpath, stat } from 'node:fs/promises'
import { basename, dirname, isAbsolute, join, normalize, relative, resolve } from 'node:path'
import picomatch from 'picomatch'
import { NightshiftError } from '../../model/errors.ts'
import { comparePaths, isHidden } from '../../model/paths.ts'
import { hidesByLink, isEnteredByHidingLink, leavesByLink, placeBehindLink } from '../../util/files/folder-files.ts'
import { checkHardLinks } from '../../util/files/hard-links.ts'
import { folderContains, OF_SHELL } from '../../util/files/other-users.ts'
import { fileApart } from './elsewhere.ts'
import type { Value } from '../../sdk/template/replacement.ts'

/** A file of this machine that a command gets. */
export interface LocalFile {
  /** where the command finds it, from the folder in which it runs */
  readonly path: string
  readonly hostPath: string
  readonly size: number
  readonly modifiedMs: number
  readonly isExecutable: boolean
  /** the folder that the user named, where a value made the rest of its name */
  readonly root?: string
}

export type NamedFile = Pick<LocalFile, 'path' | 'hostPath' | 'root'>

const MAX_DEPTH = 64
const SPECIAL = /[*?[{]/

/** Halves of characters, which no name has, stand for the signs of a value. */
const [MASKED, FIRST_MASK] = [/[\udc00-\udc7f]/gu, 0xdc00]

/** A value for the name of a file: others may have chosen it, and as a pattern it would bring them any file. */
export function literally(value: Value): Value {
  const mask = (sign: string): string => String.fromCharCode(FIRST_MASK + sign.charCodeAt(0))
  return { ...value, text: value.text.replaceAll(/(?![\w./])[ -~]/g, mask) }
}

/** @param spell what takes the place of a sign, by its code */
function unmasked(name: string, spell: (code: number) => string = String.fromCharCode): string {
  return name.replaceAll(MASKED, mask => spell(mask.charCodeAt(0) - FIRST_MASK))
}

/**
 * Finds files by names and patterns from the folder in which the user called the command. Files below it keep their
 * paths. Others are found below the folder that their pattern names, because a command sees nothing outside of its own.
 */
export class FileFinder {
  readonly #cwd: string
  /** folders that were named beside files */
  readonly folders: string[] = []

  constructor(cwd: string) {
    this.#cwd = cwd
  }

  /**
   * The files of these names and patterns, each once. A shell may have expanded patterns before.
   * @throws NS_E_INPUT_UNREADABLE for a name without a file, or a pattern that fits none
   */
  async named(names: readonly string[]): Promise<readonly Value[]> {
    const found = new Map<string, Value>()
    for (const name of names) {
      const files = await this.#filesOf(name)
      for (const file of files) found.set(file.hostPath, { text: file.path, file })
    }
    if (found.size === 0 && this.folders.length > 0) {
      const [folder = ''] = this.folders
      throw new NightshiftError('NS_E_INPUT_UNREADABLE', `${folder} is a folder, and a command gets files`, {
        remedy:
          `write '${join(folder, '*')}' for the files in it, ` +
          `or '${join(folder, '**')}' for those of its folders too`
      })
    }
    return [...found.values()]
  }

  /** The files of the names that values have made of this one, such as `{.}.srt`; see `literally`. */
  async filledIn(name: string, filled: readonly string[]): Promise<readonly LocalFile[]> {
    const root = resolve(this.#cwd, fixedFolder(name))
    const files = (await this.named(filled)).flatMap(({ file }) => (file === undefined ? [] : { ...file, root }))
    // a name that the user wrote out stays, whatever its folder is
    return files.map(file => (file.path === basename(name) ? file : fileApart(file, this.#cwd)))
  }

  /** The same values, with the file that a value names below this folder, if there is one. */
  async withFiles(values: readonly Value[]): Promise<readonly Value[]> {
    return await Promise.all(
      values.map(async value => {
        if (value.file !== undefined) return value
        const file = await this.below(value.text)
        return file === undefined ? value : { ...value, file }
      })
    )
  }

  /** A file below this folder by its name there; undefined for anything else. */
  async below(name: string): Promise<LocalFile | undefined> {
    // most values are no paths at all
    if (name === '' || name.length > 4096 || name.includes('\0') || isAbsolute(name) || name.includes('://'))
      return undefined
    const path = normalize(name)
    if (path.startsWith('..')) return undefined
    const hostPath = join(this.#cwd, path)
    const info = await stat(hostPath).catch(() => undefined)
    return info?.isFile() === true ? localFile(path, hostPath, info) : undefined
  }

  /** A file whose lines become arguments; undefined for standard input and the pipes of a shell. */
  list(name: string): NamedFile | undefined {
    if (name === '-' || OF_SHELL.test(name)) return undefined
    const hostPath = resolve(this.#cwd, name)
    return { path: this.#pathOf(hostPath, basename(hostPath)), hostPath }
  }

  async #filesOf(given: string): Promise<readonly LocalFile[]> {
    const name = unmasked(given)
    const hostPath = resolve(this.#cwd, name)
    const info = await stat(hostPath).catch(() => undefined)
    if (info?.isFile() === true) return [localFile(this.#pathOf(hostPath, basename(hostPath)), hostPath, info)]
    if (info?.isDirectory() === true) {
      this.folders.push(name)
      return []
    }
    // a shell has found it by a pattern if it is a link to nothing, or has bytes that are no UTF-8
    const isFound = name.includes('\uFFFD') || (await lstat(hostPath).catch(() => undefined)) !== undefined
    const isPattern = SPECIAL.test(given) && !isFound
    const files = isPattern ? await this.#matching(given) : []
    if (files.length > 0) return files
    throw new NightshiftError(
      'NS_E_INPUT_UNREADABLE',
      info !== undefined
        ? `${name} is neither a file nor a folder`
        : isPattern
          ? `no file fits ${name}`
          : `there is no file ${name}`,
      { remedy: `check the name; values that are no files are written behind the command, as in ::: ${name}` }
    )
  }

  async #matching(pattern: string): Promise<readonly LocalFile[]> {
    const fixed = fixedFolder(pattern)
    const rest = pattern.slice(fixed.length)
    // these mean something to the library, but people use them in names
    const escaped = rest.replaceAll(/[()!+@|]/g, '\\$&')
    // its short way would put a backslash before each mask
    const { source } = picomatch.makeRe(escaped, { fastpaths: unmasked(rest) === rest })
    const wanted = new RegExp(unmasked(source, code => `\\x${code.toString(16)}`))
    const depth = rest.includes('**') ? MAX_DEPTH : rest.split('/').length
    const root = resolve(this.#cwd, unmasked(fixed))
    const files: LocalFile[] = []
    for await (const path of walk(root, '', depth)) {
      if (!wanted.test(path)) continue
      const hostPath = join(root, path)
      // a link may lead to a folder, or to nothing
      const info = await stat(hostPath).catch(() => undefined)
      if (info?.isFile() === true) files.push(localFile(this.#pathOf(hostPath, path), hostPath, info))
    }
    return files.sort((a, b) => comparePaths(a.path, b.path))
  }

  #pathOf(hostPath: string, elsewhere: string): string {
    const path = relative(this.#cwd, hostPath)
    return path.startsWith('..') || isAbsolute(path) ? elsewhere : path
  }
}

/** The folders that a name begins with, before any pattern or replacement string. */
function fixedFolder(name: string): string {
  const [plain = ''] = name.split(SPECIAL)
  return plain.slice(0, plain.lastIndexOf('/') + 1)
}

/**
 * Checks the files that machines of others would get. Their names may stand in a list from elsewhere, and links come
 * with archives: neither may send away what its user never meant.
 * @throws NS_E_USAGE for a hidden file, and for a link or a value that leaves its folder
 */
export async function checkForOthers(files: readonly NamedFile[], cwd: string): Promise<void> {
  const here = await realpath(cwd)
  if (await isEnteredByHidingLink(here))
    throw new NightshiftError('NS_E_USAGE', `a link has led your shell to the hidden folder ${here}`, {
      remedy: 'if machines of others may get files of it, and bring some, say "cd -P ." first'
    })
  const leaving = new Map<string, boolean>()
  const hiddenLinks = await hiddenLinksIn(here)
  for (const { hostPath, path, root } of new Map(files.map(file => [file.hostPath, file])).values()) {
    const named = isWithin(cwd, hostPath) ? here : (root ?? dirname(hostPath))
    const folder = named === here ? here : await realpath(named)
    if (!leaving.has(named)) leaving.set(named, await leavesByLink(named))
    const place = await realpath(hostPath)
    const shown = hiddenLinks.find(({ target }) => folderContains(target, place))
    if (shown !== undefined)
      throw new NightshiftError(
        'NS_E_USAGE',
        `machines of others would get ${hostPath}, to which ${shown.name} is a link`,
        { remedy: 'take what is secret out of it, and put a file or folder in the place of the link' }
      )
    const isSecret = isHidden(path) || isHidden(relative(folder, place)) || (await hidesByLink(hostPath, place))
    const isLedOut = root !== undefined && ![cwd, root].some(inside => isWithin(inside, hostPath))
    const stays = isWithin(folder, place) && leaving.get(named) === false
    // nor may it leave its own folder: an archive is unpacked beside files of the user, as among downloads
    if (!isSecret && !isLedOut && stays && (place === hostPath || !(await leavesByLink(hostPath)))) continue
    const away = isLedOut ? `outside of the folder ${root}` : 'a link that leaves its folder'
    throw new NightshiftError(
      'NS_E_USAGE',
      `machines of others would get ${hostPath}, which is ${isSecret ? 'a hidden file' : away}`,
      {
        remedy:
          `leave it out, or ${isSecret ? 'copy it to another name' : `name ${place} itself`}; ` +
          'only a coordinator on this machine, with --trust private, takes it'
      }
    )
  }
  await checkHardLinks(files.map(file => file.hostPath))
}

/** One like `.env` or `.secrets` may have come with the folder of a stranger, and got a key of its user since. */
async function hiddenLinksIn(folder: string): Promise<readonly { readonly name: string; readonly target: string }[]> {
  const entries = await readdir(folder, { withFileTypes: true }).catch(() => [])
  const found: { name: string; target: string }[] = []
  for (const { name } of entries.filter(entry => entry.isSymbolicLink() && isHidden(entry.name))) {
    const target = await realpath(join(folder, name)).catch(() => undefined)
    // one to a folder above, such as the top of a project, would hide every input here
    if (target !== undefined && !folderContains(target, dirname(folder))) found.push({ name, target })
  }
  return found
}

/**
 * Checks the files of commands that get the network without their user's word. The script may have come with the folder
 * of a stranger, and with it a link to a key, under any word of the command.
 * @throws NS_E_USAGE for a link that leads away, or to something hidden, and for a file that an address has chosen
 */
export async function checkForNetwork(files: readonly NamedFile[]): Promise<void> {
  const chosen = files.find(({ root }) => root !== undefined)
  if (chosen !== undefined)
    throw new NightshiftError('NS_E_USAGE', `--transferfile names ${chosen.hostPath}, which commands could send away`, {
      remedy:
        'addresses switch the network on: name the file with --basefile, or say --network if you trust the command'
    })
  for (const hostPath of new Set(files.map(file => file.hostPath))) {
    const place = await placeBehindLink(hostPath)
    if (place !== undefined)
      throw new NightshiftError('NS_E_USAGE', `${hostPath} leads to ${place}, which commands could send away`, {
        remedy: 'addresses switch the network on: remove the link, or say --network if you trust the command'
      })
  }
  await checkHardLinks(files.map(file => file.hostPath))
}

function isWithin(folder: string, path: string): boolean {
  return !/^\.\.(\/|$)/.test(relative(folder, path))
}

function localFile(path: string, hostPath: string, info: Stats): LocalFile {
  return { path, hostPath, size: info.size, modifiedMs: info.mtimeMs, isExecutable: (info.mode & 0o100) !== 0 }
}

/** Paths of the files below a folder. Folders that may not be read are left out, as by a shell. */
async function* walk(root: string, folder: string, depth: number): AsyncGenerator<string> {
  const entries: readonly Dirent[] = await readdir(join(root, folder), { withFileTypes: true }).catch(() => [])
  for (const entry of entries) {
    const path = folder === '' ? entry.name : `${folder}/${entry.name}`
    if (!entry.isDirectory()) yield path
    else if (depth > 1) yield* walk(root, path, depth - 1)
  }
}
