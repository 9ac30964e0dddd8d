import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { homedir } from 'node:os'
import { isAbsolute, join, resolve } from 'node:path'
import { text } from 'node:stream/consumers'
import { tryStat } from '../../fs/entries.ts'
import { LIMITS } from '../../model/limits.ts'
import type { PythonInstallation } from '../../model/python-env.ts'
import { Watchdog } from '../../util/deadline.ts'
import { builtProgram } from '../../util/program-files.ts'

const PROBE_TIMEOUT_MS = 120_000
const MAX_ERROR_CHARS = 600
/** Kills the process group when standard input closes, which it also does when this process is killed. */
const WITH_LIFELINE = 'exec 3<&0; { read _ <&3; kill -s KILL 0; } >/dev/null 2>&1 & exec "$@" </dev/null 3<&-'

export interface PythonToolOptions {
  readonly cwd: string
  readonly env: NodeJS.ProcessEnv
  readonly signal: AbortSignal
}

/** Resolves with standard output. Rejects with the end of standard error, without credentials. */
export async function runPythonTool(
  argv: readonly string[],
  { cwd, env, signal }: PythonToolOptions,
  timeoutMs: number
): Promise<string> {
  signal.throwIfAborted()
  const child = spawn('/bin/sh', ['-c', WITH_LIFELINE, 'sh', ...argv], { cwd, env, detached: true })
  const watchdog = new Watchdog(timeoutMs, () => new Error(`it took more than ${timeoutMs / 1000} s`), signal)
  watchdog.signal.addEventListener('abort', () => child.stdin.destroy())
  const [, stdout, stderr] = await Promise.all([once(child, 'close'), text(child.stdout), text(child.stderr)]).finally(
    watchdog.close
  )
  watchdog.signal.throwIfAborted()
  if (child.exitCode === 0) return stdout
  const message = stderr.replaceAll(/\/\/[^\s/]+@/g, '//').replaceAll(/[\s×│├╰─▶]+/g, ' ')
  throw new Error(message.trim().slice(-MAX_ERROR_CHARS) || `it ended with ${child.signalCode ?? child.exitCode}`)
}

export async function probePython(executable: string, options: PythonToolOptions): Promise<PythonInstallation> {
  const argv = [executable, '-B', builtProgram('static/python-probe.py')]
  const lines = (await runPythonTool(argv, options, PROBE_TIMEOUT_MS)).split('\n')
  return JSON.parse(lines.find(line => line.startsWith('{"interpreter"')) ?? '') as PythonInstallation
}

/** The digests of the distributions in a directory, by name. Runs none of their code. */
export async function hashDistributions(
  executable: string,
  directory: string,
  options: PythonToolOptions
): Promise<ReadonlyMap<string, string>> {
  // without -S, Python would run the directory's .pth files
  const argv = [executable, '-B', '-I', '-S', builtProgram('static/python-probe.py'), directory]
  const digests = JSON.parse(await runPythonTool(argv, options, LIMITS.pythonBuildMs)) as Record<string, string>
  return new Map(Object.entries(digests))
}

export function isExecutableFile(path: string): boolean {
  const stats = tryStat(path)
  return stats?.isFile() === true && (Number(stats.mode) & 0o111) !== 0
}

/** Every program of that name on a worker, also where installers put them outside a service's PATH. */
export function findInstalled(name: string, env: NodeJS.ProcessEnv): string[] {
  const usual = ['.local/bin', '.cargo/bin', '/opt/homebrew/bin', '/usr/local/bin', '/usr/bin', '/snap/bin']
  return [...(env['PATH'] ?? '').split(':'), ...usual.map(path => resolve(env['HOME'] ?? homedir(), path))]
    .filter(isAbsolute)
    .map(directory => join(directory, name))
    .filter(isExecutableFile)
}
