import { chmod, chown, mkdir, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { NightshiftError } from '../../model/errors.ts'
import type { ImageRules, OwnerRules } from '../../model/owner-rules.ts'
import { removeTree } from '../../fs/remove-tree.ts'
import { type Owner, ResultAreas } from '../result-area.ts'
import { seccompProfile } from '../sandbox/seccomp-profile.ts'
import { AppDirCache, makeTraversableDir } from '../task-dirs.ts'
import { EngineImageStore } from './engine-image-store.ts'
import { connectEngine, type ContainerEngine, guardContainers, removeLeftovers } from './engine.ts'
import { type Egress, type EgressOptions, openEgress } from './egress/egress-network.ts'
import { UNPACKED_IMAGES_DIR, CONTAINER_RESULTS_DIR, USER_CACHES_SUBDIR } from './directories.ts'
import { EngineAppDirs } from './image-app-dir.ts'
import { NETWORK_FILES } from './image-setup.ts'
import { SocketLimits } from './socket-limits.ts'
import { TaskImages } from './task-images.ts'
import { UsageReader } from './usage.ts'
import { removeStaleSelfTestImages } from './self-test.ts'

/**
 * Clears the scratch directory, except for images and caches, and creates the results directory.
 * @param group the only group allowed to traverse it
 */
export async function openScratch(
  dir: string,
  owner: Owner,
  { group, mayChange = true }: { readonly group?: number | undefined; readonly mayChange?: boolean } = {}
): Promise<ResultAreas> {
  await mkdir(dir, { recursive: true })
  // it may be a symlink to a world-readable disk, and the process list reveals task paths
  if (group !== undefined) await chown(dir, -1, group)
  await chmod(dir, group === undefined ? 0o700 : 0o710)
  for (const name of await readdir(dir))
    if (name !== UNPACKED_IMAGES_DIR && name !== USER_CACHES_SUBDIR) await removeTree(join(dir, name))
  const results = join(dir, CONTAINER_RESULTS_DIR)
  makeTraversableDir(results)
  return new ResultAreas(results, owner, { mayChange })
}

/**
 * App cache for containers. Unused apps are capped at half the image quota: they count towards the disk limit, and a
 * full worker accepts no task that would evict them.
 */
export function containerApps(dir: string, { quotaBytes }: ImageRules): AppDirCache {
  return new AppDirCache(join(dir, 'apps'), quotaBytes / 2)
}

/** An engine and the state shared by its tasks. */
export interface Workspace {
  readonly engine: ContainerEngine
  readonly images: TaskImages
  readonly store: Pick<EngineImageStore, 'whileCopied' | 'checkAnnotations'>
  readonly areas: ResultAreas
  readonly apps: AppDirCache
  readonly appDirs: EngineAppDirs
  readonly inputs: string
  readonly usage: UsageReader
  readonly sockets: SocketLimits
  /** `uid:gid` inside containers */
  readonly user: string
  /** undefined when no task may reach the internet */
  readonly egress: Egress | undefined
  /** seccomp profiles or their paths; undefined if the engine lacks seccomp */
  readonly systemCalls: { readonly plain: string; readonly withGpus: string } | undefined
  /** `/etc/hosts` for containers without a network */
  readonly hosts: string
  readonly stopWatchdog: () => void
}

interface WorkspaceOptions extends EgressOptions {
  readonly socket: string
  readonly node: string
  /** this process's mark; see `LABEL` */
  readonly mark: string
  readonly rules: ImageRules
  readonly imageNames?: () => OwnerRules['images'] | undefined
  readonly egress?: boolean
}

/** Connects to an engine and cleans up after crashed nodes. Throws NS_E_PLATFORM. */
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
  await removeStaleSelfTestImages(engine)
  const { user, owner } = userOf(engine)
  const areas = await openScratch(scratchDir, owner)
  // Podman takes a path, Docker the profile itself
  const profile = async (name: string, hasGpus: boolean): Promise<string> => {
    if (engine.info.name !== 'podman') return seccompProfile(hasGpus)
    await writeFile(join(scratchDir, name), seccompProfile(hasGpus))
    return join(scratchDir, name)
  }
  const systemCalls = engine.info.filters
    ? { plain: await profile('system-calls.json', false), withGpus: await profile('gpu-system-calls.json', true) }
    : undefined
  // Podman would otherwise expose a copy of the host's file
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
    egress: options.egress === true ? await openEgress(engine, options) : undefined,
    systemCalls,
    hosts,
    stopWatchdog: guardContainers(options.socket, options.mark)
  }
}

export async function closeWorkspace(workspace: Workspace): Promise<void> {
  workspace.images.close()
  workspace.stopWatchdog()
  await workspace.apps.assets.close()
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
