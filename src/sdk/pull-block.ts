import { mkdir, writeFile } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import type { ApiClient } from './client/api-client.ts'
import { verifiedContent } from '../util/verified-content.ts'
import type { Nightshift } from './client/nightshift.ts'
import { BUNDLE_LIMITS } from '../data/blocks/block-directory.ts'
import { parseTag } from '../data/blocks/tags.ts'
import { builtinEngines } from '../data/engines/engines.ts'
import type { Block } from '../model/block.ts'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { FileRef } from '../model/files.ts'
import { checkRelativePath, defuseGitPath } from '../model/paths.ts'
import { removeTree } from '../fs/remove-tree.ts'
import { addFile } from '../fs/replace-file.ts'
import type { Frontend } from './frontend.ts'
import { RootedDir } from '../fs/rooted-dir.ts'
import { makeDirectory } from '../fs/ownership.ts'

interface PullOptions {
  readonly noun: 'app' | 'engine'
  /** a directory that does not exist yet; default: the name in the tag */
  readonly out?: string | undefined
  readonly frontend: Frontend
  readonly signal?: AbortSignal
}

/**
 * Downloads a pushed block into a new directory, which is removed again on failure. The directory is not marked as
 * trusted, because another user may have written the block.
 * @throws NS_E_BLOCK_UNKNOWN, NS_E_USAGE, NS_E_OUTPUT_UNWRITABLE, NS_E_BLOB_CORRUPT, NS_E_TOO_LARGE
 */
export async function pullBlock(
  client: Nightshift,
  name: string,
  options: PullOptions
): Promise<{ readonly tag: string; readonly hash: string; readonly dir: string }> {
  const { noun, out: dir = parseTag(name).name } = options
  if (noun === 'engine' && builtinEngines.get(name).length > 0)
    throw new NightshiftError('NS_E_USAGE', `${name} is built in and has no files to download`, {
      remedy: `"nightshift engine get ${name}" describes it, and "nightshift engine new NAME" starts your own`
    })
  const { tag, block } = await client.blocks.get(name)
  if ((block.manifest.type === 'app') !== (noun === 'app'))
    throw new NightshiftError('NS_E_BLOCK_UNKNOWN', `${tag} is not an ${noun}`, {
      remedy: `use "nightshift ${noun === 'app' ? 'engine' : 'app'} pull ${name}"`
    })
  const path = resolve(dir)
  await createDirectory(path)
  try {
    await writeBlock(client, block, path, options)
  } catch (error) {
    await removeTree(path)
    throw error
  }
  return { tag, hash: block.hash, dir }
}

async function createDirectory(path: string): Promise<void> {
  try {
    await makeDirectory(dirname(path))
    await mkdir(path)
  } catch (cause) {
    if (cause instanceof NightshiftError) throw cause
    const details = { remedy: 'name a new directory with --out', cause }
    throw (cause as NodeJS.ErrnoException).code === 'EEXIST'
      ? new NightshiftError('NS_E_USAGE', `${path} already exists; nothing was written`, details)
      : new NightshiftError('NS_E_OUTPUT_UNWRITABLE', `cannot create ${path}: ${errorMessage(cause)}`, details)
  }
}

async function writeBlock(
  client: ApiClient,
  { manifest, files, paramsSchema }: Block,
  dir: string,
  { frontend, signal }: PullOptions
): Promise<void> {
  const bytes = files.reduce((sum, { size }) => sum + Math.abs(size), 0)
  if (!(bytes <= BUNDLE_LIMITS.bytes && files.length <= BUNDLE_LIMITS.files))
    throw new NightshiftError('NS_E_TOO_LARGE', `${files.length} files of ${bytes} bytes exceed the limits of a block`)
  await frontend.transfer(`downloading ${manifest.name}`, bytes, async counter => {
    for (const file of files) {
      const path = defuseGitPath(checkRelativePath(file.path))
      if (path !== file.path) frontend.warn(`app/${file.path} is saved as app/${path}, so that git does not load it`)
      const target = await new RootedDir(dir).prepare(join('app', path))
      const data = counter.count(contentOf(client, file, signal))
      await writeFile(target, data, { flag: 'wx' })
    }
  })
  // The manifest comes last, so a killed download is never a valid block.
  for (const [name, value] of Object.entries({ 'schema.json': paramsSchema, 'manifest.json': manifest }))
    if (value !== undefined) await addFile(join(dir, name), `${JSON.stringify(value, undefined, 2)}\n`)
}

async function* contentOf(client: ApiClient, file: FileRef, signal?: AbortSignal): AsyncGenerator<Uint8Array> {
  const parts = file.size === 0 ? [] : await client.download(file, 0, signal)
  yield* verifiedContent(parts, { ...file, path: `app/${file.path}` })
}
