// Commands without `--data` use the coordinator that the user chose last. One that is down is never replaced by
// another, which could be someone else's.
import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { ensurePrivateDirectory } from '../../fs/private-directory.ts'
import { readStateFile } from '../../fs/read-file.ts'
import { replaceFile } from '../../fs/replace-file.ts'
import { ignoreCodes } from '../../util/fallible.ts'
import { clusterDirectory, dataDirectory, machineRoot } from '../../util/paths.ts'
import { quoted } from '../../model/shell-word.ts'

/** This machine's default coordinator, that of `cluster up`, or that of `login`. python/ reads these names too. */
const CHOICES = ['own', 'cluster', 'login'] as const
export type ChosenCoordinator = (typeof CHOICES)[number]

const choiceFile = (): string => join(machineRoot(), 'chosen-coordinator')

export async function chooseCoordinator(choice: ChosenCoordinator): Promise<void> {
  // a machine without nodes has only its login
  if (choice === 'login' && !existsSync(machineRoot())) return
  await ensurePrivateDirectory(machineRoot())
  await replaceFile(choiceFile(), choice)
}

/** Undefined if the user has made none. A test cluster that was deleted leaves this machine's own coordinator. */
export async function readChoice(): Promise<ChosenCoordinator | undefined> {
  const text = await readStateFile(choiceFile()).catch(ignoreCodes('ENOENT', 'ENOTDIR'))
  const choice = CHOICES.find(name => name === text)
  return choice === 'cluster' && !existsSync(clusterCoordinatorDir()) ? 'own' : choice
}

export function clusterCoordinatorDir(): string {
  return join(clusterDirectory(), 'coordinator')
}

/** The command that starts the coordinator of a data directory. */
export function startCommandOf(dataDir: string): string {
  if (resolve(dataDir) === resolve(dataDirectory('coordinator'))) return 'nightshift up'
  if (resolve(dataDir) === resolve(clusterCoordinatorDir())) return 'nightshift cluster up'
  return `nightshift coordinator --data ${quoted(dataDir)}`
}
