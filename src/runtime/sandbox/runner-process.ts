import { type ChildProcess, spawn, type StdioOptions } from 'node:child_process'
import { open } from 'node:fs/promises'
import { PassThrough, type Readable, type Writable } from 'node:stream'
import { cpuMsOf } from '../hardware/usage.ts'
import { readContent } from '../../model/task.ts'
import { APP_SHELL_PRELUDE, processFileSync, reniceProcess, signalProcess } from '../processes.ts'
import { FRAME } from '../runner/messages.ts'
import { killSandbox, withDescriptors } from './bubblewrap.ts'
import { type SandboxCommand, sendFilter } from './isolation.ts'
import { guardMemory, MEMORY_LINES } from './memory-guard.ts'
import { encodeTaskHeader, FrameDecoder, type TaskMessage } from './runner-frames.ts'

const STDERR_TAIL_CHARS = 8 * 1024
/** Only a compromised runner, flooding the node, writes more. */
const MAX_STDERR_CHARS = 1024 * 1024
const READ_BYTES = 256 * 1024
/** Node uses about 20 and 11. With many more, an app could cause unkillable kernel work on file watches. */
const [MAX_DESCRIPTORS, MAX_THREADS] = [64, 64]
const FAIL_WITH = ['/bin/sh', '-c', 'echo "$0" >&2; exit 1']

export interface RunnerExit {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
  /** tail of the runner's own stderr, not the app's */
  readonly stderr: string
}

export interface RunnerEvents {
  onFrame: (kind: number, payload: Buffer) => void
  /** called when the process is gone and `onFrame` has had all its frames */
  onExit: (exit: RunnerExit) => void
}

/** What a `TaskSession` needs of its runner, which in a browser is a frame. */
export type Runner = Pick<
  RunnerProcess,
  'send' | 'kill' | 'pause' | 'resume' | 'freeze' | 'thaw' | 'limitMemory' | 'residentBytes' | 'cpuMs' | 'newCpuMs'
>

export class RunnerProcess {
  readonly #child: ChildProcess
  readonly #stdin: Writable
  readonly #stdout: Readable
  readonly #command: SandboxCommand
  readonly #niceness: number
  #pid: number | undefined
  #maxBytes: number | undefined
  #reportedCpuMs = 0
  #stderr = ''
  #killed = false
  #hasEnded = false
  #frozen = false
  #protocolError: string | undefined
  #sending: Promise<void> | undefined
  /** /proc cache for one batch of frames; valid because every task that the batch completes has already ended */
  #procFiles: Map<string, string> | undefined
  /** resolves once the process and its descriptors are gone */
  readonly exited: Promise<RunnerExit>
  events: RunnerEvents

  constructor(command: SandboxCommand, events: RunnerEvents) {
    this.events = events
    this.#niceness = command.niceness?.() ?? 0
    const stdio: StdioOptions = ['pipe', 'pipe', 'pipe', ...(command.inNamespaces ? (['pipe', 'pipe'] as const) : [])]
    const limits = command.inNamespaces ? `${APP_SHELL_PRELUDE}; ulimit -n ${MAX_DESCRIPTORS}` : APP_SHELL_PRELUDE
    const loss = command.loss?.()
    // report it like any other startup failure
    const argv = loss === undefined ? [command.file, ...command.args] : [...FAIL_WITH, loss]
    const shell = ['/bin/sh', '-c', `${limits}; exec "$@"`, 'sh', ...argv]
    const [file = '', ...args] = command.inNamespaces ? withDescriptors(stdio.length, shell) : shell
    this.#child = spawn(file, args, { stdio, env: { ...command.env }, cwd: '/', detached: command.inNamespaces })
    // on EMFILE there is no process or pipe, and `error` follows
    const pipes = (this.#child.stdio as ChildProcess['stdio'] | undefined) ?? []
    let chars = 0
    const keep = (text: string): void => {
      if ((chars += text.length) > MAX_STDERR_CHARS) this.kill()
      this.#stderr = (this.#stderr + text).slice(-STDERR_TAIL_CHARS)
    }
    this.exited = new Promise(resolve => {
      const end = (code: number | null, signal: NodeJS.Signals | null): void => {
        const exit = { code, signal, stderr: this.#protocolError ?? this.#stderr }
        this.#hasEnded = true
        if (this.#pid !== undefined) guardMemory(this.#pid, undefined)
        resolve(exit)
        this.events.onExit(exit)
      }
      this.#child.once('error', error => {
        keep(error.message)
        if (this.#child.pid !== undefined) return
        for (const pipe of pipes) pipe?.destroy()
        end(null, null)
      })
      this.#child.once('close', end)
    })
    const [stdin, stdout, stderr, infoPipe, filterPipe] = pipes
    this.#stdin = (stdin as Writable | undefined) ?? new PassThrough()
    this.#stdout = (stdout as Readable | undefined) ?? new PassThrough()
    this.#command = command
    this.#pid = command.inNamespaces ? undefined : this.#child.pid
    // early, because only threads started later inherit the priority
    reniceProcess(this.#child.pid, this.#niceness)
    if (infoPipe !== null && infoPipe !== undefined) this.#readPid(infoPipe as Readable)
    sendFilter(filterPipe)
    // the exit status reports the cause
    this.#stdin.on('error', () => undefined)
    ;(stderr as Readable | undefined)?.setEncoding('utf8').on('data', keep)
    this.#readFrames()
  }

  /**
   * Queues a task. Returns undefined if it was written synchronously. Rejects if an input is unreadable; the caller
   * must then kill the runner.
   *
   * Must not await anything after the last byte: the app starts then, but its timer only when this resolves.
   */
  send({ header, contents }: TaskMessage): Promise<void> | undefined {
    const head = encodeTaskHeader(header)
    if (this.#sending === undefined && contents.every(({ content }) => content instanceof Uint8Array)) {
      if (this.#stdin.writableCorked === 0) {
        this.#stdin.cork()
        process.nextTick(() => this.#stdin.uncork())
      }
      this.#stdin.write(head)
      for (const { content } of contents) if ((content as Uint8Array).byteLength > 0) this.#stdin.write(content)
      return undefined
    }
    const sent = (this.#sending ?? Promise.resolve()).then(async () => {
      await this.#write(head)
      for (const file of contents) {
        if (this.#isInputClosed) return
        if (file.size === 0) continue
        const content = await readContent(file)
        if (content instanceof Uint8Array && content.byteLength !== file.size)
          throw new Error(`has ${content.byteLength} bytes, ${file.size} were announced`)
        await (content instanceof Uint8Array ? this.#write(content) : this.#stream(content.hostPath, file.size))
      }
    })
    const settled = sent
      .catch(() => undefined)
      .then(() => {
        if (this.#sending === settled) this.#sending = undefined
      })
    this.#sending = settled
    return sent
  }

  pause(): void {
    this.#stdout.pause()
  }
  resume(): void {
    this.#stdout.resume()
  }

  /** Kills the process and drops its unread frames. */
  kill(): void {
    if (this.#killed) return
    this.#killed = true
    if (!this.#command.inNamespaces) this.#child.kill('SIGKILL')
    // after it exits, its pids may be reused
    else if (this.#child.exitCode === null && this.#child.signalCode === null) this.#killSandbox()
    this.#stdin.destroy()
    this.#stdout.resume()
  }

  /**
   * Stops the process until `thaw`. Returns false when that is not possible, or when a stopped process would stay
   * behind if this process died.
   */
  freeze(): boolean {
    if (!this.#command.diesWithParent || this.#killed) return false
    this.#frozen ||= this.#signal('SIGSTOP')
    return this.#frozen
  }

  thaw(): void {
    if (!this.#frozen) return
    this.#frozen = false
    this.#signal('SIGCONT')
  }

  get isKilled(): boolean {
    return this.#killed
  }

  /**
   * RSS plus swap plus page tables, which an app can grow without bound by reading untouched memory. Undefined without
   * /proc. Kills a runner that cannot be measured because it has too many threads or no main thread.
   */
  residentBytes(): number | undefined {
    const status = this.#proc('status')
    if (status === undefined) return undefined
    const sizes = [...status.matchAll(MEMORY_LINES)]
    const threads = Number(/\nThreads:\s+(\d+)/.exec(status)?.[1])
    // not `kill`: a normally exiting runner looks the same, and its last frames must be read
    if (threads > (sizes.length === 0 ? 1 : MAX_THREADS)) this.#signal('SIGKILL')
    return sizes.reduce((sum, [, kib]) => sum + Number(kib) * 1024, 0)
  }

  /** Stops the runner above this limit even while the event loop is blocked. Applies only if `freeze` is supported. */
  limitMemory(bytes: number): void {
    this.#maxBytes = bytes
    if (this.#pid !== undefined && this.#command.diesWithParent && !this.#hasEnded) guardMemory(this.#pid, bytes)
  }

  /** Cumulative CPU time; undefined without /proc. */
  cpuMs(): number | undefined {
    const stat = this.#proc('stat')
    return stat === undefined ? undefined : cpuMsOf(stat)
  }

  /** CPU time since the previous call, or since the start. */
  newCpuMs(): number {
    const before = this.#reportedCpuMs
    this.#reportedCpuMs = this.cpuMs() ?? before
    return Math.max(0, this.#reportedCpuMs - before)
  }

  /**
   * Kills the runner and lets bubblewrap reap it. Only then is its CPU time credited to this node, which would
   * otherwise mistake it for foreign load and pause.
   */
  #killSandbox(): void {
    if (!this.#signal('SIGKILL')) killSandbox(this.#child.pid)
  }

  #signal(signal: NodeJS.Signals): boolean {
    return this.#pid !== undefined && signalProcess(this.#pid, signal)
  }

  #proc(file: string): string | undefined {
    if (process.platform !== 'linux' || this.#pid === undefined) return undefined
    const text = this.#procFiles?.get(file) ?? processFileSync(this.#pid, file)
    if (text !== undefined) this.#procFiles?.set(file, text)
    return text
  }

  #readFrames(): void {
    const decoder = new FrameDecoder()
    this.#stdout.on('data', (chunk: Buffer) => {
      if (this.#killed) return
      this.#procFiles = new Map()
      try {
        decoder.push(chunk, (kind, payload) => {
          if (!this.#killed) this.events.onFrame(kind, payload)
        })
      } catch (error) {
        this.#protocolError = `The runner sent ${(error as Error).message}.`
        this.kill()
      }
      this.#procFiles = undefined
    })
  }

  #readPid(pipe: Readable): void {
    let text = ''
    pipe
      .setEncoding('utf8')
      .on('error', () => undefined)
      .on('data', (part: string) => {
        text = (text + part).slice(0, 4096)
        const match = /"child-pid":\s*(\d+)/.exec(text)
        if (match === null || this.#pid !== undefined) return
        this.#pid = Number(match[1])
        reniceProcess(this.#pid, this.#niceness)
        // a busy node may receive `ready` before the pid
        if (this.#maxBytes !== undefined) this.limitMemory(this.#maxBytes)
      })
  }

  /** Stop reading inputs then: their task has released its slot, so nothing would bound the wasted reads. */
  get #isInputClosed(): boolean {
    return this.#killed || this.#stdin.destroyed
  }

  async #stream(path: string, size: number): Promise<void> {
    const file = await open(path, 'r')
    try {
      for (let left = size; left > 0 && !this.#isInputClosed;) {
        const { bytesRead, buffer } = await file.read(Buffer.allocUnsafe(Math.min(READ_BYTES, left)))
        if (bytesRead === 0) throw new Error(`has only ${size - left} of ${size} bytes`)
        await this.#write(buffer.subarray(0, bytesRead))
        left -= bytesRead
      }
    } finally {
      // not awaited (see `send`); a failed close of a read-only file is harmless
      file.close().catch(() => undefined)
    }
  }

  async #write(bytes: Uint8Array): Promise<void> {
    if (this.#isInputClosed || bytes.byteLength === 0) return
    if (this.#stdin.write(bytes)) return
    await new Promise<void>(resolve => {
      const done = (): void => {
        this.#stdin.off('drain', done).off('close', done)
        resolve()
      }
      this.#stdin.on('drain', done).on('close', done)
    })
  }
}

const START_TIMEOUT_MS = 120_000

/**
 * Starts a runner and resolves when it is ready. Rejects if it exits first.
 * @param onSpawn called as soon as the process is spawned
 */
export async function startRunner(
  command: SandboxCommand,
  onSpawn: (runner: RunnerProcess) => void
): Promise<RunnerProcess> {
  return await new Promise((resolve, reject) => {
    const runner = new RunnerProcess(command, {
      onFrame: kind => {
        clearTimeout(timer)
        if (kind === FRAME.ready) resolve(runner)
        else runner.kill()
      },
      onExit: exit => {
        clearTimeout(timer)
        reject(startError(exit))
      }
    })
    const timer = setTimeout(() => runner.kill(), START_TIMEOUT_MS)
    onSpawn(runner)
  })
}

export function startError({ code, signal, stderr }: RunnerExit): Error {
  return new Error(`the runner ended while starting (${signal ?? `code ${code}`}): ${stderr.trim().slice(-500)}`)
}
