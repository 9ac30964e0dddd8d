import { ApiClient } from '../sdk/client/api-client.ts'
import { coordinatorFolders } from '../sdk/client/connect.ts'
import { readEndpoint } from '../server/api/endpoint.ts'
import type { BlockFolder } from '../data/blocks/block-folder.ts'
import { NightshiftError } from '../model/errors.ts'
import type { SendOptions } from '../sdk/jobs/sending.ts'
import { dataFolder } from '../util/paths.ts'
import { say } from './output.ts'

/** The answer of a coordinator; undefined when none runs. */
export async function ifItRuns<T>(asked: Promise<T>): Promise<T | undefined> {
  return await asked.catch((error: unknown) => {
    if (error instanceof NightshiftError && error.code === 'NS_E_NO_COORDINATOR') return undefined
    throw error
  })
}

/** The query of an address, from the fields that are defined. */
export function queryOf(fields: Readonly<Record<string, string | number | boolean | undefined>>): string {
  const known = Object.entries(fields).flatMap(([name, value]) => (value === undefined ? [] : [[name, String(value)]]))
  return new URLSearchParams(known).toString()
}

/** Data folders of this machine in which commands look for nodes. */
export function nodeFolders(): readonly string[] {
  return [...coordinatorFolders(), dataFolder('worker')]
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
 * The worker of the folder named, else that of this user.
 * @throws NS_E_NO_WORKER when none runs there
 */
export async function connectWorker(dataDir = dataFolder('worker')): Promise<ApiClient> {
  const endpoint = await readEndpoint(dataDir)
  if (endpoint !== undefined) return new ApiClient(endpoint, 'worker')
  throw new NightshiftError('NS_E_NO_WORKER', `no worker runs on ${dataDir}`, {
    remedy: `start it with "nightshift worker --data ${dataDir}", or name the data folder of one that runs with --data`
  })
}

/**
 * Asks before a directory goes to a coordinator whose workers could get private files through it.
 * @throws as `requireTrustToShare`
 */
export async function approveSharing(client: ApiClient, folder: BlockFolder, signal?: AbortSignal): Promise<void> {
  // Loaded late: they bring the sandbox and the image builder with them.
  const { requireTrustToShare } = await import('./consent.ts')
  const isOwn = async (name: string) => await (await import('./image.ts')).isOwnImage(client, name, signal)
  await requireTrustToShare(client, folder, isOwn)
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
