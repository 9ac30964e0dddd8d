import { mkdir, readFile, rename, utimes } from 'node:fs/promises'
import { join } from 'node:path'
import { lock } from 'proper-lockfile'
import { listDirectoryFiles } from '../../../fs/list-files.ts'
import { removeTree } from '../../../fs/remove-tree.ts'
import { replaceFile } from '../../../fs/replace-file.ts'
import type { ListedFile } from '../../../model/asset.ts'
import { errorMessage, NightshiftError } from '../../../model/errors.ts'
import { LIMITS } from '../../../model/limits.ts'
import { requireAssetLimits } from '../../../storage/pieces/listing.ts'
import { describeLocalFiles, type HashedFile } from '../../../storage/pieces/local-files.ts'
import type { BuildControl } from './debian.ts'
import { ModelHub } from './model-hub.ts'
import { keyOf, type ModelPart } from './recipe.ts'

/** Files in the cache, and where they are from. */
export interface CachedFiles {
  readonly files: readonly HashedFile[]
  /** the hub's commit */
  readonly revision?: string
  /** the URL below which anyone can get them */
  readonly origin?: string | undefined
}

/** The names of its directories in the build cache begin so. */
export const MODEL_CACHE_PREFIX = 'model-'
const RECORD = 'listing.json'
/** Another process may be downloading the same model. */
const LOCK_RETRIES = { forever: true, retries: 10, minTimeout: 200, maxTimeout: 2000 }

/** Models from a hub, and what a recipe's script has made of them. They stay plain files, to which assets link. */
export class ModelCache {
  readonly #dir: string
  readonly #control: BuildControl

  constructor(dir: string, control: BuildControl) {
    this.#dir = dir
    this.#control = control
  }

  async find(key: string): Promise<CachedFiles | undefined> {
    const dir = this.#dirOf(key)
    const text = await readFile(join(dir, RECORD), 'utf8').catch(() => undefined)
    if (text === undefined) return undefined
    // its time says when it was last used
    await utimes(dir, new Date(), new Date()).catch(() => undefined)
    const record = JSON.parse(text) as Omit<CachedFiles, 'files'> & { readonly files: readonly ListedFile[] }
    return { ...record, files: record.files.map(file => ({ ...file, hostPath: join(dir, 'files', file.path) })) }
  }

  /** Downloads a model unless it is here. An interrupted download goes on where it was. */
  async fromHub(model: ModelPart): Promise<CachedFiles> {
    const key = hubKeyOf(model)
    return (
      (await this.find(key)) ??
      (await this.#fill(key, async dir => {
        const hub = new ModelHub(this.#control)
        const resolved = await hub.fetch(model.name, model.files, dir)
        const paths = resolved.files.map(({ path }) => path)
        return { paths, revision: resolved.commit, origin: await hub.publicOrigin(resolved) }
      }))
    )
  }

  /** Moves a directory into the cache. Its symlinks count as copies. */
  async take(key: string, from: string): Promise<CachedFiles> {
    await removeTree(this.#dirOf(key))
    return await this.#fill(key, async dir => {
      await rename(from, dir)
      const options = { ignored: new Set<string>(), maxFiles: LIMITS.assetFiles }
      const files = await listDirectoryFiles(dir, options).catch((cause: unknown) => {
        throw new NightshiftError('NS_E_IMAGE', `/models cannot become an asset: ${errorMessage(cause)}`, {
          remedy: 'have the script leave only files there, and relative symlinks that lead to them',
          cause
        })
      })
      return { paths: files.map(({ path }) => path) }
    })
  }

  async #fill(
    key: string,
    make: (dir: string) => Promise<Omit<CachedFiles, 'files'> & { readonly paths: readonly string[] }>
  ): Promise<CachedFiles> {
    const dir = this.#dirOf(key)
    await mkdir(dir, { recursive: true, mode: 0o700 })
    const unlock = await lock(dir, { retries: LOCK_RETRIES, onCompromised: () => undefined })
    try {
      const found = await this.find(key)
      if (found !== undefined) return found
      const { paths, ...about } = await make(join(dir, 'files'))
      const placed = paths.map(path => ({ path, hostPath: join(dir, 'files', path) }))
      const described = await describeLocalFiles(placed, this.#control)
      requireAssetLimits(described)
      const files = described.map(({ path, size, pieces }) => ({ path, size, pieces }))
      await replaceFile(join(dir, RECORD), JSON.stringify({ ...about, files }))
      return { ...about, files: files.map(file => ({ ...file, hostPath: join(dir, 'files', file.path) })) }
    } finally {
      await unlock().catch(() => undefined)
    }
  }

  #dirOf(key: string): string {
    return join(this.#dir, MODEL_CACHE_PREFIX + key)
  }
}

export function hubKeyOf({ name, files }: ModelPart): string {
  return keyOf('hub', name, files)
}
