import { readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { removeTree } from '../../../fs/remove-tree.ts'
import { LIMITS } from '../../../model/limits.ts'
import { ignoreMissing } from '../../../util/fallible.ts'
import { MODEL_CACHE_PREFIX } from './model-cache.ts'

const LAYER_RECORD = /^[0-9a-f]{32}\.json$/

/**
 * Removes the layers, and the models that scripts have made, which no build has used for a long time. A model from a
 * hub stays, since its record is what pins its revision.
 */
export async function pruneBuildCache(dir: string, isFromHub: (key: string) => Promise<boolean>): Promise<void> {
  for (const name of (await readdir(dir).catch(ignoreMissing)) ?? []) {
    const isModel = name.startsWith(MODEL_CACHE_PREFIX)
    if (!isModel && !LAYER_RECORD.test(name)) continue
    const usedAt = (await stat(join(dir, name)).catch(ignoreMissing))?.mtimeMs ?? Infinity
    if (Date.now() - usedAt < LIMITS.buildCacheIdleMs) continue
    if (isModel && (await isFromHub(name.slice(MODEL_CACHE_PREFIX.length)))) continue
    await removeTree(join(dir, name))
    if (!isModel) await removeTree(join(dir, name.replace(/json$/, 'tar.gz')))
  }
}
