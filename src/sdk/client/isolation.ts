import { existsSync } from 'node:fs'
import { dirname } from 'node:path'
import type { BlockFolder } from '../../data/blocks/block-folder.ts'
import { choosePlatform } from '../../runtime/platform-choice.ts'
import { NightshiftError } from '../../model/errors.ts'
import { unisolatedMark } from '../../util/paths.ts'
import type { ApiClient } from './api-client.ts'
import { RootedDir } from '../../fs/rooted-dir.ts'

/** Whether a coordinator is that of a local cluster which runs all apps of its user without isolation. */
export async function isUnisolated({ dataDir }: Pick<ApiClient, 'dataDir'>): Promise<boolean> {
  return dataDir !== undefined && existsSync(unisolatedMark(dirname(new RootedDir(dataDir).path)))
}

/** The block itself, or any job that names it later, can take one of a stock image out of its container. */
export function staysInContainer({ block }: Pick<BlockFolder, 'block'>): boolean {
  return choosePlatform(block.manifest, true, () => undefined) === 'docker'
}

/**
 * For programs, which have nobody to ask before a folder goes to such a cluster.
 * @throws NS_E_ISOLATION where it would run as this user
 */
export async function requireIsolation(client: Pick<ApiClient, 'dataDir'>, folder: BlockFolder): Promise<void> {
  if (staysInContainer(folder) || !(await isUnisolated(client))) return
  throw new NightshiftError(
    'NS_E_ISOLATION',
    `${folder.dir} would run in a cluster that was started without isolation`,
    { remedy: 'if you trust it as yourself, say "allowProcessIsolation: true"' }
  )
}
