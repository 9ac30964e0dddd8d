import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { isAbsolute, join } from 'node:path'
import type { Duplex } from 'node:stream'
import type { LogStream } from '../../model/task.ts'
import { decodeOsString, encodeOsString } from '../../util/os-string.ts'
import { cachedProgramSource } from '../../util/program-files.ts'
import { signalProcess, reniceProcess } from '../../runtime/processes.ts'

/** Linux's numbers for mount, umount2, unshare, prctl, llistxattr and lsetxattr. */
const GENERIC_SYSCALLS = [40, 39, 97, 167, 12, 6]
const SYSCALLS_BY_ARCH: Partial<Record<string, readonly number[]>> = {
  x64: [165, 166, 272, 157, 195, 189],
  arm64: GENERIC_SYSCALLS,
  riscv64: GENERIC_SYSCALLS,
  loong64: GENERIC_SYSCALLS
}
const SYSCALLS = process.platform === 'linux' ? SYSCALLS_BY_ARCH[process.arch] : undefined
export const CAN_MOUNT = SYSCALLS !== undefined
export const MOUNT_SYSCALL = SYSCALLS?.[0]

const REPLY_HEADER_BYTES = 5

export function findPerl(): string | undefined {
  const directories = ['/usr/bin', ...(process.env['PATH'] ?? '').split(':').filter(isAbsolute)]
  return directories.map(directory => join(directory, 'perl')).find(path => existsSync(path))
}

type Request =
  | readonly ['env', umask: number, niceness: number, ...assignments: string[]]
  /** `reap`: a command ends only when all its descendants have */
  | readonly ['reap' | 'unshare' | 'pids']
  | readonly ['signal', 'STOP' | 'CONT' | 'TERM' | 'KILL']
  | readonly ['mount', type: string, target: string, flags: number, options: string]
  /** `chroot`: commands get this root. `setxattr` fails where the file system has no user attributes */
  | readonly ['umount' | 'remove' | 'chroot' | 'setxattr', path: string]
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
  /** answered with the files that processes have open or mapped, separated by NUL */
  | readonly ['held']
  /** answered with a relative path and a name for each extended attribute, all separated by NUL */
  | readonly ['xattrs', directory: string]
  | readonly ['read', path: string]
  /** answered with a path that could not be removed, if there is one */
  | readonly ['undo', merged: string, upper: string, ...relativePaths: string[]]
  /** answered with the wait status and the CPU milliseconds */
  | readonly ['run', cwd: string, stdin: string, assignments: number, ...assignmentsThenArgv: string[]]

export interface RunListener {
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
  readonly #pending: Partial<Record<'run' | 'other', Omit<PromiseWithResolvers<string>, 'promise'>>> = {}
  #listener: RunListener | undefined
  #pids: readonly number[] = []
  #error: Error | undefined

  /** @param sandbox the command line that it runs under, if any */
  constructor(sandbox: readonly string[], cwd: string, { niceness, isPersistent = false }: LauncherOptions) {
    const perl = [findPerl() ?? 'perl', '-e', 'eval $ENV{LAUNCHER}; die $@', ...(SYSCALLS ?? []).map(String)]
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
        for (const { reject } of Object.values(this.#pending)) reject(this.#error)
        resolve()
      })
    })
  }

  /** of the sandbox, from which every command descends */
  get pid(): number {
    return this.#child.pid ?? 0
  }

  send(request: Request): void {
    this.#write(request)
  }

  /** One `run` and one other at a time. Rejects if this or an earlier request failed. */
  async ask(question: Query, listener?: RunListener): Promise<string> {
    if (this.#error !== undefined) throw this.#error
    const kind = question[0] === 'run' ? 'run' : 'other'
    if (kind === 'run') this.#listener = listener
    this.#write(question)
    return await new Promise((resolve, reject) => (this.#pending[kind] = { resolve, reject }))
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
    else if (type === 'r') this.#pending.other?.resolve(decodeOsString(payload))
    else if (type === 'b') this.#listener?.onBackground()
    else if (type === 'p') {
      this.#pids = (payload.toString().match(/\d+/g) ?? []).map(Number)
      this.#listener?.onPids(this.#pids)
    } else {
      this.#pids = []
      this.#pending.run?.resolve(payload.toString())
    }
  }
}
