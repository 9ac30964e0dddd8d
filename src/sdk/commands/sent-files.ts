import { readdir, realpath } from 'node:fs/promises'
import { dirname, join, relative } from 'node:path'
import { containsPath } from '../../fs/entries.ts'
import { NightshiftError } from '../../model/errors.ts'
import { isHidden } from '../../model/paths.ts'
import { hidesByLink, leavesByLink, placeBehindLink } from '../../fs/folder-files.ts'
import type { CommandRunOptions, CommandRequest, LocalFile } from './types.ts'

type NamedFile = Pick<LocalFile, 'path' | 'hostPath' | 'root'>

/** Whether untrusted workers may run the commands; their results are verified then. */
export function mayGoToOthers({ trust }: Pick<CommandRunOptions, 'trust'>): boolean {
  return trust === 'open' || trust === 'verified'
}

/** Refuses files that the user may not have meant to expose. */
export async function checkSentFiles(
  { cwd, commands, base = [], lists = [], network }: Omit<CommandRequest, 'declaredOutputs'>,
  goesToOthers: boolean
): Promise<void> {
  if (!goesToOthers && network !== 'implied') return
  const files = [...commands.flatMap(command => command.files), ...base, ...lists]
  if (goesToOthers) await checkForOthers(files, cwd)
  if (network === 'implied') await checkForNetwork(files)
}

/**
 * Checks the files that machines of others would get. Their names may stand in a list from elsewhere, and links come
 * with archives: neither may send away what its user never meant.
 * @throws NS_E_USAGE for a hidden file, and for a link or a value that leaves its folder
 */
export async function checkForOthers(files: readonly NamedFile[], cwd: string): Promise<void> {
  const here = await realpath(cwd)
  const leaving = new Map<string, boolean>()
  const hiddenLinks = await hiddenLinksIn(here)
  for (const { hostPath, path, root } of new Map(files.map(file => [file.hostPath, file])).values()) {
    const named = containsPath(cwd, hostPath) ? here : (root ?? dirname(hostPath))
    const folder = named === here ? here : await realpath(named)
    if (!leaving.has(named)) leaving.set(named, await leavesByLink(named))
    const place = await realpath(hostPath)
    const shown = hiddenLinks.find(({ target }) => containsPath(target, place))
    if (shown !== undefined)
      throw new NightshiftError(
        'NS_E_USAGE',
        `machines of others would get ${hostPath}, to which ${shown.name} is a link`,
        { remedy: 'take what is secret out of it, and put a file or folder in the place of the link' }
      )
    const isSecret = isHidden(path) || isHidden(relative(folder, place)) || (await hidesByLink(hostPath, place))
    const isLedOut = root !== undefined && ![cwd, root].some(inside => containsPath(inside, hostPath))
    const stays = containsPath(folder, place) && leaving.get(named) === false
    // nor may it leave its own folder: an archive is unpacked beside files of the user, as among downloads
    if (!isSecret && !isLedOut && stays && (place === hostPath || !(await leavesByLink(hostPath)))) continue
    const away = isLedOut ? `outside of the folder ${root}` : 'a link that leaves its folder'
    throw new NightshiftError(
      'NS_E_USAGE',
      `machines of others would get ${hostPath}, which is ${isSecret ? 'a hidden file' : away}`,
      {
        remedy:
          `leave it out, or ${isSecret ? 'copy it to another name' : `name ${place} itself`}; ` +
          'only a coordinator on this machine, with --trust private, takes it'
      }
    )
  }
}

/** One like `.env` or `.secrets` may have come with an untrusted directory, and got a key of its user since. */
async function hiddenLinksIn(folder: string): Promise<readonly { readonly name: string; readonly target: string }[]> {
  const entries = await readdir(folder, { withFileTypes: true }).catch(() => [])
  const found: { name: string; target: string }[] = []
  for (const { name } of entries.filter(entry => entry.isSymbolicLink() && isHidden(entry.name))) {
    const target = await realpath(join(folder, name)).catch(() => undefined)
    // one to a folder above, such as the top of a project, would hide every input here
    if (target !== undefined && !containsPath(target, dirname(folder))) found.push({ name, target })
  }
  return found
}

/**
 * Checks the files of commands that get the network without their user's word. The script may have come with the folder
 * of an untrusted author, and with it a symlink to a key, under any word of the command.
 * @throws NS_E_USAGE for a link that leads away, or to something hidden, and for a file that an address has chosen
 */
export async function checkForNetwork(files: readonly NamedFile[]): Promise<void> {
  const chosen = files.find(({ root }) => root !== undefined)
  if (chosen !== undefined)
    throw new NightshiftError('NS_E_USAGE', `--transferfile names ${chosen.hostPath}, which commands could send away`, {
      remedy:
        'addresses switch the network on: name the file with --basefile, or say --network if you trust the command'
    })
  for (const hostPath of new Set(files.map(file => file.hostPath))) {
    const place = await placeBehindLink(hostPath)
    if (place !== undefined)
      throw new NightshiftError('NS_E_USAGE', `${hostPath} leads to ${place}, which commands could send away`, {
        remedy: 'addresses switch the network on: remove the link, or say --network if you trust the command'
      })
  }
}
