// Approvals survive edits, so an untrusted result must not supply the files that an approved build would run.

import { existsSync } from 'node:fs'
import { realpath } from 'node:fs/promises'
import { dirname, join, relative, resolve } from 'node:path'
import { anySpelling } from '../../model/paths.ts'
import { cacheFolder, clusterFile, clusterFolder, configFolder, dataFolder } from '../../util/paths.ts'
import { PROGRAM_FOLDER } from '../../util/program-files.ts'
import { mayContain } from '../../fs/folder-files.ts'
import { containsPath } from '../../fs/entries.ts'
import { realLocation } from '../../fs/rooted-dir.ts'
import { allowlistedPaths, approvedPathsAround } from './store.ts'

/** What says which programs run for a block, or is run for it. Nothing at all stands for a template. */
const OF_BLOCK = /^(app[/\\].*|(manifest|schema|template|image)\.json|[^/\\]*(requirements[^/\\]*\.txt|\.py)|)$/is

/** Parts of a block that may be links, so that their real paths have other names. */
const LINKABLE = ['app', 'manifest.json', 'schema.json', 'template.json', 'image.json', 'requirements.txt']

/** Whether a folder is trusted, or has something below it that is. */
export async function holdsTrusted(dir: string): Promise<boolean> {
  const place = await realpath(dir)
  return (await approvedPathsAround(place)).some(part => containsPath(place, part))
}

/** Tells the files that say what runs for a trusted folder. */
async function runFor(part: string): Promise<(file: string) => boolean> {
  // loaded here, as most commands that write a result meet no trusted folder
  const { readRecipe, runForRecipe } = await import('../../runtime/images/recipes/recipe.ts')
  const recipe = await readRecipe(part).catch(() => undefined)
  const isOfRecipe = recipe === undefined ? () => false : await runForRecipe(recipe)
  const places = LINKABLE.map(name => realLocation(join(part, name)))
  return file =>
    (mayContain(part, file) && OF_BLOCK.test(relative(anySpelling(part), anySpelling(file)))) ||
    places.some(place => mayContain(place, file)) ||
    isOfRecipe(file)
}

/**
 * Tells files below a folder that commands and nodes obey without a question. All paths are real ones.
 */
export async function obeyedByNightshift(folder: string): Promise<(file: string) => Promise<boolean>> {
  const named = allowlistedPaths()
  const parts = new Map<string, (file: string) => boolean>()
  for (const part of await approvedPathsAround(folder)) parts.set(part, await runFor(part))
  // also those of nodes that have not run yet
  const folders = [configFolder(), cacheFolder(), clusterFolder(), dataFolder('coordinator'), dataFolder('worker')]
  // a checkout may be among the user's projects, and its examples are trusted
  const program = ['dist', 'examples'].map(name => join(PROGRAM_FOLDER, name))
  const own = [...folders, ...program].map(path => realLocation(resolve(path)))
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
  return place !== top && containsPath(top, place) && isOfNode(dirname(place), top)
}
