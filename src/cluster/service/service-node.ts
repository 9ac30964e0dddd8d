import { readFile, realpath } from 'node:fs/promises'
import { resolve } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { ApiClient } from '../../sdk/client/api-client.ts'
import { readEndpoint } from '../../server/api/endpoint.ts'
import { lastErrorIn } from '../node-process.ts'
import { dataFolder } from '../../util/paths.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { managerHere, programOutput, type ServiceManager, type ServiceState } from './manager.ts'
import { type ServiceRole, ROLES } from './unit-files.ts'

/** Why a service is not running. */
interface Trouble {
  readonly kind: 'trouble'
  readonly why: string
  readonly remedy: string
}

export type StartOutcome =
  | { readonly kind: 'runs'; readonly pid: number }
  /** still starting: neither failed nor responding */
  | { readonly kind: 'starts' }
  | Trouble

/** The content of a service's file; undefined when it is not installed. */
export async function installedFile(manager: ServiceManager, role: ServiceRole): Promise<string | undefined> {
  return await readFile(manager.file(role), 'utf8').catch(() => undefined)
}

/** Drains the node, and removes its service. */
export async function removeService(manager: ServiceManager, role: ServiceRole): Promise<void> {
  await manager.check()
  await manager.disable(role)
  await removeFile(manager.file(role))
  await manager.forget()
}

export function dataFolderIn(command: readonly string[], role: ServiceRole): string {
  const given = command.find((word, i) => command[i - 1] === '--data' || word.startsWith('--data='))
  return given?.replace(/^--data=/, '') ?? dataFolder(role)
}

/** Detects a node other than the service's own running on its data directory. */
export async function otherHolder(
  role: ServiceRole,
  dataDir: string,
  { pid }: Pick<ServiceState, 'pid'>
): Promise<Trouble | undefined> {
  const endpoint = await readEndpoint(dataDir).catch(() => undefined)
  if (endpoint === undefined || endpoint.pid === pid) return undefined
  // The endpoint file may be stale after a crash.
  const answers = await new ApiClient(endpoint, 'node').get('/v1/computing/status').then(
    () => true,
    () => false
  )
  if (!answers) return undefined
  const who = endpoint.pid === undefined ? 'another process' : `process ${endpoint.pid}`
  return {
    kind: 'trouble',
    why: `${who} runs a ${role} on ${dataDir} already, started by hand or by another service`,
    remedy:
      `end it${endpoint.pid === undefined ? '' : `, with Ctrl-C in its terminal or "kill ${endpoint.pid}"`}; ` +
      `then "nightshift service start ${role}"`
  }
}

/** Startup timeout. The first start also prepares the sandboxes. */
const START_MS = 60_000
const LOOK_MS = 250

/** Starts a service, and waits until its node answers or has failed. */
export async function startService(manager: ServiceManager, role: ServiceRole, dataDir: string): Promise<StartOutcome> {
  const held = await otherHolder(role, dataDir, await manager.state(role))
  if (held !== undefined) return held
  await manager.restart(role)
  const before = await manager.state(role)
  for (const end = Date.now() + START_MS; Date.now() < end; await delay(LOOK_MS)) {
    const state = await manager.state(role)
    const endpoint = await readEndpoint(dataDir).catch(() => undefined)
    if (state.pid !== undefined && endpoint?.pid === state.pid) return { kind: 'runs', pid: state.pid }
    if (state.failed || state.restarts > before.restarts) return await troubleOf(manager, role)
  }
  return { kind: 'starts' }
}

/** Log lines searched for the cause of a failure. */
const LOOKED_AT = 200

/** The last error in the service's log. */
export async function troubleOf(manager: ServiceManager, role: ServiceRole): Promise<Trouble> {
  const log = await programOutput(...manager.logs(role, LOOKED_AT, false)).catch(() => '')
  const last = lastErrorIn(log)
  return {
    kind: 'trouble',
    why: last === undefined ? 'its log has no reason' : `${last.code}: ${last.message}`,
    remedy: last?.remedy ?? `see "nightshift service logs ${role}"`
  }
}

/** The service manager, if a service is installed for this data directory. */
export async function managerOf(role: ServiceRole, dataDir: string): Promise<ServiceManager | undefined> {
  let manager: ServiceManager
  try {
    manager = managerHere()
  } catch {
    // without a service manager there are no services
    return undefined
  }
  const text = await installedFile(manager, role)
  if (text === undefined) return undefined
  const place = async (dir: string): Promise<string> => await realpath(dir).catch(() => resolve(dir))
  return (await place(dataFolderIn(manager.command(text), role))) === (await place(dataDir)) ? manager : undefined
}

/** The role of the installed service that would run the node of this data folder, if it is not running. */
export async function stoppedServiceOf(dataDir: string): Promise<ServiceRole | undefined> {
  for (const role of ROLES) {
    const state = await (await managerOf(role, dataDir))?.state(role).catch(() => undefined)
    if (state !== undefined) return state.active ? undefined : role
  }
  return undefined
}
