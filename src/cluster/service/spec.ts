import { stat } from 'node:fs/promises'
import { hostname } from 'node:os'
import { delimiter, join, resolve } from 'node:path'
import { appArmorRestrictsNamespaces } from '../../runtime/sandbox/diagnosis.ts'
import { detectIsolation } from '../../runtime/sandbox/isolation.ts'
import { VISIBLE_DEVICES } from '../../model/gpu.ts'
import { DRAIN_SECONDS } from '../../node/worker-options.ts'
import { dataDirectory, directoryEnv, homeSharing } from '../../util/paths.ts'
import { builtProgram } from '../../util/program-files.ts'
import type { ServiceRole, ServiceSpec } from './unit-files.ts'
import { systemdVersion } from './manager.ts'
import { TEAM_FOLDERS } from '../../fs/ownership.ts'
import { readOwnCluster } from '../../node/own-cluster.ts'
import { dataDirectoryIn } from './service-node.ts'

/** On top of its drain, a node needs a few seconds to close its files. */
const STOP_MARGIN_SECONDS = 22

/** Variables of the installing shell that decide which programs and servers a node finds. */
const INHERITED_VARIABLES = [
  'PATH',
  'LD_LIBRARY_PATH',
  'PYTHONPATH',
  'VIRTUAL_ENV',
  'CONDA_PREFIX',
  'JAVA_HOME',
  'DOCKER_CONFIG',
  'NODE_EXTRA_CA_CERTS',
  ...['HTTP_PROXY', 'HTTPS_PROXY', 'ALL_PROXY', 'NO_PROXY'].flatMap(name => [name, name.toLowerCase()]),
  TEAM_FOLDERS
]

const GPU_CHOICE = new Set<string>(Object.values(VISIBLE_DEVICES))

export async function serviceSpec(
  role: ServiceRole,
  options: readonly string[],
  memoryMax: string
): Promise<ServiceSpec> {
  const args = withAbsolutePaths(options)
  const inherited = INHERITED_VARIABLES.map(name => [name, process.env[name] ?? ''] as const).filter(
    ([, value]) => value !== ''
  )
  // An empty one keeps all cards private.
  const gpuChoice = Object.entries(process.env as Record<string, string>).filter(([name]) => GPU_CHOICE.has(name))
  const hasData = args.some(arg => arg === '--data' || arg.startsWith('--data='))
  return {
    role,
    command: [
      process.execPath,
      builtProgram('cli/main.js'),
      role,
      ...args,
      ...(hasData ? [] : ['--data', resolve(dataDirectory(role))])
    ],
    // The node needs the other nodes' directories too, to hide them from apps.
    env: { ...directoryEnv(), ...Object.fromEntries([...inherited, ...gpuChoice]) },
    host: homeSharing() === 'none' ? undefined : hostname(),
    memoryMax,
    stopSeconds: Math.ceil(DRAIN_SECONDS) + STOP_MARGIN_SECONDS,
    onlyLends: await onlyLends(role, args),
    namespaces: (await detectIsolation()) === 'namespaces' && !appArmorRestrictsNamespaces(),
    // After a reboot, NVIDIA's helper creates the device nodes on their first use.
    needsSetuid: (await isSetuid('bwrap')) || (await isSetuid('nvidia-modprobe')),
    systemd: await systemdVersion()
  }
}

/** Whether a node with these arguments starts none of its owner's commands. A coordinator continues detached jobs. */
export async function onlyLends(role: ServiceRole, args: readonly string[]): Promise<boolean> {
  if (role === 'coordinator' || args.some(arg => /^--own(=|$)/.test(arg))) return false
  return (await readOwnCluster(dataDirectoryIn(args, role))) === undefined
}

const PATH_OPTIONS = ['--data', '--config', '--network-key', '--tls-cert', '--tls-key']

/** A service has a different working directory. */
function withAbsolutePaths(options: readonly string[]): readonly string[] {
  return options.map((option, i) => {
    if (PATH_OPTIONS.includes(options[i - 1] ?? '')) return resolve(option)
    const name = PATH_OPTIONS.find(path => option.startsWith(`${path}=`))
    return name === undefined ? option : `${name}=${resolve(option.slice(name.length + 1))}`
  })
}

async function isSetuid(program: string): Promise<boolean> {
  for (const dir of (process.env['PATH'] ?? '').split(delimiter)) {
    const found = await stat(join(dir, program)).catch(() => undefined)
    if (found !== undefined) return (found.mode & 0o4000) !== 0
  }
  return false
}
