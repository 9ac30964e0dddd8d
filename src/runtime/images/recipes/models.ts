import { chmod, mkdir, readdir, realpath, stat, symlink, writeFile } from 'node:fs/promises'
import { dirname, join, relative, resolve } from 'node:path'
import picomatch from 'picomatch'
import { errorMessage, NightshiftError } from '../../../model/errors.ts'
import { isHidden } from '../../../model/paths.ts'
import type { BuildControl } from './debian.ts'
import { ModelHub } from './model-hub.ts'
import type { ModelPart } from './recipe.ts'
import { containsPath } from '../../../fs/entries.ts'
import { fileBytes } from '../../../fs/read-file.ts'
import { suspiciousSymlinkTarget, symlinkRedirectError } from '../../../fs/symlink-exposure.ts'

/** Image directory that holds each model under OWNER/NAME. */
const MODELS = 'models'

/** Makes Hugging Face libraries resolve models from that directory, offline. */
export const MODEL_VARIABLES = [`HF_HUB_CACHE=/${MODELS}`, 'HF_HUB_OFFLINE=1'] as const

/** Installs a model under `root`, loadable by path or by name. */
export async function placeModel(
  { name, files, folder }: ModelPart,
  dir: string,
  root: string,
  options: BuildControl
): Promise<void> {
  const [model = ''] = name.split('@')
  const target = join(root, MODELS, model)
  await mkdir(target, { recursive: true })
  let revision = 'folder'
  if (folder === undefined) revision = await new ModelHub(options).fetch(name, files, target)
  else await copyModel(resolve(dir, folder), files, target)

  // Hugging Face cache layout.
  const cacheDir = join(root, MODELS, `models--${model.replace('/', '--')}`)
  await mkdir(join(cacheDir, 'refs'), { recursive: true })
  await mkdir(join(cacheDir, 'snapshots'))
  await writeFile(join(cacheDir, 'refs/main'), revision)
  await symlink(relative(join(cacheDir, 'snapshots'), target), join(cacheDir, 'snapshots', revision))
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

async function copyModel(from: string, files: readonly string[] | undefined, to: string): Promise<void> {
  for (const path of await modelFiles(from, files)) {
    await mkdir(dirname(join(to, path)), { recursive: true })
    const mode = (await stat(join(from, path))).mode & 0o777
    // Use a checked read: model directories are often shared, and every user of a coordinator can read its images.
    await writeFile(join(to, path), fileBytes(join(from, path), { highWaterMark: 1024 * 1024 }))
    await chmod(join(to, path), mode)
  }
}

async function modelFiles(dir: string, patterns: readonly string[] = ['**']): Promise<readonly string[]> {
  const wanted = picomatch([...patterns])
  const paths = await readdir(dir, { recursive: true }).catch((cause: unknown) => {
    throw new NightshiftError('NS_E_IMAGE', `the directory of a model cannot be read: ${errorMessage(cause)}`, {
      remedy: 'correct "folder" in image.json; it is relative to that file'
    })
  })
  const found: string[] = []
  for (const path of paths.sort()) if (wanted(path) && (await stat(join(dir, path))).isFile()) found.push(path)
  await checkSymlinks(dir, found)
  if (found.length > 0) return found
  throw new NightshiftError('NS_E_IMAGE', `${dir} has none of the files of its model`, {
    remedy: 'correct "folder" or "files" in image.json'
  })
}

/**
 * A symlink in an untrusted model could leak local files to workers through the image.
 * @throws NS_E_PATH_UNSAFE if one escapes the directory or targets a hidden file
 */
async function checkSymlinks(dir: string, paths: readonly string[]): Promise<void> {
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
      remedy: 'remove the link; or, if all who get the image may have that file, put a copy in its place'
    })
  }
}
