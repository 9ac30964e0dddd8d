import { existsSync } from 'node:fs'
import { join, basename } from 'node:path'
import { PACKAGE_ROOT } from '../../util/program-files.ts'
import { tryReadText } from '../../util/try-read.ts'
import { quoted } from '../../model/shell-word.ts'

/** Why this machine has no sandbox, and how to get one. */
export interface SandboxProblem {
  readonly kind: 'platform' | 'missing' | 'outdated' | 'apparmor' | 'sysctl' | 'container' | 'other'
  readonly cause: string
  readonly remedy: string
}

export const NO_SANDBOX_ON_PLATFORM: SandboxProblem = {
  kind: 'platform',
  cause: 'bubblewrap exists only on Linux',
  remedy: 'run Nightshift in a Linux VM, or install Docker for container apps'
}

export const APPARMOR_PROFILE = join(PACKAGE_ROOT, 'docs', 'nightshift-bwrap.apparmor')

/** Settings that disable a required namespace when they are 0, each with a value that enables it. */
const NAMESPACE_SYSCTLS = {
  'kernel.unprivileged_userns_clone': 1,
  ...Object.fromEntries(['user', 'mnt', 'pid', 'ipc', 'uts'].map(kind => [`user.max_${kind}_namespaces`, 15_000]))
}

export const NETWORK_NAMESPACE_REMEDY =
  'have an administrator allow network namespaces: "sudo sysctl -w user.max_net_namespaces=15000"'

const CONTAINER_MARKERS = ['.dockerenv', 'run/.containerenv', 'run/secrets/kubernetes.io']

/**
 * @param error what bubblewrap printed; undefined when it is not installed
 * @param root the directory that contains /proc
 */
export function diagnoseSandbox(error: string | undefined, root = '/'): SandboxProblem {
  if (error === undefined)
    return { kind: 'missing', cause: 'there is no bwrap in PATH', remedy: 'install the package "bubblewrap"' }
  const cause = error.replace(/\s*\n\s*/g, '; ').slice(0, 500)
  if (/Unknown option/.test(error)) return { kind: 'outdated', cause, remedy: 'install bubblewrap 0.4 or later' }
  // AppArmor lets bubblewrap create the namespace, then denies it the capabilities to set it up
  if (/setting up [ug]id map: Permission denied|RTM_NEW(ADDR|LINK): Operation not permitted/.test(error))
    return { kind: 'apparmor', cause, remedy: appArmorRemedy() }
  for (const [name, value] of Object.entries(NAMESPACE_SYSCTLS))
    if (sysctl(root, name) === '0')
      return {
        kind: 'sysctl',
        cause,
        remedy: `enable namespaces with "sudo sysctl -w ${name}=${value}", and keep that in /etc/sysctl.d`
      }
  if (CONTAINER_MARKERS.some(path => existsSync(join(root, path))))
    return {
      kind: 'container',
      cause,
      remedy:
        'let this container create namespaces; in Docker: --security-opt seccomp=unconfined ' +
        '--security-opt apparmor=unconfined --security-opt systempaths=unconfined'
    }
  if (appArmorRestrictsNamespaces(root)) return { kind: 'apparmor', cause, remedy: appArmorRemedy() }
  return { kind: 'other', cause, remedy: `see "Sandbox" in ${join(PACKAGE_ROOT, 'docs', 'platforms.md')}` }
}

export function appArmorRestrictsNamespaces(root = '/'): boolean {
  return sysctl(root, 'kernel.apparmor_restrict_unprivileged_userns') === '1'
}

/** The default since Ubuntu 25.04. It allows a sandbox, but no mounts inside it. */
const STRICT_PROFILE = '/etc/apparmor.d/bwrap-userns-restrict'
const DISABLED_PROFILES = '/etc/apparmor.d/disable'

export function appArmorConfinesBubblewrap(): boolean {
  return existsSync(STRICT_PROFILE) && !existsSync(join(DISABLED_PROFILES, basename(STRICT_PROFILE)))
}

export function appArmorRemedy(): string {
  // Of two profiles for one program, AppArmor attaches neither.
  const disable = appArmorConfinesBubblewrap()
    ? `sudo apparmor_parser -R ${STRICT_PROFILE}; sudo ln -s ${STRICT_PROFILE} ${DISABLED_PROFILES}/ && `
    : ''
  const source = quoted(APPARMOR_PROFILE)
  const target = '/etc/apparmor.d/nightshift-bwrap'
  return (
    'install the AppArmor profile that lets bubblewrap create user namespaces: ' +
    `"${disable}sudo install -m 644 ${source} ${target} && sudo apparmor_parser -r ${target}"`
  )
}

function sysctl(root: string, name: string): string | undefined {
  return tryReadText(join(root, 'proc/sys', ...name.split('.')))
}
