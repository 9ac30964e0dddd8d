// The `models` of a recipe. They are an asset of its image, which has only a symlink to it.
import { hash } from 'node:crypto'
import { chmod, mkdir, readdir, realpath, stat, symlink, writeFile } from 'node:fs/promises'
import { dirname, join, relative, resolve } from 'node:path'
import { containsPath } from '../../../fs/entries.ts'
import { fileBytes } from '../../../fs/read-file.ts'
import { suspiciousSymlinkTarget, symlinkRedirectError } from '../../../fs/symlink-exposure.ts'
import type { Origins } from '../../../model/asset.ts'
import { errorMessage, NightshiftError } from '../../../model/errors.ts'
import { isHidden } from '../../../model/paths.ts'
import { describeLocalFiles, type HashedFile } from '../../../storage/pieces/local-files.ts'
import { MODELS_DIR } from '../models-layer.ts'
import type { BuildControl } from './debian.ts'
import type { ModelCache } from './model-cache.ts'
import type { ModelPart } from './recipe.ts'
import { selectByPatterns } from '../../../fs/path-pattern.ts'

/** Makes Hugging Face libraries resolve models from that directory, offline. */
export const MODEL_VARIABLES = [`HF_HUB_CACHE=/${MODELS_DIR}`, 'HF_HUB_OFFLINE=1'] as const

/** The content of an image's /models. */
export interface ImageModels {
  readonly files: readonly HashedFile[]
  readonly origins: Origins
}

interface ModelSources extends BuildControl {
  readonly cache: ModelCache
  readonly cacheDir: string
}

/** A model under its path, and under the one at which Hugging Face's libraries find it by name. */
export async function modelContent(model: ModelPart, dir: string, sources: ModelSources): Promise<ImageModels> {
  const { files, revision, origin } = await filesOf(model, dir, sources)
  const { own, ref, snapshot } = layoutOf(model, revision)
  const refFile = await textFile(ref, revision, sources.cacheDir)
  return {
    files: [refFile, ...[own, snapshot].flatMap(to => files.map(file => ({ ...file, path: `${to}/${file.path}` })))],
    origins: origin === undefined ? [] : [{ prefix: `${own}/`, url: origin }]
  }
}

/** Copies a model to /models below `root`, for a script that may change it. */
export async function placeModel(model: ModelPart, dir: string, root: string, sources: ModelSources): Promise<void> {
  const { files, revision } = await filesOf(model, dir, sources)
  const { own, ref, snapshot } = layoutOf(model, revision)
  const placed = async (path: string): Promise<string> => {
    await mkdir(dirname(join(root, MODELS_DIR, path)), { recursive: true })
    return join(root, MODELS_DIR, path)
  }
  for (const { path, hostPath } of files) {
    const target = await placed(`${own}/${path}`)
    // Use a checked read: model directories are often shared, and every user of a coordinator can read its images.
    await writeFile(target, fileBytes(hostPath, { highWaterMark: 1024 * 1024 }))
    await chmod(target, ((await stat(hostPath)).mode & 0o777) | 0o200)
  }
  await writeFile(await placed(ref), revision)
  await symlink(relative(dirname(snapshot), own), await placed(snapshot))
}

/** Paths below /models. The last two are those of Hugging Face's cache. */
function layoutOf({ name }: ModelPart, revision: string): Readonly<Record<'own' | 'ref' | 'snapshot', string>> {
  const [own = ''] = name.split('@')
  const cached = `models--${own.replace('/', '--')}`
  return { own, ref: `${cached}/refs/main`, snapshot: `${cached}/snapshots/${revision}` }
}

async function filesOf(model: ModelPart, dir: string, { cache, cacheDir, signal, report }: ModelSources) {
  if (model.folder === undefined) return { revision: '', ...(await cache.fromHub(model)) }
  const place = resolve(dir, model.folder)
  const paths = (await modelFiles(place, model.files)).map(path => ({ path, hostPath: join(place, path) }))
  report(`reading the model ${model.name}`)
  return { revision: 'folder', origin: undefined, files: await describeLocalFiles(paths, { cacheDir, signal }) }
}

/** A short text as a file of the cache. */
async function textFile(path: string, text: string, cacheDir: string): Promise<HashedFile> {
  const sha256 = hash('sha256', text)
  const hostPath = join(cacheDir, 'texts', sha256)
  await mkdir(dirname(hostPath), { recursive: true, mode: 0o700 })
  if ((await stat(hostPath).catch(() => undefined))?.size !== text.length) await writeFile(hostPath, text)
  return { path, size: text.length, pieces: [sha256], hostPath }
}

/** Cache key input for a local model's files. Undefined for a hub model, whose first download stays cached. */
export async function dirState({ folder, files }: ModelPart, dir: string): Promise<unknown> {
  if (folder === undefined) return undefined
  const place = resolve(dir, folder)
  return await Promise.all(
    (await modelFiles(place, files)).map(async path => {
      const { size, mtimeMs } = await stat(join(place, path))
      return [path, size, mtimeMs]
    })
  )
}

async function modelFiles(dir: string, patterns?: readonly string[]): Promise<readonly string[]> {
  const paths = await readdir(dir, { recursive: true }).catch((cause: unknown) => {
    throw new NightshiftError('NS_E_IMAGE', `the directory of a model cannot be read: ${errorMessage(cause)}`, {
      remedy: 'correct "folder" in image.json; it is relative to that file'
    })
  })
  const unmatched = (pattern: string): Error =>
    new NightshiftError('NS_E_IMAGE', `${dir} has no file of its model that matches ${pattern}`, {
      remedy: 'correct "folder" or "files" in image.json'
    })
  const found: string[] = []
  const listed = paths.sort().map(path => ({ path }))
  for (const { path } of selectByPatterns(listed, patterns ?? ['**'], unmatched, { hidden: false }))
    if ((await stat(join(dir, path))).isFile()) found.push(path)
  await checkModelSymlinks(dir, found)
  if (found.length > 0) return found
  throw unmatched('**')
}

/**
 * A symlink in an untrusted model could leak local files to workers.
 * @throws NS_E_PATH_UNSAFE if one escapes the directory or targets a hidden file
 */
export async function checkModelSymlinks(dir: string, paths: readonly string[]): Promise<void> {
  const away = await suspiciousSymlinkTarget(dir)
  if (away !== undefined) throw symlinkRedirectError(dir, away)
  const root = await realpath(dir)
  // Hugging Face snapshots link into a sibling blobs directory.
  const dirs = [root, root.replace(/(.*)\/snapshots\/.+/s, '$1/blobs')]
  for (const path of paths) {
    const place = await realpath(join(root, path))
    const isInside = dirs.some(folder => containsPath(folder, place) && !isHidden(relative(folder, place)))
    if (isInside || place === join(root, path)) continue
    throw new NightshiftError('NS_E_PATH_UNSAFE', `${join(dir, path)} of a model leads to ${place} by a link`, {
      remedy: 'remove the link; or, if all who get the model may have that file, put a copy in its place'
    })
  }
}
