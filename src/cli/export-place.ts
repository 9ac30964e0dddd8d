import { dirname, resolve } from 'node:path'
import type { ApiClient } from '../api/client/api-client.ts'
import { checkStartOf, existingPart, hidesByLink, ledByLink, placeBehindLink } from '../util/files/folder-files.ts'
import { OF_SHELL } from '../util/files/other-users.ts'

/**
 * To be called before a file is written with what a coordinator sends. Others may have chosen that, and a link that
 * came with their archive may lead to a folder whose files all run, as those of `.bashrc.d` do.
 * @throws NS_E_PATH_UNSAFE where it leads to a hidden folder, or away at all after a login; and as `checkStartOf`
 */
export async function checkExport({ isElsewhere }: Pick<ApiClient, 'isElsewhere'>, out: string): Promise<void> {
  if (OF_SHELL.test(out)) return
  await checkStartOf(out)
  const folder = existingPart(dirname(resolve(out)))
  const place = await placeBehindLink(folder)
  if (place !== undefined && (isElsewhere || (await hidesByLink(folder, place)))) throw ledByLink(out, place)
}
