import { realpath } from 'node:fs/promises'
import { relative, resolve } from 'node:path'
import type { SourceFile } from '../../model/block.ts'
import { isHidden } from '../../model/paths.ts'
import type { ApiClient } from './api-client.ts'

interface SentFiles {
  readonly sent: readonly SourceFile[]
  readonly leftOut: readonly SourceFile[]
}

/**
 * The files of an input that a job gets. What a folder hides, such as keys and its history, is not meant for machines
 * of others, unless it has nothing else.
 * @param trust of the job: who may get its chunks
 * @param withHidden the user said so
 */
export async function sentFiles(
  client: ApiClient,
  files: readonly SourceFile[],
  { trust, withHidden }: { readonly trust: string | undefined; readonly withHidden: boolean }
): Promise<SentFiles> {
  const sent: SourceFile[] = []
  const leftOut: SourceFile[] = []
  for (const file of files) (!withHidden && (await isHiddenFile(file)) ? leftOut : sent).push(file)
  const isWhole = sent.length === 0 || leftOut.length === 0 || !(await goesToOthers(client, trust))
  return isWhole ? { sent: files, leftOut: [] } : { sent, leftOut }
}

/** Also by a link: that may have come with the folder, before its user put keys there. */
async function isHiddenFile({ path, hostPath }: SourceFile): Promise<boolean> {
  if (isHidden(path)) return true
  if (hostPath === undefined) return false
  const folder = resolve(hostPath, ...path.split('/').map(() => '..'))
  return isHidden(relative(folder, await realpath(hostPath)))
}

async function goesToOthers(client: ApiClient, trust: string | undefined): Promise<boolean> {
  if (client.isElsewhere) return true
  if (trust === 'private' || trust === 'local') return false
  return !(await client.get<{ readonly isPrivate: boolean }>('/v1/computing/status')).isPrivate
}
