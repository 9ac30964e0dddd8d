import type { ExecFileException } from 'node:child_process'
import { homedir, userInfo } from 'node:os'
import { join } from 'node:path'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { safeHostname } from '../../util/machine-root.ts'
import { homeSharing } from '../../util/paths.ts'
import {
  commandInPlist,
  commandInUnit,
  launchdLabel,
  launchdPlist,
  type ServiceRole,
  type ServiceSpec,
  systemdUnit
} from './unit-files.ts'
import { runFile } from '../../util/run-file.ts'

export interface ServiceState {
  readonly active: boolean
  readonly failed: boolean
  readonly text: string
  /** automatic restarts since the last manual start or boot; 0 if not tracked */
  readonly restarts: number
  readonly pid?: number
}

/** Adapter for systemd or launchd. */
export interface ServiceManager {
  readonly file: (role: ServiceRole) => string
  /** renders the unit file */
  readonly text: (spec: ServiceSpec) => string
  /** parses the argv from a unit file */
  readonly command: (text: string) => readonly string[]
  /** @throws NS_E_CONFIG when the manager does not answer */
  readonly check: () => Promise<void>
  /** loads the unit and enables it at login or boot */
  readonly enable: (role: ServiceRole) => Promise<unknown>
  readonly restart: (role: ServiceRole) => Promise<unknown>
  /** stops the node until the next login or boot */
  readonly stop: (role: ServiceRole) => Promise<unknown>
  /** stops the node before its file is removed */
  readonly disable: (role: ServiceRole) => Promise<unknown>
  /** called after the file was removed */
  readonly forget: () => Promise<unknown>
  readonly state: (role: ServiceRole) => Promise<ServiceState>
  /** the command that tails the log */
  readonly logs: (role: ServiceRole, lines: number, follow: boolean) => readonly [program: string, ...args: string[]]
}

/** @throws NS_E_CONFIG on a system without systemd or launchd */
export function platformServiceManager(): ServiceManager {
  if (process.platform === 'linux') return SYSTEMD
  if (process.platform === 'darwin') return LAUNCHD
  throw new NightshiftError('NS_E_CONFIG', `services need systemd or launchd, and this is ${process.platform}`, {
    remedy: 'let your system\'s own service manager run "nightshift worker"'
  })
}

const systemctl = async (...args: readonly string[]): Promise<string> =>
  await programOutput('systemctl', '--user', ...args)

const SYSTEMD: ServiceManager = {
  file: role => join(process.env['XDG_CONFIG_HOME'] || join(homedir(), '.config'), 'systemd', 'user', unitName(role)),
  text: systemdUnit,
  command: commandInUnit,
  check: async () => {
    await systemctl('show-environment').catch((error: unknown) => {
      throw new NightshiftError('NS_E_CONFIG', `this user has no systemd session: ${errorMessage(error)}`, {
        remedy:
          'log in as this user rather than with su or sudo, or as root: ' +
          `"loginctl enable-linger ${userInfo().username}". --dry-run prints the unit, to put where you want it`
      })
    })
  },
  enable: async role => {
    await systemctl('daemon-reload')
    await systemctl('enable', unitName(role))
  },
  restart: async role => await systemctl('restart', unitName(role)),
  stop: async role => await systemctl('stop', unitName(role)),
  disable: async role => await systemctl('disable', '--now', unitName(role)),
  forget: async () => await systemctl('daemon-reload'),
  state: async role => {
    const properties = ['ActiveState', 'SubState', 'MainPID', 'NRestarts', 'UnitFileState']
    const text = await systemctl('show', unitName(role), `--property=${properties.join(',')}`)
    const values = new Map(text.split('\n').map(line => line.split('=', 2) as [string, string]))
    const [state = 'unknown', subState = '', pid = '0', restarts = '0', enabled = ''] = properties.map(name =>
      values.get(name)
    )
    return {
      active: state === 'active',
      failed: state === 'failed' || subState === 'auto-restart',
      text: `${state} (${subState}), ${enabled}, started again ${restarts} times`,
      restarts: Number(restarts),
      pid: Number(pid) > 0 ? Number(pid) : undefined
    }
  },
  logs: (role, lines, follow) => [
    'journalctl',
    '--user',
    '--unit',
    unitName(role),
    '--output=cat',
    '--no-pager',
    `--lines=${lines}`,
    ...(follow ? ['--follow'] : [])
  ]
}

function unitName(role: ServiceRole): string {
  return `nightshift-${role}${homeSharing() === 'later' ? `-${safeHostname()}` : ''}.service`
}

const LAUNCHD: ServiceManager = {
  file: role => join(homedir(), 'Library', 'LaunchAgents', `${launchdLabel(role)}.plist`),
  text: spec => launchdPlist(spec, launchdLog(spec.role)),
  command: commandInPlist,
  check: async () => {
    await programOutput('launchctl', 'print', launchdDomain()).catch((error: unknown) => {
      throw new NightshiftError('NS_E_CONFIG', `this user has no launchd session: ${errorMessage(error)}`, {
        remedy: 'log in at the screen as this user; --dry-run prints the agent'
      })
    })
  },
  enable: async () => undefined,
  restart: async role => {
    // fails when it was not loaded
    await programOutput('launchctl', 'bootout', `${launchdDomain()}/${launchdLabel(role)}`).catch(() => undefined)
    await programOutput('launchctl', 'bootstrap', launchdDomain(), LAUNCHD.file(role))
  },
  stop: async role => await programOutput('launchctl', 'bootout', `${launchdDomain()}/${launchdLabel(role)}`),
  disable: async role => {
    // fails when it was stopped before
    await LAUNCHD.stop(role).catch(() => undefined)
  },
  forget: async () => undefined,
  state: async role => {
    // fails when it is not loaded
    const text = await programOutput('launchctl', 'print', `${launchdDomain()}/${launchdLabel(role)}`).catch(() => '')
    const state = /^\s*state = (.+)$/m.exec(text)?.[1] ?? 'stopped'
    const pid = Number(/^\s*pid = (\d+)$/m.exec(text)?.[1] ?? 0)
    const isRunning = state === 'running'
    return { active: isRunning, failed: !isRunning, text: state, restarts: 0, pid: pid > 0 ? pid : undefined }
  },
  logs: (role, lines, follow) => ['tail', '-n', String(lines), ...(follow ? ['-f'] : []), launchdLog(role)]
}

function launchdLog(role: ServiceRole): string {
  return join(homedir(), 'Library', 'Logs', `nightshift-${role}.log`)
}

function launchdDomain(): string {
  return `gui/${userInfo().uid}`
}

/** Starting blocks until the exec, and stopping until the node has drained. */
const PROGRAM_TIMEOUT_MS = 120_000

export async function programOutput(program: string, ...args: readonly string[]): Promise<string> {
  try {
    const options = { timeout: PROGRAM_TIMEOUT_MS, maxBuffer: 16 * 1024 * 1024 }
    return (await runFile(program, [...args], options)).stdout
  } catch (error) {
    throw new NightshiftError('NS_E_CONFIG', `"${[program, ...args].join(' ')}" failed: ${reasonOf(error)}`, {
      remedy: 'see the error above; "nightshift service install --dry-run worker" prints the service'
    })
  }
}

/** The last line of stderr, or else the spawn error. */
function reasonOf(error: unknown): string {
  const { stderr, code, message } = error as ExecFileException
  if (code === 'ENOENT') return 'there is no such program'
  const lastLine = stderr?.toString().trim().split('\n').at(-1) ?? ''
  return lastLine === '' ? message : lastLine
}

export async function systemdVersion(): Promise<number> {
  const text = await programOutput('systemctl', '--version').catch(() => '')
  return Number(/^systemd (\d+)/.exec(text)?.[1] ?? 0)
}

/** Whether this user's services run without a login. Undefined where there is no logind to ask. */
export async function isLingering(): Promise<boolean | undefined> {
  const args = ['show-user', String(process.getuid?.()), '--property=Linger', '--value']
  return await programOutput('loginctl', ...args).then(
    text => text.trim() === 'yes',
    () => undefined
  )
}

export async function enableLinger(): Promise<void> {
  await programOutput('loginctl', '--no-ask-password', 'enable-linger')
}

export const NO_LINGER = {
  text: 'the service stops when you log out, and does not start at boot',
  remedy: 'run "loginctl enable-linger"; if that is refused, "sudo loginctl enable-linger $USER"'
} as const
