import type { ApiClient } from '../client/api-client.ts'
import type { BlockDirectory } from '../../data/blocks/block-directory.ts'
import { type SendOptions, sendableBlock } from '../jobs/sending.ts'
import { LOCAL_IMAGE_PREFIX } from '../../runtime/images/recipes/recipe.ts'
import { NightshiftError } from '../../model/errors.ts'
import { imageTools } from '../images.ts'
import type { Frontend } from '../frontend.ts'
import { requireApproval } from './approve.ts'
import { sharingCapabilities } from './capabilities.ts'

/**
 * Requires approval before uploading a block that could expose private files to workers.
 * @throws as `requireApproval`
 */
export async function approveSharing(
  frontend: Frontend,
  client: ApiClient,
  blockDir: BlockDirectory,
  signal?: AbortSignal
): Promise<void> {
  const isOwn = async (name: string) => await isPrivateImage(frontend, client, name, signal)
  await requireApproval(frontend, blockDir.dir, async () => await sharingCapabilities(client, blockDir.block, isOwn))
}

/** Obtains approval, then returns the block filtered for this coordinator. */
export async function blockToSend(
  frontend: Frontend,
  client: ApiClient,
  blockDir: BlockDirectory,
  { hidden, trust }: Pick<SendOptions, 'hidden' | 'trust'>
): Promise<BlockDirectory> {
  await approveSharing(frontend, client, blockDir)
  return await sendableBlock(client, blockDir, { frontend, hidden, trust })
}

/** Whether the name resolves to a non-public image. Only a pull shows which image jobs would get. */
async function isPrivateImage(
  frontend: Frontend,
  client: ApiClient,
  name: string,
  signal?: AbortSignal
): Promise<boolean> {
  // Even if it does not exist yet: one of the user's recipes may build it for this job.
  if (name.startsWith(LOCAL_IMAGE_PREFIX)) return true
  try {
    return !(await imageTools(frontend).pullImage(client, name, signal, { onlyOwn: true })).isPublic
  } catch (error) {
    // The image is public, not built yet, or needs the block's registry credentials.
    if (error instanceof NightshiftError && ['NS_E_IMAGE', 'NS_E_UNREACHABLE'].includes(error.code)) return false
    throw error
  }
}
