import { mkdir } from 'node:fs/promises'
import { dirname } from 'node:path'
import { isDetachedNode, stopBackgroundNode } from '../node-process.ts'
import { NightshiftError } from '../../model/errors.ts'
import { readLending } from '../../node/lending.ts'
import { readOwnCluster } from '../../node/own-cluster.ts'
import { checkPersistentProgramPath } from '../../fs/private-directory.ts'
import { dataDirectory } from '../../util/paths.ts'
import { PACKAGE_ROOT } from '../../util/program-files.ts'
import { replaceFile } from '../../fs/replace-file.ts'
import { type ServiceRole, ROLES, type ServiceSpec } from './unit-files.ts'
import { platformServiceManager, type ServiceState, type ServiceManager } from './manager.ts'
import {
  dataDirectoryIn,
  installedFile,
  findConflictingNode,
  type StartOutcome,
  startService,
  lastServiceFailure,
  findMissingProgram
} from './service-node.ts'

/** @throws NS_E_USAGE when it is not installed */
export async function requireService(role: ServiceRole) {
  const manager = platformServiceManager()
  const text = await installedFile(manager, role)
  if (text === undefined)
    throw new NightshiftError('NS_E_USAGE', `no ${role} is installed as a service`, {
      remedy: `"nightshift service install ${role}" installs and starts it`
    })
  await manager.check()
  return { manager, text }
}

export interface ServiceReport extends Partial<ServiceState> {
  readonly role: ServiceRole
  readonly installed: boolean
  readonly active: boolean
  readonly file?: string
  /** its Node or Nightshift was removed */
  readonly programMissing?: true | undefined
  readonly why?: string | undefined
  readonly remedy?: string | undefined
}

export async function serviceReports(roles: readonly ServiceRole[]): Promise<ServiceReport[]> {
  const manager = platformServiceManager()
  const services: ServiceReport[] = []
  for (const role of roles) {
    const text = await installedFile(manager, role)
    if (text === undefined) {
      services.push({ role, installed: false, active: false })
      continue
    }
    await manager.check()
    const state = await manager.state(role)
    const held = await findConflictingNode(role, dataDirectoryIn(manager.command(text), role), state)
    const missing = await findMissingProgram(manager, role)
    const problem =
      missing ?? held ?? (state.failed || state.restarts > 0 ? await lastServiceFailure(manager, role) : undefined)
    const stopped = { why: 'it was stopped', remedy: `"nightshift service start ${role}"` }
    const { why, remedy } = problem ?? (state.active ? {} : stopped)
    services.push({
      role,
      installed: true,
      file: manager.file(role),
      ...state,
      why,
      remedy,
      programMissing: missing && true
    })
  }
  return services
}

/** Whether the node was set up by `up`, `join` or `lend`, or started by `invite`. */
async function runsInBackground(role: ServiceRole, dataDir: string): Promise<boolean> {
  const setup = (await readOwnCluster(dataDir)) ?? (await readLending(dataDir))
  return setup !== undefined || (role === 'coordinator' && (await isDetachedNode(dataDir)))
}

/** The roles that `up`, `join` or `lend` set up on this machine. */
export async function configuredRoles(): Promise<ServiceRole[]> {
  const isOwn = await Promise.all(ROLES.map(async role => await runsInBackground(role, dataDirectory(role))))
  const roles = ROLES.filter((_, i) => isOwn[i])
  if (roles.length === 0)
    throw new NightshiftError(
      'NS_E_USAGE',
      'neither "nightshift up" nor "nightshift join" has been run on this machine',
      { remedy: 'run one of them first, or say what to install: nightshift service install worker' }
    )
  return roles
}

/** Writes the unit file and starts the node. Idempotent: `onWritten` is called only if the file changed. */
export async function installService(
  manager: ServiceManager,
  spec: ServiceSpec,
  onWritten: () => void
): Promise<{ readonly outcome: StartOutcome; readonly changed: boolean }> {
  const { role } = spec
  const text = manager.text(spec)
  const file = manager.file(role)
  await manager.check()
  for (const program of [process.execPath, PACKAGE_ROOT]) await checkPersistentProgramPath(program)
  const dataDir = dataDirectoryIn(spec.command, role)
  // The service takes over from a background node.
  if ((await runsInBackground(role, dataDir)) && (await findConflictingNode(role, dataDir, await manager.state(role))))
    await stopBackgroundNode(role, dataDir)
  const isSame = (await installedFile(manager, role)) === text
  const { active, pid } = isSame ? await manager.state(role) : { active: false }
  if (!isSame) {
    // With a permissive umask, the group could replace the unit and the settings next to it.
    await mkdir(dirname(file), { recursive: true, mode: 0o700 })
    // the URL of a proxy may contain a password
    await replaceFile(file, text, { mode: 0o600 })
    await manager.enable(role)
    onWritten()
  }
  const outcome: StartOutcome =
    active && pid !== undefined ? { kind: 'runs', pid } : await startService(manager, role, dataDir)
  return { outcome, changed: !active }
}
