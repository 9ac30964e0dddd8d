import { spawn } from 'node:child_process'
import { existsSync, lstatSync, statSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import type { Socket } from 'node:net'
import { homedir } from 'node:os'
import { basename, isAbsolute, join } from 'node:path'
import { promisify } from 'node:util'
import Docker from 'dockerode'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { deadline } from '../../util/deadline.ts'
import { cancelledFailure, diskFull, type Failure, sandboxFailure, TaskFailure } from '../failures.ts'
import { endAllProcesses } from '../first-process.ts'
import { hasThreads, isAlive, markByIds, processFile, signalProcess } from '../processes.ts'

/** Properties of an engine that change how containers are created. */
export interface EngineInfo {
  readonly name: 'docker' | 'podman'
  readonly version: string
  readonly cgroupVersion: 1 | 2
  /** whether the kernel holds containers to their memory: a rootless engine may have no control groups */
  readonly limitsMemory: boolean
  readonly rootless: boolean
  /** whether the engine maps users of containers to other users of the host */
  readonly remapped: boolean
  /** whether containers are confined by SELinux labels */
  readonly selinux: boolean
  /** whether it can filter the system calls of containers */
  readonly filters: boolean
  /** whether each layer that it keeps has a copy of all below it */
  readonly copiesLayers: boolean
  readonly runtimes: readonly string[]
  readonly architecture: string
  /** where it keeps images; on this machine, unless it runs in a virtual one */
  readonly dataDir: string
  /** where they may be instead, if Docker leaves them to containerd: that does not follow it to another disk */
  readonly containerdDir?: string | undefined
}

export interface ContainerEngine {
  readonly socket: string
  readonly api: Docker
  readonly info: EngineInfo
  /** whether it starts containers of this runtime, or of its usual one, in a gVisor that ignores their filter */
  readonly isOpenGvisor: (runtime: string | undefined) => boolean
}

/** Longest wait for an engine's first answers, milliseconds. */
const ANSWER_MS = 10_000

/** The part of an engine's answer that is used here. */
interface InfoAnswer {
  readonly SecurityOptions?: readonly string[] | null
  /** an older Podman says it only here */
  readonly Rootless?: boolean
  readonly CgroupVersion?: string
  readonly CgroupDriver?: string
  readonly Driver?: string
  readonly DriverStatus?: readonly (readonly string[])[] | null
  readonly MemoryLimit?: boolean
  readonly Runtimes?: Readonly<Record<string, { readonly path?: string; readonly runtimeArgs?: readonly string[] }>>
  readonly DefaultRuntime?: string
  readonly DockerRootDir?: string
}

/** Connects to the engine behind a socket. Throws NS_E_PLATFORM when none answers. */
export async function connectEngine(socket: string, signal: AbortSignal): Promise<ContainerEngine> {
  // the library would prefer a host that DOCKER_HOST names
  const api = new Docker({ socketPath: socket, host: undefined, protocol: 'http' })
  const within = deadline(ANSWER_MS, signal)
  try {
    const [info, version] = await Promise.all([
      abortable(api.info() as Promise<InfoAnswer>, within),
      abortable(api.version(), within)
    ])
    const options = info.SecurityOptions ?? []
    const rootless = info.Rootless === true || options.some(option => option.includes('rootless'))
    const isRoot = process.getuid?.() === 0
    // a rootless Podman says that it does in any case, and may drop them without a word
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
        // in version 1 only root has `SocketLimits`
        limitsMemory: info.MemoryLimit === true && setsLimits && (info.CgroupVersion === '2' || isRoot),
        rootless,
        remapped: options.some(option => option.includes('userns')),
        selinux: options.some(option => option.includes('selinux')),
        filters: podman || options.some(option => option.includes('seccomp')),
        copiesLayers: info.Driver === 'vfs' || info.Driver === 'native',
        // Podman lists others too, but takes its usual one whatever a container asks for
        runtimes: podman ? [basename(info.DefaultRuntime ?? '')] : Object.keys(info.Runtimes ?? {}),
        architecture: String(version.Arch),
        dataDir: info.DockerRootDir ?? '',
        // a rootless one has its own
        containerdDir: usesContainerd && !rootless ? await containerdFolder() : undefined
      }
    }
  } catch (error) {
    signal.throwIfAborted()
    throw new NightshiftError('NS_E_PLATFORM', `no container engine answers at ${socket}: ${errorMessage(error)}`, {
      remedy: 'start Docker or Podman, or name its socket with --engine'
    })
  }
}

/** Where the containerd of this machine keeps images. Docker does not tell it. */
export async function containerdFolder(settingsFile = '/etc/containerd/config.toml'): Promise<string> {
  // sections have settings of the same name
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
  const named = env['DOCKER_HOST']
  if (named !== undefined && named !== '') return named.startsWith('unix://') ? [named.slice('unix://'.length)] : []
  const runtimeDir = env['XDG_RUNTIME_DIR'] ?? `/run/user/${uid}`
  return [
    '/var/run/docker.sock',
    '/run/podman/podman.sock',
    ...socketsBelow(runtimeDir, 'docker.sock', 'podman/podman.sock'),
    ...socketsBelow(homedir(), '.docker/run/docker.sock')
  ]
}

/** Some name /tmp, a folder in it, or nothing. Another user's socket there would get the secrets of apps. */
function socketsBelow(folder: string, ...names: readonly string[]): readonly string[] {
  try {
    const [link, place] = [lstatSync(folder), statSync(folder)]
    const isOwn = [link, place].every(({ uid }) => uid === 0 || uid === process.getuid?.())
    return isAbsolute(folder) && isOwn && (place.mode & 0o002) === 0 ? names.map(name => join(folder, name)) : []
  } catch {
    // another user may make it at any time
    return []
  }
}

/** Rejects as soon as `signal` aborts. The request behind `promise` still runs to its end. */
export async function abortable<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  signal.throwIfAborted()
  let onAbort: () => void = () => undefined
  const aborted = new Promise<never>((_, reject) => {
    onAbort = () => reject(signal.reason as Error)
    signal.addEventListener('abort', onAbort, { once: true })
  })
  try {
    return await Promise.race([promise, aborted])
  } finally {
    signal.removeEventListener('abort', onAbort)
    promise.catch(() => undefined)
  }
}

/** For what only Podman's own API can do or tell. */
export async function askPodman(
  by: { readonly modem: unknown },
  method: 'GET' | 'POST',
  path: string,
  options?: object
): Promise<unknown> {
  const modem = by.modem as { dial: (request: object, done: (error: Error | null, answer: unknown) => void) => void }
  const request = { method, path: `/v4.3.0/libpod/${path}`, options, statusCodes: { 200: true, 201: true } }
  return await promisify(modem.dial.bind(modem))(request)
}

/** Whether an error means that the engine does not answer, or stopped in the middle. */
export function engineIsGone(error: unknown): boolean {
  const { code, statusCode, message } = error as { code?: string; statusCode?: number; message?: string }
  if (statusCode !== undefined) return false
  return ['ECONNREFUSED', 'ENOENT', 'ECONNRESET', 'EPIPE'].includes(code ?? '') || /socket hang up/.test(message ?? '')
}

/** The HTTP status of an engine's answer; undefined for other errors. */
export function statusOf(error: unknown): number | undefined {
  return (error as { statusCode?: number }).statusCode
}

/** The failure of a task whose run threw `error`. */
export function failureOf(error: unknown, signal: AbortSignal): Failure {
  if (error instanceof TaskFailure) return error.failure
  if (signal.aborted) return cancelledFailure()
  if (engineIsGone(error)) return engineGone()
  if ((error as NodeJS.ErrnoException).code === 'ENOSPC') return diskFull(0)
  return sandboxFailure(errorMessage(error))
}

export function engineGone(): Failure {
  return {
    failureClass: 'node',
    code: 'ENGINE_GONE',
    message: 'the container engine of this machine stopped answering while the task ran'
  }
}

export const LABEL = {
  /** id of the container's node */
  node: 'nightshift.node',
  /** mark of that node's process, which tells whether it still runs */
  process: 'nightshift.process',
  task: 'nightshift.task'
} as const

/**
 * Removes containers that a killed node left: all of this node, which must run none now, and those of any node whose
 * process is gone. Returns the ids of their tasks.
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
 * The library would repeat the whole description in the address of its request. That is long, and engines write it to
 * their logs, with the keys that an app is given.
 */
export async function createContainer(
  engine: ContainerEngine,
  spec: Docker.ContainerCreateOptions
): Promise<Docker.Container> {
  return await engine.api.createContainer({ _query: {}, _body: spec } as Docker.ContainerCreateOptions)
}

/** The mark of the first process of a container; undefined where that has ended, or is out of this node's reach. */
export async function firstProcessOf(container: Docker.Container): Promise<string | undefined> {
  const pid = (await container.inspect().catch(() => undefined))?.State.Pid ?? 0
  const [, parent = 0] = /\nPPid:\t(\d+)/.exec((await processFile(pid, 'status')) ?? '') ?? []
  // an engine in a virtual machine has other processes than this node
  const isHere = (await processFile(parent, 'cmdline'))?.includes(container.id) === true
  return isHere && signalProcess(pid, 0) ? markByIds(pid) : undefined
}

/** A container that is paused does not end, however often it is killed. */
const KILLING_MS = 30_000

/**
 * Kills the processes of a container. Runtimes kill only the first one, and not even that once an app has ended its
 * first thread: they take the container for ended then, so it would run on for good.
 */
export async function killProcesses(container: Docker.Container): Promise<void> {
  const first = await firstProcessOf(container)
  if (first !== undefined) await endAllProcesses(first, deadline(KILLING_MS)).catch(() => undefined)
}

/** Podman fails to remove a container that is just ending. A paused one may not end before it is removed. */
const ENDING_MS = 1000

/**
 * Removes a container with its volumes, and resolves once nothing of it runs. One that is gone already is no error.
 * @param signal ends the wait: an app can have the kernel take minutes to close its files
 */
export async function removeContainer(engine: ContainerEngine, id: string, signal: AbortSignal): Promise<void> {
  const container = engine.api.getContainer(id)
  const first = await firstProcessOf(container)
  const over = new AbortController()
  const ended = first === undefined ? undefined : endAllProcesses(first, over.signal).catch(() => undefined)
  try {
    if (ended !== undefined) await abortable(container.wait(), deadline(ENDING_MS)).catch(() => undefined)
    await removeFromEngine(container).catch(async () => {
      // an engine does not wait for a slow end
      await abortable(Promise.allSettled([container.wait()]), signal)
      await removeFromEngine(container)
    })
    // Podman forgets one that has not ended, which could still put links into the folders that are removed next
    if (first !== undefined && hasThreads(first)) await abortable(Promise.resolve(ended), signal)
  } finally {
    over.abort()
  }
}

async function removeFromEngine(container: Docker.Container): Promise<void> {
  try {
    await container.remove({ force: true, v: true })
  } catch (error) {
    const status = statusOf(error)
    // 404: it is gone; 409: it is being removed
    if (status !== 404 && status !== 409) throw error
  }
}

/** Removes all containers with a label, as `removeContainer` does. It needs nothing but Node, as the node is gone. */
const REMOVE = `
const [socketPath, filters] = process.argv.slice(1)
const ask = (method, path, then = () => {}) => {
  let text = ''
  require('node:http')
    .request({ socketPath, method, path }, answer =>
      answer.on('data', part => (text += part)).on('end', () => then(text)))
    .end()
}
const fs = require('node:fs')
const read = (pid, file) => fs.readFileSync('/proc/' + pid + '/' + file, 'utf8')
const kill = pid => {
  try {
    process.kill(pid, 'SIGKILL')
    for (const thread of fs.readdirSync('/proc/' + pid + '/task'))
      for (const child of read(pid, 'task/' + thread + '/children').match(/[0-9]+/g) ?? []) kill(Number(child))
  } catch {}
}
ask('GET', '/containers/json?all=1&filters=' + encodeURIComponent(filters), text => {
  for (const { Id } of JSON.parse(text))
    ask('GET', '/containers/' + Id + '/json', text => {
      try {
        const { Pid } = JSON.parse(text).State
        const [, parent] = /\\nPPid:.([0-9]+)/.exec(read(Pid, 'status'))
        if (read(parent, 'cmdline').includes(Id)) kill(Pid)
      } catch {}
      setTimeout(ask, ${ENDING_MS}, 'DELETE', '/containers/' + Id + '?force=1&v=1')
    })
})`

/**
 * Removes the containers of this process as soon as it is killed: an engine would run them on, past all deadlines,
 * until a node starts here again. A shell waits for that at the end of a pipe, which takes no time and little memory.
 * @param mark of this process, see `LABEL`
 * @returns what ends the watch, once there are no containers
 */
export function guardContainers(socket: string, mark: string): () => void {
  const filters = JSON.stringify({ label: [`${LABEL.process}=${mark}`] })
  const child = spawn('/bin/sh', ['-c', 'read end; exec "$@"', 'sh', process.execPath, '-e', REMOVE, socket, filters], {
    stdio: ['pipe', 'ignore', 'ignore'],
    // what ends a group of processes, such as Ctrl-C, must not end it with the node
    detached: true
  })
  // without it the next start of a node removes them
  child.on('error', () => undefined)
  child.unref()
  ;(child.stdin as Socket | null)?.unref()
  return () => {
    child.kill('SIGKILL')
  }
}
