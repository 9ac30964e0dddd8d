// Approvals survive edits, so an untrusted result must not supply the files that an approved build would run.

import { existsSync } from 'node:fs'
import { realpath } from 'node:fs/promises'
import { dirname, join, relative, resolve } from 'node:path'
import { foldPathSpelling } from '../../model/paths.ts'
import { cacheDirectory, clusterFile, clusterDirectory, configDirectory, dataDirectory } from '../../util/paths.ts'
import { PACKAGE_ROOT } from '../../util/program-files.ts'
import { containsPath, mayContain } from '../../fs/entries.ts'
import { realLocation } from '../../fs/rooted-dir.ts'
import { allowlistedPaths, approvedPathsAround } from './store.ts'

/** Block files that are executed or select what is. The empty alternative matches an approved template file. */
const BLOCK_CODE_FILE =
  /^(app[/\\].*|(manifest|schema|template|image)\.json|[^/\\]*(requirements[^/\\]*\.txt|\.py)|)$/is

/** Block entries that may be symlinks, so their real paths can have other names. */
const LINKABLE = ['app', 'manifest.json', 'schema.json', 'template.json', 'image.json', 'requirements.txt']

/** Whether a directory is approved or contains an approved path. */
export async function containsApprovedPath(dir: string): Promise<boolean> {
  const place = await realpath(dir)
  return (await approvedPathsAround(place)).some(part => containsPath(place, part))
}

/** Returns a predicate for the files that control what an approved directory executes. */
async function buildFileMatcher(part: string): Promise<(file: string) => boolean> {
  // Loaded lazily: most results are not written near an approved directory.
  const { readRecipe, recipeCodeMatcher } = await import('../../runtime/images/recipes/recipe.ts')
  const recipe = await readRecipe(part).catch(() => undefined)
  const isRecipeFile = recipe === undefined ? () => false : await recipeCodeMatcher(recipe)
  const places = LINKABLE.map(name => realLocation(join(part, name)))
  return file =>
    (mayContain(part, file) && BLOCK_CODE_FILE.test(relative(foldPathSpelling(part), foldPathSpelling(file)))) ||
    places.some(place => mayContain(place, file)) ||
    isRecipeFile(file)
}

/** Returns a predicate for files below a directory that Nightshift loads without a prompt. Takes real paths. */
export async function protectedFileMatcher(dir: string): Promise<(file: string) => Promise<boolean>> {
  const allowlisted = allowlistedPaths()
  const parts = new Map<string, (file: string) => boolean>()
  for (const part of await approvedPathsAround(dir)) parts.set(part, await buildFileMatcher(part))
  // Includes the directories of nodes that have not run yet.
  const dirs = [
    configDirectory(),
    cacheDirectory(),
    clusterDirectory(),
    dataDirectory('coordinator'),
    dataDirectory('worker')
  ]
  // A checkout may be among the user's projects, and its examples are pre-approved.
  const program = ['dist', 'examples'].map(name => join(PACKAGE_ROOT, name))
  const own = [...dirs, ...program].map(path => realLocation(resolve(path)))
  return async file => {
    // An allowlisted directory covers all blocks and recipes below it.
    for (
      let at = dirname(file);
      allowlisted.some(place => mayContain(place, at) && !mayContain(at, place));
      at = dirname(at)
    )
      if (!parts.has(at) && ['app', 'image.json', 'requirements.txt'].some(name => existsSync(join(at, name))))
        parts.set(at, await buildFileMatcher(at))
    return (
      parts.values().some(isRun => isRun(file)) ||
      own.some(path => mayContain(path, file)) ||
      isInNodeDirectory(dirname(file), dir)
    )
  }
}

/** Detects node data directories: worker settings can name a program, and the database lists own workers. */
function isInNodeDirectory(place: string, top: string): boolean {
  if (existsSync(join(place, 'identity.key'))) return true
  // A cluster directory holds the network key and future node directories. Either name alone may be plain data.
  if (existsSync(clusterFile(place)) && existsSync(join(place, 'network.key'))) return true
  return place !== top && containsPath(top, place) && isInNodeDirectory(dirname(place), top)
}
