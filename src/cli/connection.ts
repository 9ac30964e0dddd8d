import type { ApiClient } from '../sdk/client/api-client.ts'
import type { BlockFolder } from '../data/blocks/block-folder.ts'
import type { SendOptions } from '../sdk/jobs/sending.ts'
import { say } from './output.ts'

/** The query of an address, from the fields that are defined. */
export function queryOf(fields: Readonly<Record<string, string | number | boolean | undefined>>): string {
  const known = Object.entries(fields).flatMap(([name, value]) => (value === undefined ? [] : [[name, String(value)]]))
  return new URLSearchParams(known).toString()
}

/** Says where data goes when it leaves this machine: a login counts whenever no coordinator runs here. */
export function sayElsewhere({ isElsewhere, url }: ApiClient): void {
  if (isElsewhere) say(`this goes to ${url}, where you are logged in`)
}

/** Says once why a command waits. */
export function sayAway({ message }: Error): void {
  say(awayText(message))
}

export function awayText(message: string): string {
  return `${message}\n  waiting until it is back; Ctrl-C ends the waiting`
}

/**
 * Asks before a directory goes to a coordinator whose workers could get private files through it.
 * @throws as `requireApproval`
 */
export async function approveSharing(client: ApiClient, folder: BlockFolder, signal?: AbortSignal): Promise<void> {
  // Loaded late: they bring the sandbox and the image builder with them.
  const { requireApproval } = await import('../sdk/approval/approve.ts')
  const { sharingCapabilities } = await import('../sdk/approval/capabilities.ts')
  const { TERMINAL } = await import('./terminal.ts')
  const isOwn = async (name: string) => await (await import('./image.ts')).isOwnImage(client, name, signal)
  await requireApproval(TERMINAL, folder.dir, async () => await sharingCapabilities(client, folder.block, isOwn))
}

/** A block as this coordinator gets it, once that is approved. */
export async function blockToSend(
  client: ApiClient,
  folder: BlockFolder,
  { hidden, trust }: Pick<SendOptions, 'hidden' | 'trust'>,
  signal?: AbortSignal
): Promise<BlockFolder> {
  await approveSharing(client, folder, signal)
  const [{ sendableBlock }, { TERMINAL }] = await Promise.all([
    import('../sdk/jobs/sending.ts'),
    import('./terminal.ts')
  ])
  return await sendableBlock(client, folder, { frontend: TERMINAL, hidden, trust })
}
