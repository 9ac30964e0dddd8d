import { spawn } from 'node:child_process'
import { existsSync, lstatSync, statSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import type { Socket } from 'node:net'
import { cpus, homedir } from 'node:os'
import { basename, isAbsolute, join } from 'node:path'
import { promisify } from 'node:util'
import Docker from 'dockerode'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { abortable, deadline } from '../../util/deadline.ts'
import { cancelledFailure, diskFull, type Failure, nodeFailure, sandboxFailure, TaskFailure } from '../failures.ts'
import { endAllProcesses } from '../first-process.ts'
import { hasThreads, isAlive, markByNsPids, processFile, signalProcess } from '../processes.ts'
import { removeOrphans } from './cleanup-program.ts'
import { callSource } from '../../util/call-source.ts'

/** Properties of an engine that change how containers are created. */
export interface EngineInfo {
  readonly name: 'docker' | 'podman'
  readonly version: string
  readonly cgroupVersion: 1 | 2
  /** whether memory limits are enforced; a rootless engine may lack cgroups */
  readonly limitsMemory: boolean
  /** whether it has the cpuset controller, which systemd does not delegate to users, for this machine's CPUs */
  readonly pinsCpus?: boolean
  readonly rootless: boolean
  /** whether userns-remap is enabled */
  readonly remapped: boolean
  /** whether containers are confined by SELinux labels */
  readonly selinux: boolean
  /** whether seccomp is supported */
  readonly filters: boolean
  /** whether the storage driver copies all lower layers into each layer */
  readonly copiesLayers: boolean
  readonly runtimes: readonly string[]
  readonly architecture: string
  /** image storage; a local path unless the engine runs in a VM */
  readonly dataDir: string
  /** set if Docker uses containerd's image store, which does not move with Docker's data root */
  readonly containerdDir?: string | undefined
  /** whether Docker keeps its images in the containerd store */
  readonly usesContainerd?: boolean
}

export interface ContainerEngine {
  readonly socket: string
  readonly api: Docker
  readonly info: EngineInfo
  /** whether this runtime, or the default one, is a gVisor that ignores seccomp profiles */
  readonly isOpenGvisor: (runtime: string | undefined) => boolean
}

/** Podman queries the package manager to answer `/info`, which can take over 10 s on a busy machine. */
const CONNECT_TIMEOUT_MS = 30_000

/** The fields we use from the `/info` response. */
interface InfoResponse {
  readonly SecurityOptions?: readonly string[] | null
  /** older Podman reports it only here */
  readonly Rootless?: boolean
  readonly CgroupVersion?: string
  readonly CgroupDriver?: string
  readonly Driver?: string
  readonly DriverStatus?: readonly (readonly string[])[] | null
  readonly MemoryLimit?: boolean
  readonly CPUSet?: boolean
  readonly NCPU?: number
  readonly Runtimes?: Readonly<Record<string, { readonly path?: string; readonly runtimeArgs?: readonly string[] }>>
  readonly DefaultRuntime?: string
  readonly DockerRootDir?: string
}

/** Connects to an engine's socket. Throws NS_E_PLATFORM if it does not respond. */
export async function connectEngine(socket: string, signal = new AbortController().signal): Promise<ContainerEngine> {
  // unset `host`, or dockerode would prefer DOCKER_HOST
  const api = new Docker({ socketPath: socket, host: undefined, protocol: 'http' })
  const within = deadline(CONNECT_TIMEOUT_MS, signal)
  try {
    const [info, version] = await Promise.all([
      abortable(api.info() as Promise<InfoResponse>, within),
      abortable(api.version(), within)
    ])
    const options = info.SecurityOptions ?? []
    const rootless = info.Rootless === true || options.some(option => option.includes('rootless'))
    const isRoot = process.getuid?.() === 0
    // rootless Podman always claims support for limits, but may silently drop them
    const setsLimits = !rootless || (info.CgroupVersion === '2' && info.CgroupDriver === 'systemd')
    const podman = (version.Components ?? []).some((part: { Name: string }) => /podman/i.test(part.Name))
    const usesContainerd = (info.DriverStatus ?? []).flat().includes('io.containerd.snapshotter.v1')
    return {
      socket,
      api,
      isOpenGvisor: (runtime = info.DefaultRuntime ?? '') => {
        const { path = '', runtimeArgs = [] } = info.Runtimes?.[runtime] ?? {}
        return (
          /runsc|gvisor/i.test(`${runtime} ${path}`) && !runtimeArgs.some(it => /^--?oci-seccomp(=true)?$/.test(it))
        )
      },
      info: {
        name: podman ? 'podman' : 'docker',
        version: String(version.Version),
        cgroupVersion: info.CgroupVersion === '2' ? 2 : 1,
        // on cgroup v1, `SocketLimits` requires root
        limitsMemory: info.MemoryLimit === true && setsLimits && (info.CgroupVersion === '2' || isRoot),
        pinsCpus: info.CPUSet === true && !rootless && process.platform === 'linux' && info.NCPU === cpus().length,
        rootless,
        remapped: options.some(option => option.includes('userns')),
        selinux: options.some(option => option.includes('selinux')),
        filters: podman || options.some(option => option.includes('seccomp')),
        copiesLayers: info.Driver === 'vfs' || info.Driver === 'native',
        // Podman lists several runtimes but always uses its default
        runtimes: podman ? [basename(info.DefaultRuntime ?? '')] : Object.keys(info.Runtimes ?? {}),
        architecture: String(version.Arch),
        dataDir: info.DockerRootDir ?? '',
        // rootless Docker runs its own containerd
        usesContainerd,
        containerdDir: usesContainerd && !rootless ? await containerdRootDir() : undefined
      }
    }
  } catch (error) {
    signal.throwIfAborted()
    throw new NightshiftError('NS_E_PLATFORM', `no container engine answers at ${socket}: ${errorMessage(error)}`, {
      remedy: 'start Docker or Podman, or name its socket with --engine'
    })
  }
}

/** Reads containerd's root directory, which Docker does not report. */
export async function containerdRootDir(settingsFile = '/etc/containerd/config.toml'): Promise<string> {
  // top level only: sections have `root` keys too
  const [top = ''] = (await readFile(settingsFile, 'utf8').catch(() => '')).split(/^[ \t]*\[/m)
  return /^[ \t]*root *= *(["'])(\/.*?)\1/m.exec(top)?.[2] ?? '/var/lib/containerd'
}

/** The first socket that exists; undefined without one. */
export function findSocket(env: NodeJS.ProcessEnv = process.env): string | undefined {
  return socketCandidates(env).find(path => existsSync(path))
}

/** Where an engine's socket may be: DOCKER_HOST alone when it is set, else Docker's, Podman's and rootless ones. */
export function socketCandidates(
  env: NodeJS.ProcessEnv = process.env,
  uid: number = process.getuid?.() ?? 0
): readonly string[] {
  const dockerHost = env['DOCKER_HOST']
  if (dockerHost !== undefined && dockerHost !== '')
    return dockerHost.startsWith('unix://') ? [dockerHost.slice('unix://'.length)] : []
  const runtimeDir = env['XDG_RUNTIME_DIR'] ?? `/run/user/${uid}`
  return [
    '/var/run/docker.sock',
    '/run/podman/podman.sock',
    ...socketsBelow(runtimeDir, 'docker.sock', 'podman/podman.sock'),
    ...socketsBelow(homedir(), '.docker/run/docker.sock')
  ]
}

/** HOME or XDG_RUNTIME_DIR may be empty or in /tmp, where another user's socket would receive app secrets. */
function socketsBelow(dir: string, ...names: readonly string[]): readonly string[] {
  try {
    const [link, target] = [lstatSync(dir), statSync(dir)]
    const isOwn = [link, target].every(({ uid }) => uid === 0 || uid === process.getuid?.())
    return isAbsolute(dir) && isOwn && (target.mode & 0o002) === 0 ? names.map(name => join(dir, name)) : []
  } catch {
    // another user could create the missing directory at any time
    return []
  }
}

/** Calls Podman's native libpod API. */
export async function libpodRequest(
  by: { readonly modem: unknown },
  method: 'GET' | 'POST',
  path: string,
  options?: object
): Promise<unknown> {
  const modem = by.modem as { dial: (request: object, done: (error: Error | null, response: unknown) => void) => void }
  const request = { method, path: `/v4.3.0/libpod/${path}`, options, statusCodes: { 200: true, 201: true } }
  return await promisify(modem.dial.bind(modem))(request)
}

/** Whether the engine is unreachable or dropped the connection. */
export function engineIsGone(error: unknown): boolean {
  const { code, statusCode, message } = error as { code?: string; statusCode?: number; message?: string }
  if (statusCode !== undefined) return false
  return ['ECONNREFUSED', 'ENOENT', 'ECONNRESET', 'EPIPE'].includes(code ?? '') || /socket hang up/.test(message ?? '')
}

/** HTTP status of an engine error response; undefined for other errors. */
export function statusOf(error: unknown): number | undefined {
  return (error as { statusCode?: number }).statusCode
}

/** A rejection handler that turns these statuses into undefined, and rethrows any other error. */
export function ignoreStatus(...statuses: readonly number[]): (error: unknown) => undefined {
  return error => {
    if (!statuses.includes(statusOf(error) ?? 0)) throw error
  }
}

export function failureOf(error: unknown, signal: AbortSignal): Failure {
  if (error instanceof TaskFailure) return error.failure
  if (signal.aborted) return cancelledFailure()
  if (engineIsGone(error)) return engineGone()
  if ((error as NodeJS.ErrnoException).code === 'ENOSPC') return diskFull(0)
  return sandboxFailure(errorMessage(error))
}

export function engineGone(): Failure {
  return nodeFailure('ENGINE_GONE', 'the container engine of this machine stopped answering while the task ran')
}

export const LABEL = {
  /** id of the container's node */
  node: 'nightshift.node',
  /** the node's process mark, for liveness checks */
  process: 'nightshift.process',
  task: 'nightshift.task'
} as const

/**
 * Removes orphaned containers: all of this node's (it must be running none) and those of dead nodes. Returns their
 * task ids.
 */
export async function removeLeftovers(
  engine: ContainerEngine,
  node: string,
  signal: AbortSignal
): Promise<readonly string[]> {
  const found = await engine.api.listContainers({ all: true, filters: { label: [LABEL.node] } })
  const removed: string[] = []
  for (const { Id, Labels } of found) {
    if (Labels[LABEL.node] !== node && isAlive(Labels[LABEL.process] ?? '')) continue
    await removeContainer(engine, Id, signal)
    removed.push(Labels[LABEL.task] ?? Id.slice(0, 12))
  }
  return removed
}

/**
 * Sends the spec in the body only. dockerode would repeat it in the query string, which engines log, app secrets
 * included.
 */
export async function createContainer(
  engine: ContainerEngine,
  spec: Docker.ContainerCreateOptions
): Promise<Docker.Container> {
  return await engine.api.createContainer({ _query: {}, _body: spec } as Docker.ContainerCreateOptions)
}

/** Process mark of a container's PID 1; undefined if it has exited or this node cannot signal it. */
export async function containerInitMark(container: Docker.Container): Promise<string | undefined> {
  const pid = (await container.inspect().catch(() => undefined))?.State.Pid ?? 0
  const [, parent = 0] = /\nPPid:\t(\d+)/.exec((await processFile(pid, 'status')) ?? '') ?? []
  // the pid is meaningless here if the engine runs in a VM
  const isHere = (await processFile(parent, 'cmdline'))?.includes(container.id) === true
  return isHere && signalProcess(pid, 0) ? markByNsPids(pid) : undefined
}

/** A paused container does not exit on SIGKILL. */
const KILL_TIMEOUT_MS = 30_000

/**
 * Kills all of a container's processes. Runtimes kill only PID 1, and skip even that if its main thread has exited, so
 * the container would run indefinitely.
 */
export async function killProcesses(container: Docker.Container): Promise<void> {
  const first = await containerInitMark(container)
  if (first !== undefined) await endAllProcesses(first, deadline(KILL_TIMEOUT_MS)).catch(() => undefined)
}

/** Bounded wait for exit: Podman cannot remove an exiting container, but a paused one may exit only on removal. */
const EXIT_WAIT_MS = 1000

/**
 * Removes a container and its volumes, and waits for all its processes to exit. Idempotent.
 * @param signal aborts the wait; an app can make closing its files take minutes
 */
export async function removeContainer(engine: ContainerEngine, id: string, signal: AbortSignal): Promise<void> {
  const container = engine.api.getContainer(id)
  const first = await containerInitMark(container)
  const over = new AbortController()
  const ended = first === undefined ? undefined : endAllProcesses(first, over.signal).catch(() => undefined)
  try {
    if (ended !== undefined) await abortable(container.wait(), deadline(EXIT_WAIT_MS)).catch(() => undefined)
    await removeFromEngine(container).catch(async () => {
      // engines time out on a slow exit
      await abortable(Promise.allSettled([container.wait()]), signal)
      await removeFromEngine(container)
    })
    // Podman may drop a live container, which could plant symlinks in the directories removed next
    if (first !== undefined && hasThreads(first)) await abortable(Promise.resolve(ended), signal)
  } finally {
    over.abort()
  }
}

async function removeFromEngine(container: Docker.Container): Promise<void> {
  // 404: it is gone; 409: it is being removed
  await container.remove({ force: true, v: true }).catch(ignoreStatus(404, 409))
}

/**
 * Starts a watchdog that removes this process's containers if it dies; they would otherwise outlive every deadline
 * until a node restarts. The watchdog is a shell blocked on a pipe, so it costs almost nothing.
 * @param mark this process's mark; see `LABEL`
 * @returns a function that stops the watchdog; call it once no containers remain
 */
export function guardContainers(socket: string, mark: string): () => void {
  const filters = JSON.stringify({ label: [`${LABEL.process}=${mark}`] })
  const args = [
    '-c',
    'read end; exec "$@"',
    'sh',
    process.execPath,
    '-e',
    callSource(removeOrphans, socket, filters, EXIT_WAIT_MS)
  ]
  // detached: it must survive signals to the node's process group, such as Ctrl-C
  const child = spawn('/bin/sh', args, { stdio: ['pipe', 'ignore', 'ignore'], detached: true })
  // without the watchdog, the next node start cleans up
  child.on('error', () => undefined)
  child.unref()
  ;(child.stdin as Socket | null)?.unref()
  return () => {
    child.kill('SIGKILL')
  }
}
