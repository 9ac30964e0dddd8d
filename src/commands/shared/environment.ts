import { isAbsolute, join } from 'node:path'
import { isWithin, outermost, tryRealpath } from '../../fs/entries.ts'
import type { CommandJobSpec } from '../../model/command.ts'
import type { Variables } from '../../model/task.ts'
import { clusterDirectory, privateDirectories } from '../../util/paths.ts'
import { threadCounts } from '../../runtime/task-layout.ts'
import type { ViewLayout } from '../runtime/view.ts'
import { unixSocketPaths } from './listeners.ts'

/** Variables that describe a machine or a login session. Another machine uses its own. */
const MACHINE_VARIABLE = new RegExp(
  `^(${[
    'HOME|USER|LOGNAME|SHELL|HOSTNAME|HOST|MAIL|OLDPWD|TMPDIR|TMP|TEMP|DISPLAY|WAYLAND_DISPLAY|XAUTHORITY',
    '(CUDA|ROCR|HIP)_VISIBLE_DEVICES',
    '(XDG|SSH|DBUS|SLURMD?|NIGHTSHIFT)_.*'
  ].join('|')})$`
)
/** Variables that locate software. Only Slurm workers, which share the caller's installations, use the caller's. */
const SOFTWARE_VARIABLE = new RegExp(
  `^(${[
    'PATH|VIRTUAL_ENV|PYTHONHOME|JAVA_HOME|GOROOT|GOPATH|CARGO_HOME|RUSTUP_HOME|CUDA_HOME|MANPATH',
    '(LD|DYLD|CONDA|PYENV|NVM|HOMEBREW)_.*'
  ].join('|')})$`
)

/** What stays this machine's where commands see the caller's file system. */
const HOST_VARIABLE = /^(HOSTNAME|HOST|DISPLAY|WAYLAND_DISPLAY|\w+_VISIBLE_DEVICES|(SLURMD?|NIGHTSHIFT)_.*)$/
/** Where commands find this machine's GPU driver in the caller's file system. */
export const VIEW_DRIVER_DIRECTORY = '/nightshift-gpu'
/** Where that driver keeps the kernels that it has compiled. */
export const VIEW_CUDA_CACHE = `${VIEW_DRIVER_DIRECTORY}/cache`

/** The environment of a job's commands on another machine that shows the caller's file system. */
export function viewEnvironment(spec: CommandJobSpec, hasGpuDriver: boolean): Variables {
  const isForwarded = (name: string): boolean => !HOST_VARIABLE.test(name) || spec.forwardEnv?.includes(name) === true
  const own = Object.entries(process.env as Variables).filter(([name]) => !isForwarded(name))
  const callers = Object.entries(commandEnvironment(spec, true)).filter(([name]) => isForwarded(name))
  const env: Variables = { ...Object.fromEntries([...own, ...callers]), NIGHTSHIFT_JOB_DIR: spec.cwd }
  if (!hasGpuDriver) return env
  const withDriver = (name: string, list = ''): string => `${VIEW_DRIVER_DIRECTORY}/${name}${list && ':'}${list}`
  return {
    ...env,
    CUDA_CACHE_PATH: VIEW_CUDA_CACHE,
    LD_LIBRARY_PATH: withDriver('lib', env['LD_LIBRARY_PATH']),
    PATH: withDriver('bin', env['PATH'])
  }
}

/** The environment of a job's commands on this machine. */
export function commandEnvironment(spec: CommandJobSpec, isLocal: boolean): Variables {
  // without this each of a machine's commands would start a thread per core
  const threads =
    spec.cores === undefined && (spec.inPlace === true || spec.parallel === 1) ? {} : threadCounts(spec.cores)
  if (isLocal) return { ...threads, ...spec.env }
  const sharesSoftware = process.env['NIGHTSHIFT_SHARED_SOFTWARE'] === '1'
  const isForwarded = (name: string): boolean =>
    (SOFTWARE_VARIABLE.test(name) ? sharesSoftware : !MACHINE_VARIABLE.test(name)) ||
    spec.forwardEnv?.includes(name) === true
  const own = Object.entries(process.env as Variables).filter(([name]) => !isForwarded(name))
  const env = Object.fromEntries([...own, ...Object.entries(spec.env).filter(([name]) => isForwarded(name))])
  // the project's own programs travel with it, and a shared file system may have the caller's venv
  const inherited = (spec.env['PATH']?.split(':') ?? []).filter(
    path => spec.inPlace === true || !isAbsolute(path) || isWithin(path, [spec.cwd])
  )
  return {
    ...threads,
    ...env,
    ...(isForwarded('PATH') ? {} : { PATH: [...inherited, env['PATH'] ?? '/usr/bin:/bin'].join(':') })
  }
}

/** Replaces the caller's GPU selection with this process's, for a worker that was allocated only some GPUs. */
export function withAllocatedGpus(spec: CommandJobSpec): CommandJobSpec {
  const own = Object.entries(process.env as Variables).filter(([name]) => name.endsWith('_VISIBLE_DEVICES'))
  return { ...spec, env: { ...spec.env, ...Object.fromEntries(own) } }
}

/** The directories with keys and state, except one that the user works in. */
export function hiddenDirectories(dataDirs: readonly string[], used: readonly string[]): readonly string[] {
  const all = existing([...privateDirectories(), clusterDirectory(), ...dataDirs])
  return outermost(all.filter(directory => !used.some(path => isWithin(path, [directory]))))
}

export function jobDirectories(
  { cwd, writable = [], network }: CommandJobSpec,
  env: Variables,
  dataDirs: readonly string[]
): Pick<ViewLayout, 'cwd' | 'recorded' | 'temporary' | 'caches' | 'hidden' | 'sockets'> {
  const recorded = outermost([cwd, ...writable].filter(path => path !== '/' && path !== '/dev'))
  const hidden = hiddenDirectories(dataDirs, [cwd, ...writable])
  const scratch = (paths: readonly (string | undefined)[], taken: readonly string[]): readonly string[] =>
    outermost(
      existing(paths.filter(path => path?.startsWith('/'))).filter(path => path !== '/' && !isWithin(path, taken))
    )
  const temporary = scratch(['/tmp', '/var/tmp', env['TMPDIR']], [...recorded, ...hidden])
  const cache = env['XDG_CACHE_HOME'] ?? join(env['HOME'] ?? '', '.cache')
  const caches = scratch([cache], [...recorded, ...temporary, ...hidden])
  // A command that may use the network may use local servers too, such as the SSH agent.
  const servers = network === false ? [] : existing([env['SSH_AUTH_SOCK'], ...unixSocketPaths()])
  const sockets = [...new Set(servers)].filter(path => !isWithin(path, hidden))
  return { cwd, recorded, hidden, temporary, caches, sockets }
}

function existing(paths: readonly (string | undefined)[]): string[] {
  return paths.flatMap(path => (path === undefined ? [] : (tryRealpath(path) ?? [])))
}
