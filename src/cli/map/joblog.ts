import { type FileHandle, stat } from 'node:fs/promises'
import { resolve } from 'node:path'
import { text } from 'node:stream/consumers'
import { existingPart, hidesByLink, ledByLink, placeBehindLink } from '../../util/files/folder-files.ts'
import { checkHardLinks } from '../../util/files/hard-links.ts'
import { fileBytes, OF_SHELL, openChecked } from '../../util/files/other-users.ts'

export const JOBLOG_HEAD = 'Seq\tHost\tStarttime\tJobRuntime\tSend\tReceive\tExitval\tSignal\tCommand\n'

/**
 * Opens the file of `--joblog`. A link may have come with the values of a stranger, and no quotes keep these harmless
 * for every program that reads a file: fish would run them.
 * @throws NS_E_PATH_UNSAFE where a link leads to something hidden, or away to a file that is no such log
 */
export async function openJoblog(named: string): Promise<FileHandle> {
  const path = resolve(named)
  const there = existingPart(path)
  const place = OF_SHELL.test(path) ? undefined : await placeBehindLink(there)
  if (place !== undefined && ((await hidesByLink(there, place)) || !(await isForLogs(place))))
    throw ledByLink(named, place)
  if (!OF_SHELL.test(path)) await checkHardLinks([path])
  return await openChecked(path, 'a')
}

async function isForLogs(place: string): Promise<boolean> {
  const info = await stat(place)
  if (!info.isFile()) return info.isDirectory() || place === '/dev/null'
  return ['', JOBLOG_HEAD].includes(await text(fileBytes(place, { end: JOBLOG_HEAD.length - 1 })))
}
