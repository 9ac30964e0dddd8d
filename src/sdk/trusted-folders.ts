import { existsSync } from 'node:fs'
import { mkdir, readFile, realpath, stat } from 'node:fs/promises'
import { delimiter, dirname, join, relative, resolve } from 'node:path'
import { readBlockTemplate } from '../data/blocks/template.ts'
import { errorMessage } from '../model/errors.ts'
import { anySpelling } from '../model/paths.ts'
import { cacheFolder, clusterFile, clusterFolder, configFolder, dataFolder } from '../util/paths.ts'
import { PROGRAM_FOLDER } from '../util/program-files.ts'
import { futurePlace, mayContain } from '../fs/folder-files.ts'
import { folderContains, isLedAway, openToOthers } from '../fs/other-users.ts'
import { replaceFile } from '../fs/replace-file.ts'

/** Folders that may do more than run in a sandbox, because their user made them or said yes. */
const fileOfTrusted = (): string => join(configFolder(), 'trusted-folders.json')

/** Folders remembered; the user is asked again about older ones. */
const MOST_FOLDERS = 1000

/** The `birthOf` each, by its real path. */
async function trustedFolders(): Promise<ReadonlyMap<string, unknown>> {
  try {
    return new Map(Object.entries(JSON.parse(await readFile(fileOfTrusted(), 'utf8')) as object))
  } catch {
    // the user is asked again
    return new Map()
  }
}

/**
 * Tells a folder from a later one of its name, which may be a stranger's. Files all have the same, as editors put a new
 * one in the place of the old.
 */
async function birthOf(place: string): Promise<string> {
  const info = await stat(place, { bigint: true })
  // disks use the number again, and some know no time of birth
  return info.isDirectory() ? `${info.ino}-${info.birthtimeNs}` : 'file'
}

/** Those that are above this place or below it, and have not been replaced since. */
async function trustedAround(place: string): Promise<readonly string[]> {
  const found: string[] = []
  for (const [path, birth] of await trustedFolders()) {
    if (!folderContains(path, place) && !folderContains(place, path)) continue
    // a file that is gone too: the yes would count for a result of its name
    if (birth === (await birthOf(path).catch(() => 'file'))) found.push(path)
  }
  return found
}

/** The real path of a trusted name; none where another user has swapped it for a link, such as one to "/". */
export async function trustedPlace(named: string): Promise<readonly string[]> {
  const place = await realpath(named).catch(() => undefined)
  return place === undefined || (await isLedAway(named, place)) ? [] : [place]
}

/** A yes to what other users can change lasts for this command only. */
const trustedForNow = new Set<string>()

export function trustForNow(place: string): void {
  trustedForNow.add(place)
}

/** To be called for a folder that this user makes. */
export async function trustFolder(dir: string): Promise<void> {
  const [place] = await trustedPlace(dir)
  if (place === undefined || (await openToOthers(place)) !== undefined) return
  const others = [...(await trustedFolders())].filter(([path]) => path !== place)
  try {
    await writeTrusted([...others, [place, await birthOf(place)]])
  } catch (error) {
    process.emitWarning(`that ${dir} is trusted cannot be remembered: ${errorMessage(error)}`)
  }
}

/** To be called before a template of others is written: a yes to its name, or its folder, would count for it. */
export async function forgetTrustIn(file: string): Promise<void> {
  const place = anySpelling(await futurePlace(file))
  const all = [...(await trustedFolders())]
  const others = all.filter(([path]) => ![path, join(path, 'template.json')].map(anySpelling).includes(place))
  if (others.length < all.length) await writeTrusted(others)
}

async function writeTrusted(all: readonly (readonly [place: string, birth: unknown])[]): Promise<void> {
  await mkdir(configFolder(), { recursive: true, mode: 0o700 })
  await replaceFile(fileOfTrusted(), JSON.stringify(Object.fromEntries(all.slice(-MOST_FOLDERS))))
}

/** What a yes to a folder counts for. All else below it may be a stranger's, as an app unpacked in a project. */
async function partsOf(trusted: string): Promise<readonly string[]> {
  const template = await readBlockTemplate(trusted).catch(() => undefined)
  const engines = [template?.partitioner ?? '', template?.assembler ?? ''].filter(name => name.startsWith('./'))
  return ['.', 'template.json', ...engines].map(name => resolve(trusted, name))
}

/** Names folders and files that need no question, for scripts. They are separated as in PATH. */
export const TRUSTED = 'NIGHTSHIFT_TRUSTED_FOLDERS'

function namedAsTrusted(): readonly string[] {
  return (process.env[TRUSTED] ?? '').split(delimiter).filter(path => path !== '')
}

/** What says which programs run for a block, or is run for it. Nothing at all stands for a template. */
const OF_BLOCK = /^(app[/\\].*|(manifest|schema|template|image)\.json|[^/\\]*(requirements[^/\\]*\.txt|\.py)|)$/is

/** Parts of a block that may be links, so that their real paths have other names. */
const LINKABLE = ['app', 'manifest.json', 'schema.json', 'template.json', 'image.json', 'requirements.txt']

export async function namedPlaces(): Promise<readonly string[]> {
  return (await Promise.all(namedAsTrusted().map(trustedPlace))).flat()
}

async function trustedParts(around: string, named: readonly string[]): Promise<readonly string[]> {
  return (await Promise.all([...named, ...(await trustedAround(around))].map(partsOf))).flat()
}

/** Whether a folder is trusted, or has something below it that is. */
export async function holdsTrusted(dir: string): Promise<boolean> {
  const place = await realpath(dir)
  return (await trustedParts(place, await namedPlaces())).some(part => folderContains(place, part))
}

/** Tells the files that say what runs for a trusted folder. */
async function runFor(part: string): Promise<(file: string) => boolean> {
  // loaded here, as most commands that write a result meet no trusted folder
  const { readRecipe, runForRecipe } = await import('../runtime/images/recipes/recipe.ts')
  const recipe = await readRecipe(part).catch(() => undefined)
  const isOfRecipe = recipe === undefined ? () => false : await runForRecipe(recipe)
  const places = await Promise.all(LINKABLE.map(async name => await futurePlace(join(part, name))))
  return file =>
    (mayContain(part, file) && OF_BLOCK.test(relative(anySpelling(part), anySpelling(file)))) ||
    places.some(place => mayContain(place, file)) ||
    isOfRecipe(file)
}

/**
 * Tells files below a folder that commands and nodes obey without a question. All paths are real ones.
 */
export async function obeyedByNightshift(folder: string): Promise<(file: string) => Promise<boolean>> {
  const named = await namedPlaces()
  const parts = new Map<string, (file: string) => boolean>()
  for (const part of await trustedParts(folder, named)) parts.set(part, await runFor(part))
  // also those of nodes that have not run yet
  const folders = [configFolder(), cacheFolder(), clusterFolder(), dataFolder('coordinator'), dataFolder('worker')]
  // a checkout may be among the user's projects, and its examples are trusted
  const program = ['dist', 'examples'].map(name => join(PROGRAM_FOLDER, name))
  const own = await Promise.all([...folders, ...program].map(futurePlace))
  return async file => {
    // a named folder counts for all blocks and recipes below it
    for (let at = dirname(file); named.some(place => mayContain(place, at) && !mayContain(at, place)); at = dirname(at))
      if (!parts.has(at) && ['app', 'image.json', 'requirements.txt'].some(name => existsSync(join(at, name))))
        parts.set(at, await runFor(at))
    return (
      [...parts.values()].some(isRun => isRun(file)) ||
      own.some(path => mayContain(path, file)) ||
      isOfNode(dirname(file), folder)
    )
  }
}

/** The settings of a worker can name a program, and a database says whose machines are this user's own. */
function isOfNode(place: string, top: string): boolean {
  if (existsSync(join(place, 'identity.key'))) return true
  // a cluster has the key of its nodes, and the folders of those to come. Data may have either name alone
  if (existsSync(clusterFile(place)) && existsSync(join(place, 'network.key'))) return true
  return place !== top && folderContains(top, place) && isOfNode(dirname(place), top)
}

/** Whether a folder or file needs no question, and what decides how long a yes to it lasts. */
export async function trustIn(dir: string) {
  const place = await realpath(dir)
  // examples came with the program; elsewhere in the cache apps write, and a checkout may hold a stranger's folder
  const examples = [PROGRAM_FOLDER, cacheFolder()].map(folder => join(folder, 'examples'))
  const own = (await Promise.all([...examples, ...namedAsTrusted()].map(trustedPlace))).flat()
  // another user may have changed it since it was trusted
  const open = await openToOthers(place)
  const remembered = open === undefined ? await trustedAround(place) : [...trustedForNow]
  const parts = await Promise.all(remembered.filter(trusted => folderContains(trusted, place)).map(partsOf))
  const isTrusted = parts.flat().includes(place) || own.some(trusted => folderContains(trusted, place))
  // they can also swap their folder for a link to a trusted one, just for this moment, and a stranger's link by /proc
  // leads to a trusted one only for this process
  const isPlain = !(await isLedAway(dir, place))
  return { isTrusted: isTrusted && isPlain, place, open, isPlain }
}
