import { existsSync } from 'node:fs'
import { readFile, realpath } from 'node:fs/promises'
import { resolve } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { readEndpoint } from '../../api/endpoint.ts'
import { isAnswering, lastErrorIn } from '../node-process.ts'
import { dataDirectory } from '../../util/paths.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { platformServiceManager, programOutput, type ServiceManager, type ServiceState } from './manager.ts'
import { type ServiceRole, ROLES } from './unit-files.ts'
import { quoted } from '../../model/shell-word.ts'
import { orUndefined } from '../../util/fallible.ts'

interface ServiceFailure {
  readonly kind: 'trouble'
  readonly why: string
  readonly remedy: string
}

export type StartOutcome =
  | { readonly kind: 'runs'; readonly pid: number }
  /** still starting: neither failed nor responding */
  | { readonly kind: 'starts' }
  | ServiceFailure

/** The content of a service's file; undefined when it is not installed. */
export async function installedFile(manager: ServiceManager, role: ServiceRole): Promise<string | undefined> {
  return await readFile(manager.file(role), 'utf8').catch(() => undefined)
}

export async function removeService(manager: ServiceManager, role: ServiceRole): Promise<void> {
  await manager.check()
  await manager.disable(role)
  await removeFile(manager.file(role))
  await manager.forget()
}

export function dataDirectoryIn(command: readonly string[], role: ServiceRole): string {
  const given = command.find((word, i) => command[i - 1] === '--data' || word.startsWith('--data='))
  return given?.replace(/^--data=/, '') ?? dataDirectory(role)
}

/** Detects a node other than the service's own running on its data directory. */
export async function findConflictingNode(
  role: ServiceRole,
  dataDir: string,
  { pid }: Pick<ServiceState, 'pid'>
): Promise<ServiceFailure | undefined> {
  const endpoint = await readEndpoint(dataDir).catch(() => undefined)
  if (endpoint === undefined || endpoint.pid === pid) return undefined
  if (!(await isAnswering(endpoint))) return undefined
  const who = endpoint.pid === undefined ? 'another process' : `process ${endpoint.pid}`
  return {
    kind: 'trouble',
    why: `${who} runs a ${role} on ${dataDir} already, started by hand or by another service`,
    remedy:
      `end it${endpoint.pid === undefined ? '' : `, with Ctrl-C in its terminal or "kill ${endpoint.pid}"`}; ` +
      `then "nightshift service start ${role}"`
  }
}

/** The command that writes an installed service again, with the same options. */
export function reinstallCommand(command: readonly string[]): string {
  return ['nightshift', 'service', 'install', ...command.slice(2)].map(quoted).join(' ')
}

/** Detects a service whose Node or Nightshift was removed, as by `nvm uninstall`. */
export async function findMissingProgram(
  manager: ServiceManager,
  role: ServiceRole
): Promise<ServiceFailure | undefined> {
  const command = manager.command((await installedFile(manager, role)) ?? '')
  const missing = command.slice(0, 2).find(path => !existsSync(path))
  if (missing === undefined) return undefined
  return {
    kind: 'trouble',
    why: `the ${missing === command[0] ? 'Node' : 'Nightshift'} of this service is gone: ${missing}`,
    remedy: `install the service again: ${reinstallCommand(command)}`
  }
}

/** Startup timeout. The first start also prepares the sandboxes. */
const START_TIMEOUT_MS = 60_000
const POLL_MS = 250

/** Starts a service, and waits until its node answers or has failed. */
export async function startService(manager: ServiceManager, role: ServiceRole, dataDir: string): Promise<StartOutcome> {
  const problem =
    (await findMissingProgram(manager, role)) ?? (await findConflictingNode(role, dataDir, await manager.state(role)))
  if (problem !== undefined) return problem
  await manager.restart(role)
  const before = await manager.state(role)
  for (const end = Date.now() + START_TIMEOUT_MS; Date.now() < end; await delay(POLL_MS)) {
    const state = await manager.state(role)
    const endpoint = await readEndpoint(dataDir).catch(() => undefined)
    if (state.pid !== undefined && endpoint?.pid === state.pid) return { kind: 'runs', pid: state.pid }
    if (state.failed || state.restarts > before.restarts) return await lastServiceFailure(manager, role)
  }
  return { kind: 'starts' }
}

/** Log lines searched for the cause of a failure. */
const LOG_SCAN_LINES = 200

export async function lastServiceFailure(manager: ServiceManager, role: ServiceRole): Promise<ServiceFailure> {
  const log = await programOutput(...manager.logs(role, LOG_SCAN_LINES, false)).catch(() => '')
  const last = lastErrorIn(log)
  return {
    kind: 'trouble',
    why: last === undefined ? 'its log has no reason' : `${last.code}: ${last.message}`,
    remedy: last?.remedy ?? `see "nightshift service logs ${role}"`
  }
}

export async function managerOf(role: ServiceRole, dataDir: string): Promise<ServiceManager | undefined> {
  // without a service manager there are no services
  const manager = orUndefined(platformServiceManager)
  if (manager === undefined) return undefined
  const text = await installedFile(manager, role)
  if (text === undefined) return undefined
  const canonical = async (dir: string): Promise<string> => await realpath(dir).catch(() => resolve(dir))
  return (await canonical(dataDirectoryIn(manager.command(text), role))) === (await canonical(dataDir))
    ? manager
    : undefined
}

/** The role of the installed service that would run the node of this data directory, if it is not running. */
export async function stoppedServiceOf(dataDir: string): Promise<ServiceRole | undefined> {
  for (const role of ROLES) {
    const state = await (await managerOf(role, dataDir))?.state(role).catch(() => undefined)
    if (state !== undefined) return state.active ? undefined : role
  }
  return undefined
}
