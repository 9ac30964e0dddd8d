import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync } from 'node:fs'
import { mkdir, readFile, stat } from 'node:fs/promises'
import { dirname, isAbsolute } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { ApiClient } from '../sdk/client/api-client.ts'
import { type Endpoint, readEndpoint } from '../api/endpoint.ts'
import { processesOf, processCmdline } from '../runtime/processes.ts'
import { type ErrorCode, errorMessage, NightshiftError } from '../model/errors.ts'
import { deadline } from '../util/deadline.ts'
import { requireDatabaseSpace } from '../fs/disk-reserve.ts'
import { builtProgram } from '../util/program-files.ts'
import { logOf } from '../node/log-rotation.ts'
import { orUndefined } from '../util/fallible.ts'
import { runFile } from '../util/run-file.ts'

export interface NodeProcess {
  readonly pid: number
  readonly peerId: string
  readonly addresses: readonly string[]
  readonly dataDir: string
}

export interface StartedProcess extends NodeProcess {
  /** the workers of a pooled process */
  readonly crew?: readonly NodeProcess[]
}

/** IPC message sent once a process's nodes are ready. */
interface Ready {
  readonly peerId: string
  readonly addresses: string[]
  readonly crew?: readonly Omit<NodeProcess, 'pid'>[]
}

/** Generous, because a coordinator replays its whole ledger at startup. */
const START_TIMEOUT_MS = 120_000
const LOG_TAIL_CHARS = 2000

interface StartOptions {
  readonly dataDir: string
  readonly logFile: string
  readonly owned: boolean
  readonly signal?: AbortSignal
  /** a worker loads its code at once, but reads its settings only when this has resolved */
  readonly after?: Promise<unknown>
}

/**
 * Spawns `nightshift <args>` and waits until it is ready. An `owned` node exits with this process, even after SIGKILL;
 * any other outlives it.
 * @throws NS_E_CLUSTER with the log tail if it fails to start, or NS_E_DISK
 */
export async function startNodeProcess(
  args: readonly string[],
  { dataDir, logFile, owned, signal: stop, after }: StartOptions
): Promise<StartedProcess> {
  await mkdir(dirname(logFile), { recursive: true })
  // Fail here: the node would wait for space and report that only in its log.
  await requireDatabaseSpace(dirname(logFile))
  const log = openSync(logFile, 'a', 0o600)
  const flags = [...(owned ? ['--exit-with-parent'] : []), ...(after === undefined ? [] : ['--wait-for-parent'])]
  const child = spawn(process.execPath, [builtProgram('cli/main.js'), ...args, '--data', dataDir, ...flags], {
    stdio: ['ignore', log, log, 'ipc'],
    detached: true
  })
  closeSync(log)
  const waiting = new AbortController()
  // a failure to send means that it has exited, which is reported below
  after?.then(
    () => child.send('start', () => undefined),
    () => waiting.abort()
  )
  const signal = deadline(START_TIMEOUT_MS, waiting.signal, ...(stop === undefined ? [] : [stop]))
  try {
    const [ready] = await Promise.race([
      once(child, 'message', { signal }) as Promise<[Ready]>,
      once(child, 'exit', { signal }).then(([code]) => {
        throw new Error(`it ended with ${String(code)}`)
      })
    ])
    child.unref()
    if (owned) child.channel?.unref()
    else child.disconnect()
    const pid = child.pid as number
    const { peerId, addresses, crew } = ready
    return { pid, peerId, addresses, dataDir, crew: crew?.map(worker => ({ pid, ...worker })) }
  } catch (error) {
    if (child.pid !== undefined && child.kill('SIGKILL')) await once(child, 'exit')
    stop?.throwIfAborted()
    const isLate = signal.aborted && !waiting.signal.aborted
    const why = isLate
      ? `it was not ready after ${START_TIMEOUT_MS / 1000} s; the machine may be overloaded`
      : errorMessage(error)
    throw new NightshiftError('NS_E_CLUSTER', `a node did not come up: ${why}${await logTail(logFile)}`, {
      cause: error
    })
  } finally {
    waiting.abort()
  }
}

/** The tail of a node's log, as a suffix for an error message. */
export async function logTail(logFile: string): Promise<string> {
  const tail = (await readFile(logFile, 'utf8').catch(() => '')).slice(-LOG_TAIL_CHARS)
  return tail === '' ? '' : `; its log ends with\n${tail}`
}

/** Whether the process exists and its arguments name the node's data directory, or that of its worker pool. */
export async function nodeIsRunning(node: Pick<NodeProcess, 'pid' | 'dataDir'>): Promise<boolean> {
  // These may come from an untrusted file: pid -1 signals every process, and "" matches every argv.
  if (!(node.pid > 0) || node.dataDir === '') return false
  if (orUndefined(() => process.kill(node.pid, 0)) === undefined) return false
  const argv = await argvOf(node.pid)
  // Likewise, a forged dataDir must not match an unrelated process by its argv[0].
  if (!argv.includes('--data')) return false
  return argv.includes(node.dataDir) || (argv.includes('--crew') && argv.includes(dirname(node.dataDir)))
}

/** A process's arguments, used to detect pid reuse. */
async function argvOf(pid: number): Promise<{ readonly includes: (word: string) => boolean }> {
  if (process.platform === 'linux') return await processCmdline(pid)
  const list = runFile('ps', ['-ww', '-o', 'args=', '-p', String(pid)])
  return (await list.catch(() => undefined))?.stdout ?? ''
}

/** Waits for all promises, even after one has failed. Then throws the first error, if there is one. */
export async function waitForAll<T>(promises: readonly Promise<T>[]): Promise<readonly T[]> {
  await Promise.allSettled(promises)
  return await Promise.all(promises)
}

const DEFAULT_GRACE_MS = 10_000
/** Time allowed after each escalation: the second SIGTERM, then SIGKILL. */
const STOP_MS = 10_000

/**
 * Stops a node gracefully, escalating to SIGKILL. Never signals a process that is not this node.
 * @param graceMs time allowed for draining
 */
export async function stopNodeProcess(
  node: Pick<NodeProcess, 'pid' | 'dataDir'>,
  graceMs = DEFAULT_GRACE_MS
): Promise<void> {
  for (const [signal, ms] of [
    ['SIGTERM', graceMs],
    ['SIGTERM', STOP_MS],
    ['SIGKILL', STOP_MS]
  ] as const) {
    if (!(await nodeIsRunning(node))) return
    // It may have exited already. The final check reports EPERM.
    orUndefined(() => process.kill(node.pid, signal))
    const end = Date.now() + ms
    while (Date.now() < end && (await nodeIsRunning(node))) await delay(20)
  }
  if (await nodeIsRunning(node))
    throw new NightshiftError('NS_E_CLUSTER', `process ${node.pid} does not end`, { remedy: `kill -9 ${node.pid}` })
}

type Role = 'coordinator' | 'worker'

/** Time allowed for a stopping worker to drain. */
const DRAIN_GRACE_MS = 30_000

/** The endpoint of the node on this data directory, however it was started. Undefined if none responds. */
export async function runningNode(role: Role, dataDir: string): Promise<Endpoint | undefined> {
  const endpoint = await readEndpoint(dataDir)
  return endpoint !== undefined && (await isAnswering(endpoint, role)) ? endpoint : undefined
}

/** An endpoint file may be stale after a crash. */
export async function isAnswering(endpoint: Endpoint, role?: Role): Promise<boolean> {
  return (await new ApiClient(endpoint, role).get('/v1/computing/status').catch(() => undefined)) !== undefined
}

/**
 * Starts a detached node, configured from its data directory.
 * @throws the error that the node exited with
 */
export async function startBackgroundNode(
  role: Role,
  dataDir: string,
  options: Pick<StartOptions, 'after' | 'signal'> = {}
): Promise<StartedProcess> {
  const logFile = logOf(dataDir)
  try {
    return await startNodeProcess([role, '--log-format', 'text'], { ...options, dataDir, logFile, owned: false })
  } catch (error) {
    const last = lastErrorIn(errorMessage(error))
    throw last === undefined ? error : new NightshiftError(last.code as ErrorCode, last.message, last)
  }
}

/** Whether the node of this data directory was started by `startBackgroundNode`, as its log file shows. Linux only. */
export async function isDetachedNode(dataDir: string): Promise<boolean> {
  const pid = (await readEndpoint(dataDir).catch(() => undefined))?.pid
  if (pid === undefined) return false
  const paths = [`/proc/${pid}/fd/2`, logOf(dataDir)]
  const [stderr, log] = await Promise.all(paths.map(async path => await stat(path).catch(() => undefined)))
  return stderr !== undefined && stderr.dev === log?.dev && stderr.ino === log.ino
}

/** The last error that a node printed, with its remedy; undefined when the log has none. */
export function lastErrorIn(
  log: string
): { readonly code: string; readonly message: string; readonly remedy?: string } | undefined {
  const found = [...log.matchAll(/^error (NS_E_\w+): (.*)(?:\n\s*what to do: (.*))?$/gm)].at(-1)
  return found === undefined ? undefined : { code: found[1] ?? '', message: found[2] ?? '', remedy: found[3] }
}

/**
 * Gracefully stops a node started by `startBackgroundNode`. False if none is running.
 * @throws NS_E_CLUSTER if it was started another way
 */
export async function stopBackgroundNode(role: Role, dataDir: string): Promise<boolean> {
  const pid =
    (await findBackgroundNode(role, dataDir)) ?? (await runningNode(role, dataDir).catch(() => undefined))?.pid
  if (pid === undefined) return false
  if (!(await nodeIsRunning({ pid, dataDir })))
    throw new NightshiftError('NS_E_CLUSTER', `the ${role} of this machine was started in a terminal: process ${pid}`, {
      remedy: `end it there with Ctrl-C, or with "kill ${pid}"`
    })
  await stopNodeProcess({ pid, dataDir }, DRAIN_GRACE_MS)
  return true
}

export async function stopNodeAt(dataDir: string): Promise<Role | undefined> {
  const pid = (await readEndpoint(dataDir).catch(() => undefined))?.pid
  const isWorker = pid !== undefined && (await argvOf(pid)).includes('worker')
  // an endpoint answers for either role, so the likelier one comes first
  const roles: readonly Role[] = isWorker ? ['worker', 'coordinator'] : ['coordinator', 'worker']
  for (const role of roles) if (await stopBackgroundNode(role, dataDir)) return role
  return undefined
}

/** Finds a node by its command line, so also one that hangs or whose files are unreadable. Linux only. */
async function findBackgroundNode(role: Role, dataDir: string): Promise<number | undefined> {
  // A relative path is ambiguous across working directories.
  if (!isAbsolute(dataDir)) return undefined
  const inodeFor = async (pid: number): Promise<string> =>
    await stat(`/proc/${pid}/root${dataDir}`).then(
      ({ dev, ino }) => `${dev}:${ino}`,
      () => `unknown to ${pid}`
    )
  for (const pid of await processesOf([Number(process.getuid?.())])) {
    const [, program = '', command, ...args] = await processCmdline(pid)
    const isNode = program.endsWith('/cli/main.js') && command === role && args[args.indexOf('--data') + 1] === dataDir
    // Compare inodes: the same path inside a container is a different node.
    if (isNode && (await inodeFor(pid)) === (await inodeFor(process.pid))) return pid
  }
  return undefined
}
