// Starts a program under its resource limits, and gives access to its output.
import { type ChildProcess, spawn } from 'node:child_process'
import type { Readable } from 'node:stream'
import type { Variables } from '../../model/task.ts'
import { APP_SHELL_PRELUDE, MEMLOCK_KIB, reniceProcess } from '../processes.ts'

export interface ProgramCommand {
  readonly file: string
  readonly args: readonly string[]
  /** complete environment of the outer command */
  readonly env: Readonly<Record<string, string>>
  readonly cwd?: string
  /** true for bubblewrap, which reports status on fd 3 and reads `filter` and `inside` from fds 4 and 5 */
  readonly inNamespaces: boolean
  /** environment inside the sandbox; not passed as arguments, which all local users can read */
  readonly inside?: Variables
  readonly filter?: Uint8Array | undefined
}

export interface Launch extends ProgramCommand {
  /** the files through which it joins its cgroups */
  readonly joins: readonly string[]
  readonly maxFileBytes: number
  /** scheduling priority, 0 to 19 */
  readonly niceness: number
}

export interface ProgramExit {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
}

export interface Launched {
  /** leads the process group of the program, which is this process or its child */
  readonly pid: number | undefined
  /** CPU time that this process and its children had used before */
  readonly earlierCpuMs: number
  readonly stdout: Readable | null | undefined
  readonly stderr: Readable | null | undefined
  /** bubblewrap's JSON status output */
  readonly status?: Readable
  /** rejects if it could not be started */
  readonly exited: Promise<ProgramExit>
  /**
   * Call once the program has exited.
   * @param isClean it has left no process behind, and was sent no signal
   */
  readonly release: (isClean: boolean) => void
}

/** Defines `enter`, which joins the cgroups, sets rlimits and execs the command. */
export const DEFINE_ENTER = `${APP_SHELL_PRELUDE}
enter() {
  while [ "$1" != -- ]; do echo 0 > "$1" || exit 125; shift; done; shift
  ulimit -n 4096 2>/dev/null; ulimit -l ${MEMLOCK_KIB} 2>/dev/null; ulimit -f "$1"; shift
  exec "$@"
}
`

export function enterArguments({ joins, maxFileBytes, file, args }: Launch): readonly string[] {
  return [...joins, '--', String(Math.ceil(maxFileBytes / 512)), file, ...args]
}

/** For a program without namespaces, whose processes only their group ties together. */
export function launchProcess(launch: Launch): Launched {
  const child = spawn('/bin/sh', ['-c', `${DEFINE_ENTER}enter "$@"`, 'sh', ...enterArguments(launch)], {
    stdio: ['ignore', 'pipe', 'pipe'],
    env: { ...launch.env },
    cwd: launch.cwd ?? '/',
    detached: true
  })
  reniceProcess(child.pid, launch.niceness)
  // without free descriptors there are no pipes
  const [, stdout, stderr] = (child.stdio as ChildProcess['stdio'] | undefined) ?? []
  return { pid: child.pid, earlierCpuMs: 0, stdout, stderr, exited: exitOf(child), release: () => undefined }
}

export async function exitOf(child: ChildProcess): Promise<ProgramExit> {
  return await new Promise((resolve, reject) => {
    child.on('error', reject)
    child.once('exit', (code, signal) => resolve({ code, signal }))
  })
}
