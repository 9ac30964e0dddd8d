import { ApiClient } from '../api/client/api-client.ts'
import { coordinatorFolders } from '../api/client/connect.ts'
import { readEndpoint } from '../api/endpoint.ts'
import { sentBlock, sentFiles } from '../api/client/sent-files.ts'
import { uploadFile } from '../api/client/uploads.ts'
import type { BlockFolder } from '../blocks/block-folder.ts'
import { NightshiftError } from '../model/errors.ts'
import type { FileRef } from '../model/files.ts'
import { counted } from '../model/words.ts'
import { openSource } from '../sources/input-files.ts'
import { dataFolder } from '../util/paths.ts'
import { withByteProgress } from './progress.ts'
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

interface SendCommand {
  readonly hidden?: boolean | undefined
  readonly trust?: string | undefined
}

function sayLeftOut(what: string, leftOut: readonly Pick<FileRef, 'path'>[]): void {
  if (leftOut[0] === undefined) return
  say(
    `left out ${counted(leftOut.length, 'hidden file')}, such as ${leftOut[0].path}, ` +
      `as machines of others may get ${what}; --hidden sends them`
  )
}

/**
 * A block as this coordinator gets it. Says what is left out, and what may be sent by mistake.
 * @throws as `requireTrustToShare`
 */
export async function blockToSend(
  client: ApiClient,
  folder: BlockFolder,
  { hidden: withHidden = false, trust }: SendCommand,
  signal?: AbortSignal
): Promise<BlockFolder> {
  // loaded here, as most commands need neither: they bring the sandbox, and the tools that make images, with them
  const { requireTrustToShare } = await import('./consent.ts')
  const isOwn = async (name: string) => await (await import('./image.ts')).isOwnImage(client, name, signal)
  await requireTrustToShare(client, folder, isOwn)
  const { sent, leftOut } = await sentBlock(client, folder, { trust, withHidden })
  sayLeftOut(folder.block.manifest.name, leftOut)
  const secrets = sent.block.files.find(({ path }) => /(^|\/)\.env$/.test(path))
  if (secrets !== undefined) say(`app/${secrets.path} goes to all machines that run the app: is there a secret in it?`)
  return sent
}

/** Uploads the files at `input` that the coordinator lacks. `-` is standard input. */
export async function uploadInput(
  client: ApiClient,
  input: string,
  { hidden: withHidden = false, trust, toAddress }: SendCommand & { readonly toAddress?: boolean },
  signal: AbortSignal
): Promise<readonly FileRef[]> {
  const source = await openSource(input, { signal })
  try {
    const { sent: files, leftOut } = await sentFiles(client, source.files, { input, trust, withHidden, toAddress })
    sayLeftOut('the input', leftOut)
    const total = files.reduce((sum, { size }) => sum + size, 0)
    return await withByteProgress('uploading the input', total, async counter => {
      const refs: FileRef[] = []
      for (const file of files) refs.push(await uploadFile(client, file, signal, counter))
      return refs
    })
  } finally {
    await source.close()
  }
}
