import { join, resolve } from 'node:path'
import envPaths from 'env-paths'
import { claimMachineRootIn, isSharedRoot, machineRootIn } from './machine-root.ts'

const paths = envPaths('nightshift', { suffix: '' })

/** An empty variable would name the current folder, which may be a stranger's. */
function movedTo(variable: string): string | undefined {
  return process.env[variable] === '' ? undefined : process.env[variable]
}

function dataRoot(): string {
  return movedTo('NIGHTSHIFT_DATA') ?? paths.data
}

/** The parent of this machine's nodes. A directory that the user has named is used as it is. */
export function machineRoot(): string {
  return dataRoot() === paths.data ? machineRootIn(paths.data) : dataRoot()
}

/** To be called before a node is created in its default folder. */
export function claimMachineRoot(): void {
  if (dataRoot() === paths.data) claimMachineRootIn(paths.data)
}

/** Whether other machines use the same home directory, and if so whether this one came first. */
export function homeSharing(): 'none' | 'first' | 'later' {
  if (dataRoot() !== paths.data || !isSharedRoot(paths.data)) return 'none'
  return machineRoot() === paths.data ? 'first' : 'later'
}

/** Default folder for the data of a node, which it must not lose. */
export function dataFolder(role: 'coordinator' | 'worker'): string {
  return join(machineRoot(), role)
}

/** Where commands of the same user put files that a coordinator shall read in place of an upload. */
export function lentFolder(dataDir: string): string {
  return join(dataDir, 'lent')
}

/** Working files of a node's command jobs; emptied at each start. */
export function commandScratch(dataDir: string): string {
  return join(dataDir, 'commands')
}

/** Default folder of the local cluster that `nightshift cluster up` starts. */
export function clusterFolder(): string {
  return movedTo('NIGHTSHIFT_CLUSTER') ?? join(machineRootIn(paths.data), 'cluster')
}

/** What `nightshift cluster up` notes in the folder of a cluster. */
export function clusterFile(dir: string): string {
  return join(dir, 'cluster.json')
}

/** Is in the folder of a cluster whose nodes may run apps without isolation. */
export function unisolatedMark(dir: string): string {
  return join(dir, 'not-isolated')
}

/** Data folder of one worker of several that share a process. `index` counts from 0. */
export function crewMemberFolder(dataDir: string, index: number): string {
  return join(dataDir, `worker-${index + 1}`)
}

/** The folder for clusters that last no longer than one command. */
export function throwAwayClusters(): string {
  return join(dataRoot(), 'throw-away')
}

/** For optional parts of built-in engines; all nodes of this user share them. */
export function enginePartsFolder(): string {
  return join(dataRoot(), 'engine-parts')
}

/** Where "nightshift map" remembers what it has done, so that it can go on. */
export function mapRecords(): string {
  return join(dataRoot(), 'map')
}

/** For what this user told the command, such as where to log in. */
export function configFolder(): string {
  return movedTo('NIGHTSHIFT_CONFIG') ?? paths.config
}

/** Where all nodes and commands of this user keep keys and data, unless told otherwise. */
export function privateFolders(): readonly string[] {
  return [dataRoot(), configFolder()]
}

/** All folders of this user's nodes and commands, by the variables that tell another process of them. */
export function foldersByVariable(): Readonly<Record<string, string>> {
  return {
    NIGHTSHIFT_DATA: resolve(dataRoot()),
    NIGHTSHIFT_CONFIG: resolve(configFolder()),
    NIGHTSHIFT_CLUSTER: resolve(clusterFolder()),
    NIGHTSHIFT_CACHE: cacheFolder()
  }
}

/**
 * For files that can be made again at any time; all nodes of this user share it. Programs that start in "/" get its
 * paths, where a relative "tmp/cache" would be a folder that another user can make.
 */
export function cacheFolder(): string {
  return resolve(movedTo('NIGHTSHIFT_CACHE') ?? paths.cache)
}
