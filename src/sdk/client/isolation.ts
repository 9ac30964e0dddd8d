import { existsSync } from 'node:fs'
import { dirname } from 'node:path'
import type { BlockDirectory } from '../../data/blocks/block-directory.ts'
import { choosePlatform } from '../../runtime/platform-choice.ts'
import { NightshiftError } from '../../model/errors.ts'
import { unisolatedMark } from '../../util/paths.ts'
import type { ApiClient } from './api-client.ts'
import { RootedDir } from '../../fs/rooted-dir.ts'

/** Whether the coordinator belongs to a local cluster that runs apps without isolation. */
export async function isUnisolated({ dataDir }: Pick<ApiClient, 'dataDir'>): Promise<boolean> {
  return dataDir !== undefined && existsSync(unisolatedMark(dirname(new RootedDir(dataDir).path)))
}

/** A block with a stock image can be moved out of its container, by its manifest or by any later job. */
export function staysInContainer({ block }: Pick<BlockDirectory, 'block'>): boolean {
  return choosePlatform(block.manifest, true, () => undefined) === 'docker'
}

/**
 * The non-interactive check before a block is sent to a cluster.
 * @throws NS_E_ISOLATION if the block would run with the user's privileges
 */
export async function requireIsolation(client: Pick<ApiClient, 'dataDir'>, dir: BlockDirectory): Promise<void> {
  if (staysInContainer(dir) || !(await isUnisolated(client))) return
  throw new NightshiftError('NS_E_ISOLATION', `${dir.dir} would run in a cluster that was started without isolation`, {
    remedy: 'if you fully trust it, pass "allowProcessIsolation: true"'
  })
}
