import { existsSync } from 'node:fs'
import { readdir, realpath } from 'node:fs/promises'
import { homedir } from 'node:os'
import { join } from 'node:path'
import type { Command } from 'commander'
import { ownBundle } from '../cluster/bundle/portable-node.ts'
import { stopBackgroundNode } from '../cluster/node-process.ts'
import { managerOf, removeService } from '../cluster/service/service-node.ts'
import { removeTree } from '../fs/remove-tree.ts'
import { BUNDLE_COMMAND, BUNDLE_HOME } from '../model/bundle.ts'
import { NightshiftError } from '../model/errors.ts'
import { removeCachedImages } from '../runtime/containers/remove-images.ts'
import { ignoreCodes } from '../util/fallible.ts'
import * as paths from '../util/paths.ts'
import { PACKAGE_ROOT } from '../util/program-files.ts'
import { type Run, withOutput } from './options.ts'
import { type CommandOptions, printResult } from './output.ts'
import { confirmed } from './prompt.ts'

export function define(command: Command, run: Run): void {
  withOutput(command).option('--yes', 'skip the confirmation').allowExcessArguments(false).action(run(uninstall))
}

async function uninstall(command: CommandOptions & { readonly yes?: boolean }): Promise<void> {
  const [installed, link] = [join(homedir(), BUNDLE_HOME), join(homedir(), BUNDLE_COMMAND)]
  const program = existsSync(join(installed, 'install')) ? await realpath(installed) : undefined
  const isOurLink = program !== undefined && (await realpath(link).catch(() => '')) === join(program, 'nightshift')
  const removed = [...paths.privateDirectories(), paths.cacheDirectory()]
  if (program !== undefined) removed.push(...(isOurLink ? [link] : []), installed)
  const obstacle = await whyNotRemovable(removed)
  if (obstacle !== undefined)
    throw new NightshiftError('NS_E_USAGE', `nothing was removed, because ${obstacle}`, {
      remedy:
        'stop the nodes with "nightshift down [--data DIR]" and "nightshift service uninstall ROLE", ' +
        'then delete what you do not need yourself'
    })
  if (!(await confirmed(command, `Delete ${removed.join(', ')}, with this machine's key and earnings?`))) return
  const dataDir = paths.dataDirectory('worker')
  const manager = await managerOf('worker', dataDir)
  if (manager !== undefined) await removeService(manager, 'worker')
  await stopBackgroundNode('worker', dataDir)
  await removeCachedImages(dataDir)
  for (const path of removed) await removeTree(path)
  const stays = program === undefined || ownBundle() !== program
  printResult(
    command.output,
    { removed },
    ...removed.map(path => `removed ${path}`),
    stays && `the program in ${ownBundle() ?? PACKAGE_ROOT} stays: remove it as you installed it`
  )
}

/** Only a worker's files are deleted, and only in directories that are Nightshift's alone. */
async function whyNotRemovable(removed: readonly string[]): Promise<string | undefined> {
  const moved = Object.keys(paths.directoryEnv()).find(name => (process.env[name] ?? '') !== '')
  if (moved !== undefined) return `${moved} names a directory that may have other files`
  if (paths.homeSharing() !== 'none') return 'other machines use this home directory'
  for (const dir of removed) {
    const kept = await findOtherNode(dir)
    if (kept !== undefined) return `${kept} has the key and the data of a coordinator, or of another worker`
  }
  return undefined
}

/** Finds the data directory or backup of any node but this machine's worker. Symlinks are not followed. */
async function findOtherNode(dir: string): Promise<string | undefined> {
  const entries = (await readdir(dir, { withFileTypes: true }).catch(ignoreCodes('ENOENT', 'ENOTDIR', 'EACCES'))) ?? []
  // only a coordinator has a service key
  const key = dir === paths.dataDirectory('worker') ? 'service.key' : 'identity.key'
  if (entries.some(({ name }) => name === key)) return dir
  for (const entry of entries) {
    const found = entry.isDirectory() ? await findOtherNode(join(dir, entry.name)) : undefined
    if (found !== undefined) return found
  }
  return undefined
}
