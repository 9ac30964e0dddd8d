import { chmod, chown, mkdir, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { NightshiftError } from '../../model/errors.ts'
import type { ImageRules, OwnerRules } from '../../model/owner-rules.ts'
import { removeTree } from '../../fs/remove-tree.ts'
import { type Owner, ResultAreas } from '../result-area.ts'
import { seccompProfile } from '../sandbox/seccomp-profile.ts'
import { AppFolders, passableFolder } from '../task-folders.ts'
import { EngineImageStore } from './engine-image-store.ts'
import { connectEngine, type ContainerEngine, guardContainers, removeLeftovers } from './engine.ts'
import { type Egress, openEgress } from './egress/egress-network.ts'
import { IMAGES_FOLDER, RESULTS_FOLDER, USER_CACHES_FOLDER } from './folders.ts'
import { EngineAppDirs } from './image-app-dir.ts'
import { NETWORK_FILES } from './image-setup.ts'
import { SocketLimits } from './socket-limits.ts'
import { TaskImages } from './task-images.ts'
import { UsageReader } from './usage.ts'
import { removeLeftSelfTests } from './self-test.ts'

/**
 * Removes what an earlier process left in the folder of containers, except images and caches. Makes one for results.
 * @param group the only one that may pass it
 */
export async function openScratch(dir: string, owner: Owner, group?: number): Promise<ResultAreas> {
  await mkdir(dir, { recursive: true })
  // it may be a link to an open disk, and the list of processes names the folders of tasks
  if (group !== undefined) await chown(dir, -1, group)
  await chmod(dir, group === undefined ? 0o700 : 0o710)
  for (const name of await readdir(dir))
    if (name !== IMAGES_FOLDER && name !== USER_CACHES_FOLDER) await removeTree(join(dir, name))
  const results = join(dir, RESULTS_FOLDER)
  await passableFolder(results)
  return new ResultAreas(results, owner)
}

/**
 * The apps of containers. Those that no task uses take half the room of images at most: they count for the owner's disk
 * space, and a worker that has none left takes no task that would push them out.
 */
export function containerApps(dir: string, { quotaBytes }: ImageRules): AppFolders {
  return new AppFolders(join(dir, 'apps'), quotaBytes / 2)
}

/** An engine, and what all tasks on it share. */
export interface Workspace {
  readonly engine: ContainerEngine
  readonly images: TaskImages
  readonly store: Pick<EngineImageStore, 'whileCopied' | 'checkAnnotations'>
  readonly areas: ResultAreas
  readonly apps: AppFolders
  readonly appDirs: EngineAppDirs
  readonly inputs: string
  readonly usage: UsageReader
  readonly sockets: SocketLimits
  /** `uid:gid` inside containers */
  readonly user: string
  /** undefined when no task may reach the internet */
  readonly egress: Egress | undefined
  /** a filter of system calls, or the file with it; undefined where the engine can have none */
  readonly systemCalls: string | undefined
  /** the file that containers without a network have as `/etc/hosts` */
  readonly hosts: string
  /** ends what would remove its containers if this process were killed */
  readonly unguard: () => void
}

interface WorkspaceOptions {
  readonly socket: string
  readonly node: string
  /** of this process, see `LABEL` */
  readonly mark: string
  readonly scratchDir: string
  readonly rules: ImageRules
  readonly imageNames: (() => OwnerRules['images'] | undefined) | undefined
  readonly egress: boolean
  /** that of all containers, where the owner names one */
  readonly runtime: string | undefined
  /** see `RouterAddresses` */
  readonly seenAt: () => readonly string[]
  /** told of the bytes to and from the internet */
  readonly onTraffic: (bytes: number) => void
  readonly log: (message: string) => void
}

/** Connects to an engine and removes what a killed node left there. Throws NS_E_PLATFORM. */
export async function openWorkspace(options: WorkspaceOptions, signal: AbortSignal): Promise<Workspace> {
  const { scratchDir, log } = options
  const engine = await connectEngine(options.socket, signal)
  if (engine.info.remapped) {
    throw new NightshiftError(
      'NS_E_PLATFORM',
      `the engine at ${options.socket} remaps users (userns-remap), which is not supported`,
      { remedy: 'use an engine without userns-remap, or a rootless one' }
    )
  }
  const removed = await removeLeftovers(engine, options.node, signal)
  for (const task of removed) log(`Removed the container of ${task}, left by a node that was killed`)
  await removeLeftSelfTests(engine)
  const { user, owner } = userOf(engine)
  const areas = await openScratch(scratchDir, owner)
  const profile = engine.info.filters ? seccompProfile() : undefined
  const file = join(scratchDir, 'system-calls.json')
  // Docker takes the filter itself
  const isInFile = profile !== undefined && engine.info.name === 'podman'
  if (isInFile) await writeFile(file, profile)
  // Podman would give them a copy of this machine's
  const hosts = join(scratchDir, 'hosts')
  await writeFile(hosts, NETWORK_FILES['etc/hosts'])
  await chmod(hosts, 0o644)
  const store = new EngineImageStore(engine, scratchDir)
  return {
    engine,
    store,
    images: await TaskImages.open({ store, rules: options.rules, names: options.imageNames, dir: scratchDir, log }),
    areas,
    apps: containerApps(scratchDir, options.rules),
    appDirs: new EngineAppDirs(),
    inputs: join(scratchDir, 'inputs'),
    usage: new UsageReader(engine.info),
    sockets: new SocketLimits(engine.info),
    user,
    egress: options.egress ? await openEgress(engine, options) : undefined,
    systemCalls: isInFile ? file : profile,
    hosts,
    unguard: guardContainers(options.socket, options.mark)
  }
}

/** Releases the machine's resources. */
export async function closeWorkspace(workspace: Workspace): Promise<void> {
  workspace.images.close()
  workspace.unguard()
  await workspace.egress?.close()
}

const NOBODY: Owner = { uid: 65534, gid: 65534 }

/**
 * The user of all containers, and the owner of their results on the host. Under root it is `nobody`. Any other node
 * uses its own user, so that it can read and remove what tasks write; rootless Docker calls that user root inside
 * containers.
 */
function userOf(engine: ContainerEngine): { user: string; owner: Owner } {
  const uid = process.getuid?.() ?? 0
  const gid = process.getgid?.() ?? 0
  if (engine.info.rootless && engine.info.name === 'podman') return { user: '65534:65534', owner: { uid, gid } }
  if (engine.info.rootless) return { user: '0:0', owner: { uid, gid } }
  const owner = uid === 0 ? NOBODY : { uid, gid }
  return { user: `${owner.uid}:${owner.gid}`, owner }
}
