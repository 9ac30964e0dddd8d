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
 * Checks files bound for untrusted machines. Names may come from a downloaded list and symlinks from an archive, and
 * neither must be able to exfiltrate other files.
 * @throws NS_E_USAGE for a hidden file, or a symlink or input value that escapes its directory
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
        `untrusted machines would get ${hostPath}, to which ${shown.name} is a symlink`,
        { remedy: 'remove any secrets from it, and replace the symlink with a file or directory' }
      )
    const isSecret = isHidden(path) || isHidden(relative(folder, place)) || (await hidesByLink(hostPath, place))
    const isLedOut = root !== undefined && ![cwd, root].some(inside => containsPath(inside, hostPath))
    const stays = containsPath(folder, place) && leaving.get(named) === false
    // A symlink must stay in its own directory too: archives are often unpacked beside the user's files.
    if (!isSecret && !isLedOut && stays && (place === hostPath || !(await leavesByLink(hostPath)))) continue
    const away = isLedOut ? `outside the directory ${root}` : 'a symlink that escapes its directory'
    throw new NightshiftError(
      'NS_E_USAGE',
      `untrusted machines would get ${hostPath}, which is ${isSecret ? 'a hidden file' : away}`,
      {
        remedy:
          `leave it out, or ${isSecret ? 'copy it to another name' : `name ${place} itself`}; ` +
          'only a coordinator on this machine, with --trust private, takes it'
      }
    )
  }
}

/** An untrusted directory may ship a symlink like `.env` or `.secrets` to capture a key that the user writes there. */
async function hiddenLinksIn(folder: string): Promise<readonly { readonly name: string; readonly target: string }[]> {
  const entries = await readdir(folder, { withFileTypes: true }).catch(() => [])
  const found: { name: string; target: string }[] = []
  for (const { name } of entries.filter(entry => entry.isSymbolicLink() && isHidden(entry.name))) {
    const target = await realpath(join(folder, name)).catch(() => undefined)
    // A symlink to an ancestor, such as the project root, would block every input.
    if (target !== undefined && !containsPath(target, dirname(folder))) found.push({ name, target })
  }
  return found
}

/**
 * Checks the files of commands whose network access is only implied. An untrusted script may ship with a symlink to a
 * key, named like any argument of the command.
 * @throws NS_E_USAGE for a symlink that escapes or has a hidden target, and for a file selected by an input URL
 */
export async function checkForNetwork(files: readonly NamedFile[]): Promise<void> {
  const chosen = files.find(({ root }) => root !== undefined)
  if (chosen !== undefined)
    throw new NightshiftError('NS_E_USAGE', `--transferfile names ${chosen.hostPath}, which commands could leak`, {
      remedy: 'URL inputs enable the network: name the file with --basefile, or pass --network if you trust the command'
    })
  for (const hostPath of new Set(files.map(file => file.hostPath))) {
    const place = await placeBehindLink(hostPath)
    if (place !== undefined)
      throw new NightshiftError('NS_E_USAGE', `${hostPath} leads to ${place}, which commands could leak`, {
        remedy: 'URL inputs enable the network: remove the symlink, or pass --network if you trust the command'
      })
  }
}
