import type { ApiClient } from '../client/api-client.ts'
import type { BlockFolder } from '../../data/blocks/block-folder.ts'
import { type SendOptions, sendableBlock } from '../jobs/sending.ts'
import { OWN } from '../../runtime/images/recipes/recipe.ts'
import { NightshiftError } from '../../model/errors.ts'
import { imageTools } from '../images.ts'
import type { Frontend } from '../frontend.ts'
import { requireApproval } from './approve.ts'
import { sharingCapabilities } from './capabilities.ts'

/**
 * Asks before a directory goes to a coordinator whose workers could get private files through it.
 * @throws as `requireApproval`
 */
export async function approveSharing(
  frontend: Frontend,
  client: ApiClient,
  folder: BlockFolder,
  signal?: AbortSignal
): Promise<void> {
  const isOwn = async (name: string) => await isOwnImage(frontend, client, name, signal)
  await requireApproval(frontend, folder.dir, async () => await sharingCapabilities(client, folder.block, isOwn))
}

/** A block as this coordinator gets it, once that is approved. */
export async function blockToSend(
  frontend: Frontend,
  client: ApiClient,
  folder: BlockFolder,
  { hidden, trust }: Pick<SendOptions, 'hidden' | 'trust'>,
  signal?: AbortSignal
): Promise<BlockFolder> {
  await approveSharing(frontend, client, folder, signal)
  return await sendableBlock(client, folder, { frontend, hidden, trust })
}

/** Whether jobs get an image by this name that no registry gives to all. Only a pull tells which one they get. */
async function isOwnImage(frontend: Frontend, client: ApiClient, name: string, signal?: AbortSignal): Promise<boolean> {
  // also where it is not there yet: a recipe of the user may bring it for this very job
  if (name.startsWith(OWN)) return true
  try {
    return !(await imageTools(frontend).pullImage(client, name, signal, { onlyOwn: true })).isPublic
  } catch (error) {
    // it is public, may be made later, or needs the login of its block
    if (error instanceof NightshiftError && ['NS_E_IMAGE', 'NS_E_UNREACHABLE'].includes(error.code)) return false
    throw error
  }
}
