import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { dirname } from 'node:path'
import { Writable } from 'node:stream'
import { errorMessage } from '../../model/errors.ts'
import { deadline } from '../../util/deadline.ts'
import { bubblewrapArgs } from './bubblewrap.ts'
import { diagnoseSandbox, NO_SANDBOX_ON_PLATFORM, type SandboxProblem } from './diagnosis.ts'
import { macSandbox } from './mac.ts'
import { type RunnerKind, type Runtime, runtimeOf } from './runtime.ts'
import { seccompFilter } from './seccomp.ts'
import { stackFlags } from './stack-size.ts'
import { cachedProbe, PROBE_TIMEOUT_MS } from './probe-cache.ts'
import { runFile } from '../../util/run-file.ts'
import { succeeds } from '../../util/fallible.ts'

export type RunnerIsolation = 'namespaces' | 'process'

/** Options shared by the executors that need no container engine. */
export interface SandboxedOptions {
  /** default: the strongest that this machine offers */
  readonly isolation?: RunnerIsolation
  /** tasks that run at the same time */
  readonly slots: number
  /** slots that the owner currently offers, which caps idle sandboxes; default: all */
  readonly lentSlots?: () => number
  /** scheduling priority of apps that start, 0 to 19; default 0 */
  readonly niceness?: () => number
  readonly log?: (message: string) => void
}

/** The strongest isolation on this machine: `namespaces` where bubblewrap works, `process` otherwise. */
export async function detectIsolation(): Promise<RunnerIsolation> {
  return (await sandboxProblem()) === undefined ? 'namespaces' : 'process'
}

/** Why bubblewrap does not work here; undefined when it does. */
export const sandboxProblem = cachedProbe(probe)

async function probe(): Promise<SandboxProblem | undefined> {
  if (process.platform !== 'linux') return NO_SANDBOX_ON_PLATFORM
  const args = [...(await namespaceArgs()), '--', `${ROOT}/node`, '--version']
  const child = spawn('bwrap', args, {
    stdio: ['ignore', 'ignore', 'pipe', 'ignore', 'pipe'],
    env: { PATH: process.env['PATH'] ?? '' },
    // as for runners: an empty PATH entry means the current directory
    cwd: '/'
  })
  let stderr = ''
  child.stderr?.setEncoding('utf8').on('data', (text: string) => (stderr += text))
  sendFilter(child.stdio[4])
  try {
    const [code, signal] = (await once(child, 'close', { signal: deadline(PROBE_TIMEOUT_MS) })) as [
      number | null,
      string
    ]
    return code === 0 ? undefined : diagnoseSandbox(stderr.trim() || `bwrap exited with ${code ?? signal}`)
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    if (code === 'ENOENT') return diagnoseSandbox(undefined)
    return diagnoseSandbox(code === 'ABORT_ERR' ? 'bwrap timed out' : errorMessage(error))
  } finally {
    if (child.pid !== undefined) child.kill('SIGKILL')
    // an unread pipe would keep this process alive
    for (const pipe of child.stdio) pipe?.destroy()
  }
}

const FILTER = seccompFilter('runner')

/** Sends the seccomp filter to a starting sandbox. */
export function sendFilter(pipe: unknown): void {
  feed(pipe, FILTER)
}

/** Writes to one of a starting sandbox's descriptors and closes it. */
export function feed(pipe: unknown, bytes: Uint8Array | undefined): void {
  // ignore EPIPE; the exit status reports the cause
  if (pipe instanceof Writable) pipe.on('error', () => undefined).end(bytes)
}

/** How to start a runner. */
export interface SandboxCommand {
  readonly file: string
  readonly args: readonly string[]
  /** the whole environment */
  readonly env: Readonly<Record<string, string>>
  /** true for bubblewrap, which reports the runner's `child-pid` as JSON on fd 3 and reads its filter from fd 4 */
  readonly inNamespaces: boolean
  /** whether the kernel kills the runner, even a stopped one, when this process dies */
  readonly diesWithParent: boolean
  readonly loss?: Runtime['loss']
  /** scheduling priority of the next runner, 0 to 19; default 0 */
  readonly niceness?: () => number
}

interface SandboxOptions {
  readonly kind: RunnerKind
  readonly isolation: RunnerIsolation
  /** further files that the runner may read; their paths are its last arguments */
  readonly files?: readonly string[]
  readonly args?: readonly string[]
  readonly nodeFlags?: readonly string[]
  readonly log?: (message: string) => void
}

/** The command that starts a runner inside its sandbox. */
export async function sandboxCommand(options: SandboxOptions): Promise<SandboxCommand> {
  const runtime = await runtimeOf(options.kind, options.log ?? (() => undefined))
  const files = options.files ?? []
  const command = await (options.isolation === 'namespaces' ? inNamespaces : asProcess)(options, runtime, files)
  return { ...command, loss: runtime.loss }
}

async function inNamespaces(
  options: SandboxOptions,
  runtime: Runtime,
  files: readonly string[]
): Promise<SandboxCommand> {
  const inside = (path: string): string => ROOT + path.slice(runtime.base.length)
  const mounted = files.map((path, index) => [path, `${ROOT}/file${index}`] as const)
  const own = [...runtime.dirs, runtime.manifest].map(path => [path, inside(path)] as const)
  return {
    file: 'bwrap',
    args: [
      ...(await namespaceArgs()),
      ...[...own, ...mounted].flatMap(paths => ['--ro-bind', ...paths]),
      // the root is a tmpfs, whose files would count towards no memory limit
      ...['--remount-ro', '/'],
      '--info-fd',
      '3',
      '--',
      `${ROOT}/node`,
      ...(await nodeFlags([`${ROOT}/*`])),
      ...(options.nodeFlags ?? []),
      inside(runtime.entry),
      ...(options.args ?? []),
      ...mounted.map(([, path]) => path)
    ],
    env: { PATH: process.env['PATH'] ?? '' },
    inNamespaces: true,
    diesWithParent: true
  }
}

async function namespaceArgs(): Promise<readonly string[]> {
  const libraries = await nodeLibraries()
  return [
    ...(await bubblewrapArgs(FILTER)),
    '--as-pid-1',
    ...Object.entries(ENVIRONMENT).flatMap(([name, value]) => ['--setenv', name, value]),
    ...[...libraries, ...nodeScripts()].flatMap(path => ['--ro-bind', path, path]),
    // on the host, Node may rely on a relative RPATH (as conda's does) or on ld.so.cache
    ...['--setenv', 'LD_LIBRARY_PATH', [...new Set(libraries.map(path => dirname(path)))].join(':')],
    '--ro-bind',
    process.execPath,
    `${ROOT}/node`,
    '--chdir',
    '/'
  ]
}

const ROOT = '/runtime'
const ENVIRONMENT = { TZ: 'UTC', LANG: 'C.UTF-8' } as const

async function asProcess(options: SandboxOptions, runtime: Runtime, files: readonly string[]): Promise<SandboxCommand> {
  const readable = [runtime.manifest, ...files]
  const node = [
    process.execPath,
    ...(await nodeFlags([...runtime.dirs.map(path => `${path}/*`), ...readable])),
    ...(options.nodeFlags ?? []),
    runtime.entry,
    ...(options.args ?? []),
    ...files
  ]
  const pdeathsigPrefix = await diesWithParent()
  const macPrefix = process.platform === 'darwin' ? await macSandbox([...runtime.dirs, ...readable]) : []
  const [file = process.execPath, ...args] = [...pdeathsigPrefix, ...macPrefix, ...node]
  return { file, args, env: ENVIRONMENT, inNamespaces: false, diesWithParent: pdeathsigPrefix.length > 0 }
}

const PDEATHSIG = ['--pdeathsig', 'KILL', '--no-new-privs']
const hasPdeathsig = cachedProbe(() =>
  succeeds(runFile('setpriv', [...PDEATHSIG, process.execPath, '--version'], { timeout: PROBE_TIMEOUT_MS }))
)

/** Command prefix that makes the kernel kill a runner, even a busy one, when its node dies. Linux only. */
export async function diesWithParent(): Promise<readonly string[]> {
  if (process.platform !== 'linux') return []
  return (await hasPdeathsig()) ? ['setpriv', ...PDEATHSIG] : []
}

async function nodeFlags(readable: readonly string[]): Promise<string[]> {
  const permission = process.allowedNodeEnvironmentFlags.has('--permission')
    ? '--permission'
    : '--experimental-permission'
  return [
    permission,
    ...readable.map(path => `--allow-fs-read=${path}`),
    ...(await stackFlags()),
    '--disallow-code-generation-from-strings',
    '--no-warnings',
    '--no-addons'
  ]
}

/** Node's shared libraries. These and its scripts are the only system files visible to a runner. */
const nodeLibraries = cachedProbe<readonly string[]>(() =>
  runFile('ldd', [process.execPath]).then(
    ({ stdout }) => [...stdout.matchAll(/(?:=> |^\s+)(\/\S+) \(0x/gm)].map(match => match[1] ?? ''),
    loadedLibraries
  )
)

/** For a machine without ldd. The bundle's Node has libraries outside the system's directories. */
function loadedLibraries(): readonly string[] {
  // a report would otherwise look up the name of each socket's peer
  const report = Object.assign(process.report, { excludeNetwork: true })
  const { sharedObjects } = report.getReport() as { sharedObjects: readonly string[] }
  return sharedObjects.filter(path => path.startsWith('/') && !path.endsWith('.node'))
}

/** Some distributions, such as Debian, ship required Node builtins as external files. */
function nodeScripts(): readonly string[] {
  const { defines = [] } = process.config.target_defaults as { defines?: readonly string[] }
  return defines.flatMap(text => /^NODE_SHARED_BUILTIN_\w+=(\/.+)/.exec(text)?.[1] ?? [])
}
