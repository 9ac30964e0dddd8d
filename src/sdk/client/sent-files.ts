import { readdir, realpath } from 'node:fs/promises'
import { join, relative, resolve } from 'node:path'
import type { BlockFolder } from '../../data/blocks/block-folder.ts'
import { WARM_HELPER_PATH } from '../../data/blocks/warm-helper.ts'
import { isHiddenInApp } from '../../model/app-files.ts'
import type { SourceFile } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { isHidden } from '../../model/paths.ts'
import { placeBehindLink } from '../../fs/folder-files.ts'
import { checkHardLinks } from '../../fs/hard-links.ts'
import { folderContains, OF_SHELL } from '../../fs/other-users.ts'
import type { ApiClient } from './api-client.ts'

interface SendOptions {
  /** as the user named it */
  readonly input: string
  /** of the job: who may get its chunks */
  readonly trust: string | undefined
  /** the user said so */
  readonly withHidden: boolean
  /** the result goes to an address unseen: that may be of those who made the app, and the link to its input */
  readonly toAddress?: boolean
}

interface SentFiles {
  readonly sent: readonly SourceFile[]
  readonly leftOut: readonly SourceFile[]
}

/**
 * The files of an input that a job gets. What a folder hides, such as keys and its history, is not meant for machines
 * of others.
 * @throws NS_E_USAGE where others would get what a link in the name of the input leads to, or nothing is left for them
 */
export async function sentFiles(
  client: ApiClient,
  files: readonly SourceFile[],
  { input, trust, withHidden, toAddress }: SendOptions
): Promise<SentFiles> {
  if (input !== '-') await checkNoLink(client, input, trust, toAddress)
  const sent: SourceFile[] = []
  const leftOut: SourceFile[] = []
  // a file that is named itself is meant, whatever it is called
  for (const file of files)
    (!withHidden && file.hostPath !== input && (await isHiddenFile(file)) ? leftOut : sent).push(file)
  const isWhole = leftOut[0] === undefined || !(await goesToOthers(client, trust))
  await checkHardLinks((isWhole ? files : sent).flatMap(({ hostPath }) => hostPath ?? [])).catch(
    async (error: unknown) => {
      if (toAddress === true || (await goesToOthers(client, trust))) throw error
    }
  )
  if (leftOut[0] === undefined || isWhole) return { sent: files, leftOut: [] }
  if (sent.length > 0) return { sent, leftOut }
  throw new NightshiftError(
    'NS_E_USAGE',
    `${input} has only hidden files, such as ${leftOut[0].path}, and machines of others may get the input`,
    { remedy: 'check that the data is there; --hidden sends them, as "hidden: true" does in a program' }
  )
}

/** A link in the name may have come with the folder of a stranger. */
export async function checkNoLink(
  client: ApiClient,
  named: string,
  trust: string | undefined,
  toAddress = false
): Promise<void> {
  const place = await placeBehindLink(named)
  if (place === undefined || !(toAddress || (await goesToOthers(client, trust)))) return
  const who = toAddress ? 'the address of the result' : 'machines of others'
  throw new NightshiftError('NS_E_USAGE', `${named} leads to ${place} by a link, and ${who} may get it`, {
    remedy: 'name that place itself, if you mean it'
  })
}

/** The same for the file of a template, which only a coordinator gets. Its parameters and places may have keys. */
export async function checkNoLinkToTemplate(client: ApiClient, file: string): Promise<void> {
  if (client.isElsewhere && !OF_SHELL.test(file)) await checkNoLink(client, file, 'local')
}

/** Also by a link: that may have come with the folder, before its user put keys there. */
async function isHiddenFile({ path, hostPath }: SourceFile): Promise<boolean> {
  if (isHidden(path)) return true
  if (hostPath === undefined) return false
  const folder = resolve(hostPath, ...path.split('/').map(() => '..'))
  return isHidden(relative(folder, await realpath(hostPath)))
}

/** A block as a coordinator gets it: by the same rule as an input, since every worker of a job gets all its files. */
export async function sentBlock(
  client: ApiClient,
  folder: BlockFolder,
  { trust, withHidden }: Omit<SendOptions, 'input'>
): Promise<{ readonly sent: BlockFolder; readonly leftOut: readonly FileRef[] }> {
  // nearly any JSON passes for a schema, also one with keys
  const parts = ['app', ...(folder.block.paramsSchema === undefined ? [] : ['schema.json'])]
  // workers get no engine, but a coordinator of others does
  for (const named of [folder.dir, ...parts.map(part => join(folder.dir, part))])
    await checkNoLink(client, named, folder.block.manifest.type === 'app' ? trust : 'local')
  if (folder.template !== undefined) await checkNoLinkToTemplate(client, join(folder.dir, 'template.json'))
  const files: FileRef[] = []
  const leftOut: FileRef[] = []
  for (const file of folder.block.files)
    (!withHidden && (await isHiddenInBlock(folder, file)) ? leftOut : files).push(file)
  const shown = withHidden ? undefined : await shownByLink(folder, parts, leftOut)
  if (shown !== undefined && (await goesToOthers(client, trust)))
    throw new NightshiftError(
      'NS_E_PATH_UNSAFE',
      `${shown.named} is a link to ${shown.place}, and machines of others may get that`,
      { remedy: 'take what is secret out of it, and put a file in the place of the link' }
    )
  const isWhole = leftOut.length === 0 || !(await goesToOthers(client, trust))
  // only those that go, or a key that stays would count as meant under its second name
  const paths = (isWhole ? folder.block.files : files).map(file => hostPathIn(folder, file))
  // also on own machines: its code can put the file into a result that goes to its maker
  await checkHardLinks([
    ...parts.map(part => join(folder.dir, part)),
    ...paths.filter(path => path !== WARM_HELPER_PATH)
  ])
  if (isWhole) return { sent: folder, leftOut: [] }
  // loaded here, as commands that send no block need this file too
  const { blockHash } = await import('../../data/blocks/block-folder.ts')
  const block = { ...folder.block, files }
  return { sent: { ...folder, block: { ...block, hash: blockHash(block) } }, leftOut }
}

/**
 * A hidden name in the folder of a block that leads to what is sent. It may have come with the app of a stranger, whose
 * user then has written a key there.
 */
async function shownByLink(folder: BlockFolder, parts: readonly string[], leftOut: readonly FileRef[]) {
  const sent = await Promise.all(parts.map(async part => await realpath(join(folder.dir, part))))
  const beside = (await readdir(folder.dir)).filter(isHidden).map(name => join(folder.dir, name))
  for (const named of [...beside, ...leftOut.map(file => hostPathIn(folder, file))]) {
    const place = await realpath(named).catch(() => undefined)
    if (place !== undefined && sent.some(part => folderContains(part, place) && !isHiddenInApp(relative(part, place))))
      return { named, place }
  }
  return undefined
}

/** By its name, or by that of the file to which a link leads. */
export async function isHiddenInBlock(folder: BlockFolder, file: FileRef): Promise<boolean> {
  if (isHiddenInApp(file.path)) return true
  if (hostPathIn(folder, file) === WARM_HELPER_PATH) return false
  return isHiddenInApp(relative(await realpath(join(folder.dir, 'app')), await realpath(hostPathIn(folder, file))))
}

function hostPathIn({ dir, hostPaths }: BlockFolder, { path }: FileRef): string {
  return hostPaths?.get(path) ?? join(dir, 'app', path)
}

/** Whether machines of others may get what a job of this trust is sent. */
export async function goesToOthers(client: ApiClient, trust: string | undefined): Promise<boolean> {
  if (client.isElsewhere) return true
  if (trust === 'private' || trust === 'local') return false
  return !(await client.get<{ readonly isPrivate: boolean }>('/v1/computing/status')).isPrivate
}
