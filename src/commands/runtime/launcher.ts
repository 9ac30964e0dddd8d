import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { isAbsolute, join } from 'node:path'
import type { Duplex } from 'node:stream'
import type { LogStream } from '../../model/task.ts'
import { decodeOsString, encodeOsString } from '../../util/os-string.ts'
import { cachedProgramSource } from '../../util/program-files.ts'
import { signalProcess, reniceProcess } from '../../runtime/processes.ts'
import { OBSERVER_CONSTANTS, observerFilter, type ObserverScope } from './observer/filter.ts'
import { SYSCALLS } from './syscalls.ts'
import { parseXattrs, type Xattrs } from './xattrs.ts'

export const CAN_MOUNT = SYSCALLS.mount !== undefined
const CONSTANTS = CAN_MOUNT
  ? Object.entries({ ...SYSCALLS, ...OBSERVER_CONSTANTS })
      .flat()
      .map(String)
  : []

const REPLY_HEADER_BYTES = 5

export function findPerl(): string | undefined {
  const directories = ['/usr/bin', ...(process.env['PATH'] ?? '').split(':').filter(isAbsolute)]
  return directories.map(directory => join(directory, 'perl')).find(path => existsSync(path))
}

type Request =
  | readonly ['env', umask: number, niceness: number, ...assignments: string[]]
  /** `reap`: a command ends only when all its descendants have */
  | readonly ['reap' | 'unshare' | 'pids']
  | readonly ['signal', 'STOP' | 'CONT' | 'INT' | 'TERM' | 'KILL']
  /** Lets a call go on that the observer holds. 1 permits later connections to its address, or refuses its claim */
  | readonly ['resume', id: string, answer: number]
  /** a resource limit for commands; -1 is unlimited */
  | readonly ['limit', resource: number, soft: number, hard: number]
  | readonly ['mount', type: string, target: string, flags: number, options: string]
  /** `chroot`: commands get this root. `setxattr` fails where the file system has no user attributes */
  | readonly ['umount' | 'remove' | 'chroot' | 'setxattr' | 'whiteout' | 'try_mkdir', path: string]
  | readonly [
      'place',
      kind: 'file' | 'symlink' | 'directory',
      source: string,
      path: string,
      mode: number,
      mtime: number
    ]

type Query =
  | readonly ['ping']
  /** likewise, after the observer has reported on the running command */
  | readonly ['report']
  /** answered with 1 if commands will be observed */
  | readonly ['observe', source: string, filter: string, watched: ObserverScope['watched'], ...directories: string[]]
  /** answered with the files that processes have open or mapped, separated by NUL */
  | readonly ['held']
  /** answered with a relative path, a name and a value in hex for each extended attribute, all separated by NUL */
  | readonly ['xattrs_below' | 'xattrs_of', path: string]
  | readonly ['read', path: string]
  /** answered with a path that could not be removed, if there is one */
  | readonly ['undo', merged: string, upper: string, ...relativePaths: string[]]
  /** answered with the wait status and the CPU milliseconds */
  | readonly ['run', cwd: string, stdin: string, assignments: number, ...assignmentsThenArgv: string[]]

/** Takes the messages of observer.pl. */
export interface ObserverListener {
  readonly onCall: (fields: readonly string[]) => void
  readonly onReport: (report: string) => void
}

export interface RunListener {
  readonly observer?: ObserverListener | undefined
  readonly onOutput: (stream: LogStream, bytes: Buffer) => void
  /** what a persistent process writes to descriptor 4 */
  readonly onFrames?: ((bytes: Buffer) => void) | undefined
  /** the answer to `pids` */
  readonly onPids: (pids: readonly number[]) => void
  /** the command has exited, and background processes remain */
  readonly onBackground: () => void
}

export interface LauncherOptions {
  readonly niceness: number
  /** it runs a single process, which takes requests */
  readonly isPersistent?: boolean
}

/** Client for one launcher process. A failed request terminates the process. */
export class Launcher {
  /** descriptor 3 of a persistent process */
  readonly requests: Duplex | undefined
  readonly closed: Promise<void>
  readonly #child: ChildProcessWithoutNullStreams
  #unread: Buffer = Buffer.alloc(0)
  readonly #pending: Record<'run' | 'other', Omit<PromiseWithResolvers<string>, 'promise'>[]> = { run: [], other: [] }
  #listener: RunListener | undefined
  #pids: readonly number[] = []
  #error: Error | undefined

  /** @param sandbox the command line that it runs under, if any */
  constructor(sandbox: readonly string[], cwd: string, { niceness, isPersistent = false }: LauncherOptions) {
    const perl = [findPerl() ?? 'perl', '-e', 'eval $ENV{LAUNCHER}; die $@', ...CONSTANTS]
    const [file = '', ...args] = [...sandbox, ...perl]
    // in the environment, because the sandbox may hide the installation
    const script = cachedProgramSource('static/launcher.pl').toString()
    const env = { PATH: process.env['PATH'] ?? '', LAUNCHER: script, PERSISTENT: isPersistent ? '1' : '' }
    this.#child = spawn(file, args, {
      cwd,
      env,
      detached: true,
      stdio: Array<'pipe'>(isPersistent ? 4 : 3).fill('pipe')
    })
    this.requests = this.#child.stdio[3] as Duplex | undefined
    this.requests?.on('error', () => undefined)
    this.#child.once('exit', () => this.requests?.destroy())
    let stderr = ''
    this.#child.on('error', error => (stderr += error.message))
    reniceProcess(this.#child.pid, niceness)
    this.#child.stdin.on('error', () => undefined)
    this.#child.stderr.on('data', (bytes: Buffer) => (stderr += bytes.toString()))
    this.#child.stdout.on('data', (bytes: Buffer) => this.#read(bytes))
    this.closed = new Promise(resolve => {
      this.#child.once('close', (code, signal) => {
        // a launcher that was killed could not end its command
        if (code !== 0) for (const pid of this.#pids) signalProcess(pid, 'SIGKILL')
        this.#error = new Error(stderr.trim() || `the launcher ended with ${signal ?? `exit code ${code}`}`)
        for (const { reject } of Object.values(this.#pending).flat()) reject(this.#error)
        resolve()
      })
    })
  }

  /** of the sandbox, from which every command descends */
  get pid(): number {
    return this.#child.pid ?? 0
  }

  get isRunning(): boolean {
    return this.#pending.run.length > 0
  }

  send(request: Request): void {
    this.#write(request)
  }

  /** One `run` at a time. Rejects if this or an earlier request failed. */
  async ask(question: Query, listener?: RunListener): Promise<string> {
    if (this.#error !== undefined) throw this.#error
    const kind = question[0] === 'run' ? 'run' : 'other'
    if (kind === 'run') this.#listener = listener
    this.#write(question)
    return await new Promise((resolve, reject) => this.#pending[kind].push({ resolve, reject }))
  }

  /** Observes how commands use the files of these directories. Resolves with false where that is not possible. */
  async observe(directories: readonly string[], scope: ObserverScope): Promise<boolean> {
    if (!CAN_MOUNT) return false
    const source = cachedProgramSource('static/observer.pl').toString()
    const filter = observerFilter(scope).toString('hex')
    return (await this.ask(['observe', source, filter, scope.watched, ...directories])) === '1'
  }

  /** By relative path. */
  async xattrsBelow(directory: string): Promise<ReadonlyMap<string, Xattrs>> {
    return parseXattrs(await this.ask(['xattrs_below', directory]))
  }

  async xattrsOf(path: string): Promise<Xattrs> {
    const found = CAN_MOUNT ? parseXattrs(await this.ask(['xattrs_of', path])).get('') : undefined
    return found ?? new Map()
  }

  async close(): Promise<void> {
    this.#child.stdin.end()
    await this.closed
  }

  #write(fields: Request | Query): void {
    const { stdin } = this.#child
    const bytes = encodeOsString(`\0\0\0\0${fields.join('\0')}`)
    bytes.writeUInt32BE(bytes.length - 4)
    if (stdin.writableCorked === 0) {
      stdin.cork()
      process.nextTick(() => stdin.uncork())
    }
    stdin.write(bytes)
  }

  #read(bytes: Buffer): void {
    let rest = this.#unread.length === 0 ? bytes : Buffer.concat([this.#unread, bytes])
    while (rest.length >= REPLY_HEADER_BYTES) {
      const end = REPLY_HEADER_BYTES + rest.readUInt32BE(1)
      if (rest.length < end) break
      this.#handle(rest.toString('latin1', 0, 1), rest.subarray(REPLY_HEADER_BYTES, end))
      rest = rest.subarray(end)
    }
    this.#unread = rest
  }

  #handle(type: string, payload: Buffer): void {
    if (type === 'o' || type === 'e') this.#listener?.onOutput(type === 'o' ? 'stdout' : 'stderr', payload)
    else if (type === 'f') this.#listener?.onFrames?.(payload)
    else if (type === 'r') this.#pending.other.shift()?.resolve(decodeOsString(payload))
    else if (type === 'q') this.#listener?.observer?.onCall(decodeOsString(payload).split('\0'))
    else if (type === 'u') this.#listener?.observer?.onReport(decodeOsString(payload))
    else if (type === 'b') this.#listener?.onBackground()
    else if (type === 'p') {
      this.#pids = (payload.toString().match(/\d+/g) ?? []).map(Number)
      this.#listener?.onPids(this.#pids)
    } else {
      this.#pids = []
      this.#pending.run.shift()?.resolve(payload.toString())
    }
  }
}
