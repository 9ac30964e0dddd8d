import { readdir, realpath } from 'node:fs/promises'
import { dirname, join, relative } from 'node:path'
import { containsPath } from '../../fs/entries.ts'
import { NightshiftError } from '../../model/errors.ts'
import { isHidden } from '../../model/paths.ts'
import type { CommandRunOptions, CommandRequest, LocalFile } from './types.ts'
import { escapesViaSymlink, isHiddenViaSymlink, suspiciousSymlinkTarget } from '../../fs/symlink-exposure.ts'

type NamedFile = Pick<LocalFile, 'path' | 'hostPath' | 'root'>

/** Whether untrusted workers may run the commands; their results are verified then. */
export function allowsUntrustedWorkers({ trust }: Pick<CommandRunOptions, 'trust'>): boolean {
  return trust === 'open' || trust === 'verified'
}

/** Refuses files that the user may not have meant to expose. */
export async function checkSentFiles(
  { cwd, commands, base = [], lists = [], network }: Omit<CommandRequest, 'declaredOutputs'>,
  isUntrusted: boolean
): Promise<void> {
  if (!isUntrusted && network !== 'implied') return
  const files = [...commands.flatMap(command => command.files), ...base, ...lists]
  if (isUntrusted) await checkUntrustedExposure(files, cwd)
  if (network === 'implied') await checkNetworkExposure(files)
}

/**
 * Checks files bound for untrusted machines. Names may come from a downloaded list and symlinks from an archive, and
 * neither must be able to exfiltrate other files.
 * @throws NS_E_USAGE for a hidden file, or a symlink or input value that escapes its directory
 */
export async function checkUntrustedExposure(files: readonly NamedFile[], cwd: string): Promise<void> {
  const here = await realpath(cwd)
  const leaving = new Map<string, boolean>()
  const hiddenLinks = await hiddenLinksIn(here)
  for (const { hostPath, path, root } of new Map(files.map(file => [file.hostPath, file])).values()) {
    const named = containsPath(cwd, hostPath) ? here : (root ?? dirname(hostPath))
    const dir = named === here ? here : await realpath(named)
    if (!leaving.has(named)) leaving.set(named, await escapesViaSymlink(named))
    const realPath = await realpath(hostPath)
    const exposing = hiddenLinks.find(({ target }) => containsPath(target, realPath))
    if (exposing !== undefined)
      throw new NightshiftError(
        'NS_E_USAGE',
        `untrusted machines would get ${hostPath}, to which ${exposing.name} is a symlink`,
        { remedy: 'remove any secrets from it, and replace the symlink with a file or directory' }
      )
    const isSecret =
      isHidden(path) || isHidden(relative(dir, realPath)) || (await isHiddenViaSymlink(hostPath, realPath))
    const isOutsideRoot = root !== undefined && ![cwd, root].some(inside => containsPath(inside, hostPath))
    const stays = containsPath(dir, realPath) && leaving.get(named) === false
    // A symlink must stay in its own directory too: archives are often unpacked beside the user's files.
    if (!isSecret && !isOutsideRoot && stays && (realPath === hostPath || !(await escapesViaSymlink(hostPath))))
      continue
    const away = isOutsideRoot ? `outside the directory ${root}` : 'a symlink that escapes its directory'
    throw new NightshiftError(
      'NS_E_USAGE',
      `untrusted machines would get ${hostPath}, which is ${isSecret ? 'a hidden file' : away}`,
      {
        remedy:
          `leave it out, or ${isSecret ? 'copy it to another name' : `name ${realPath} itself`}; ` +
          'only a coordinator on this machine, with --trust private, takes it'
      }
    )
  }
}

/** An untrusted directory may ship a symlink like `.env` or `.secrets` to capture a key that the user writes there. */
async function hiddenLinksIn(dir: string): Promise<readonly { readonly name: string; readonly target: string }[]> {
  const entries = await readdir(dir, { withFileTypes: true }).catch(() => [])
  const found: { name: string; target: string }[] = []
  for (const { name } of entries.filter(entry => entry.isSymbolicLink() && isHidden(entry.name))) {
    const target = await realpath(join(dir, name)).catch(() => undefined)
    // A symlink to an ancestor, such as the project root, would block every input.
    if (target !== undefined && !containsPath(target, dirname(dir))) found.push({ name, target })
  }
  return found
}

/**
 * Checks the files of commands whose network access is only implied. An untrusted script may ship with a symlink to a
 * key, named like any argument of the command.
 * @throws NS_E_USAGE for a symlink that escapes or has a hidden target, and for a file selected by an input URL
 */
export async function checkNetworkExposure(files: readonly NamedFile[]): Promise<void> {
  const chosen = files.find(({ root }) => root !== undefined)
  if (chosen !== undefined)
    throw new NightshiftError('NS_E_USAGE', `--transferfile names ${chosen.hostPath}, which commands could leak`, {
      remedy: 'URL inputs enable the network: name the file with --basefile, or pass --network if you trust the command'
    })
  for (const hostPath of new Set(files.map(file => file.hostPath))) {
    const realPath = await suspiciousSymlinkTarget(hostPath)
    if (realPath !== undefined)
      throw new NightshiftError('NS_E_USAGE', `${hostPath} leads to ${realPath}, which commands could leak`, {
        remedy: 'URL inputs enable the network: remove the symlink, or pass --network if you trust the command'
      })
  }
}
