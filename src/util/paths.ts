import { join, resolve } from 'node:path'
import envPaths from 'env-paths'
import { claimMachineRootIn, isSharedRoot, machineRootIn, otherMachineRootsIn } from './machine-root.ts'

const paths = envPaths('nightshift', { suffix: '' })

/** Ignores an empty variable, which would mean the possibly untrusted working directory. */
function envOverride(variable: string): string | undefined {
  return process.env[variable] === '' ? undefined : process.env[variable]
}

export function dataRoot(): string {
  return envOverride('NIGHTSHIFT_DATA') ?? paths.data
}

/** The parent of this machine's nodes. A directory that the user has named is used as it is. */
export function machineRoot(): string {
  return dataRoot() === paths.data ? machineRootIn(paths.data) : dataRoot()
}

/** Call before creating a node in its default directory. */
export function claimMachineRoot(): void {
  if (dataRoot() === paths.data) claimMachineRootIn(paths.data)
}

/** Whether other machines use the same home directory, and if so whether this one came first. */
export function homeSharing(): 'none' | 'first' | 'later' {
  if (dataRoot() !== paths.data || !isSharedRoot(paths.data)) return 'none'
  return machineRoot() === paths.data ? 'first' : 'later'
}

/** The other machines that use this home directory, with the parents of their nodes. */
export function otherMachineRoots(): ReturnType<typeof otherMachineRootsIn> {
  return homeSharing() === 'none' ? [] : otherMachineRootsIn(paths.data)
}

/** Default directory for a node's durable data. */
export function dataDirectory(role: 'coordinator' | 'worker'): string {
  return join(machineRoot(), role)
}

/** A node's store of content. */
export function blobDirectory(dataDir: string): string {
  return join(dataDir, 'blobs')
}

/** The file of a blob that is too large for the store's database. */
export function largeBlobPath(storeDir: string, sha256: string): string {
  return join(storeDir, 'large', sha256.slice(0, 2), sha256)
}

/** Where the same user's commands place files for a coordinator to read instead of uploading them. */
export function lentDirectory(dataDir: string): string {
  return join(dataDir, 'lent')
}

/** Working files of a node's command jobs; emptied at each start. */
export function commandScratch(dataDir: string): string {
  return join(dataDir, 'commands')
}

/** Default directory of `nightshift cluster up`. */
export function clusterDirectory(): string {
  return envOverride('NIGHTSHIFT_CLUSTER') ?? join(machineRootIn(paths.data), 'cluster')
}

/** The state file of `nightshift cluster up`. */
export function clusterFile(dir: string): string {
  return join(dir, 'cluster.json')
}

/** Marker file of a cluster whose nodes may run apps without isolation. */
export function unisolatedMark(dir: string): string {
  return join(dir, 'not-isolated')
}

/** Data directory of one worker in a worker pool. `index` is zero-based. */
export function poolWorkerDir(dataDir: string, index: number): string {
  return join(dataDir, `worker-${index + 1}`)
}

/** Directory for temporary clusters that last for one command. */
export function temporaryClustersDir(): string {
  return join(dataRoot(), 'throw-away')
}

/** Optional dependencies of built-in engines, shared by this user's nodes. */
export function enginePartsDirectory(): string {
  return join(dataRoot(), 'engine-parts')
}

/** Where `nightshift map` keeps its journals for resuming. */
export function mapRecords(): string {
  return join(dataRoot(), 'map')
}

/** User configuration, such as logins. */
export function configDirectory(): string {
  return envOverride('NIGHTSHIFT_CONFIG') ?? paths.config
}

/** Default directories for this user's keys and data. */
export function privateDirectories(): readonly string[] {
  return [dataRoot(), configDirectory()]
}

/** Environment variables that give a child process the same directories. */
export function directoryEnv(): Readonly<Record<string, string>> {
  return {
    NIGHTSHIFT_DATA: resolve(dataRoot()),
    NIGHTSHIFT_CONFIG: resolve(configDirectory()),
    NIGHTSHIFT_CLUSTER: resolve(clusterDirectory()),
    NIGHTSHIFT_CACHE: cacheDirectory()
  }
}

/**
 * The cache shared by this user's nodes. Absolute, because children start in "/", where a relative "tmp/cache" could
 * be squatted.
 */
export function cacheDirectory(): string {
  return resolve(envOverride('NIGHTSHIFT_CACHE') ?? paths.cache)
}
