// Forking the node and preparing a shell takes longer than a small task. So a shell stays for a moment after its task,
// and forks the next sandbox of the same app.
//
// Programs write to FIFOs. Node's own pipes are sockets in the host's network namespace: they leak its addresses, and
// can carry descriptors whose close blocks the reader for as long as the app likes.
import { type ChildProcess, spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { chmodSync, closeSync, constants, mkdirSync, openSync, writeFileSync } from 'node:fs'
import { Socket } from 'node:net'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { removeDirectory } from '../../fs/remove-tree.ts'
import { quoted } from '../../model/shell-word.ts'
import type { Variables } from '../../model/task.ts'
import { cpuMsOf } from '../hardware/usage.ts'
import { processFileSync, reniceProcess, signalProcess } from '../processes.ts'
import { killSandbox, withDescriptors } from '../sandbox/bubblewrap.ts'
import { diesWithParent } from '../sandbox/isolation.ts'
import { DEFINE_ENTER, enterArguments, type ProgramExit, exitOf, type Launch, type Launched } from './launch.ts'

const IDLE_MS = 2000
const { O_NONBLOCK, O_RDONLY, O_RDWR, O_WRONLY } = constants
const OUTPUTS = ['stdout', 'stderr', 'status'] as const

/** The shells of one executor. */
export class LaunchShells {
  readonly #dir: string
  readonly #all = new Set<LaunchShell>()
  readonly #idle = new Map<LaunchShell, { readonly key: string; readonly timer: NodeJS.Timeout }>()

  /** @param dir is made for their FIFOs */
  constructor(dir: string) {
    this.#dir = dir
  }

  /**
   * Starts bubblewrap.
   * @param owner only tasks with the same one share a shell, since an app can signal its process group
   */
  async launch(launch: Launch, owner: string): Promise<Launched> {
    const inside = setenvArgs(launch.inside ?? {})
    const key = JSON.stringify([owner, launch.niceness, launch.env])
    const shell = this.#takeIdle(key) ?? (await this.#start(launch))
    try {
      const launched = shell.run(launch, inside)
      const release = (isClean: boolean): void => {
        launched.release()
        if (isClean && shell.isRunning) this.#keep(shell, key)
        else shell.kill()
      }
      return { ...launched, release }
    } catch (error) {
      shell.kill()
      throw error
    }
  }

  /** Call when no task runs. */
  async close(): Promise<void> {
    for (const shell of this.#all) shell.kill()
    await Promise.all([...this.#all].map(async ({ removed }) => await removed))
  }

  #takeIdle(key: string): LaunchShell | undefined {
    const [shell] = this.#idle.entries().find(([other, idle]) => idle.key === key && other.isRunning) ?? []
    if (shell !== undefined) this.#forget(shell)
    return shell
  }

  async #start(launch: Launch): Promise<LaunchShell> {
    const shell = new LaunchShell(join(this.#dir, randomUUID()), launch, (await diesWithParent()).length > 0)
    this.#all.add(shell)
    void shell.removed.then(() => {
      this.#all.delete(shell)
      this.#forget(shell)
    })
    await shell.started
    return shell
  }

  #keep(shell: LaunchShell, key: string): void {
    const timer = setTimeout(() => shell.kill(), IDLE_MS)
    this.#idle.set(shell, { key, timer })
  }

  #forget(shell: LaunchShell): void {
    clearTimeout(this.#idle.get(shell)?.timer)
    this.#idle.delete(shell)
  }
}

/** Runs one program at a time. It reports "ready" once, and then "opened" and the exit status for each. */
class LaunchShell {
  readonly started: Promise<void>
  /** it has ended, and its files are gone */
  readonly removed: Promise<void>
  isRunning = true
  readonly #dir: string
  readonly #child: ChildProcess
  readonly #forks: boolean
  #written: Pick<Launch, 'filter'> | undefined
  #onLine: (line: string) => void = () => undefined
  #onExit: (exit: ProgramExit) => void = () => undefined

  /** @param forks false if the shell would outlive a killed node; it then becomes its only program */
  constructor(dir: string, { env, niceness }: Launch, forks: boolean) {
    this.#dir = dir
    this.#forks = forks
    mkdirSync(dir, { recursive: true, mode: 0o700 })
    const shell = withDescriptors(3, [...(forks ? ['setpriv', '--pdeathsig', 'KILL'] : []), '/bin/sh', '-s'])
    const [file = '', ...args] = shell
    this.#child = spawn(file, args, { stdio: ['pipe', 'pipe', 'ignore'], env: { ...env }, cwd: '/', detached: true })
    const { pid, stdin, stdout } = this.#child
    reniceProcess(pid, niceness)
    const exited = exitOf(this.#child).finally(() => (this.isRunning = false))
    this.started = new Promise((resolve, reject) => {
      this.#onLine = () => resolve()
      exited.then(() => reject(new Error(`no FIFOs could be made in ${dir}`)), reject)
    })
    this.removed = exited
      .then(
        exit => this.#onExit(exit),
        () => undefined
      )
      .then(async () => await removeDirectory(dir))
      // the executor's directory is removed as a whole
      .catch(() => undefined)
    // without free descriptors there are no pipes
    if (stdout) createInterface({ input: stdout }).on('line', line => this.#onLine(line))
    const fifos = [...OUTPUTS, 'inside'].map(name => this.#word(name)).join(' ')
    stdin?.on('error', () => undefined)
    stdin?.write(`${DEFINE_ENTER}PATH=$PATH:/usr/bin:/bin mkfifo -m 600 ${fifos} || exit; echo ready\n`)
  }

  run(launch: Launch, inside: Buffer): Omit<Launched, 'release'> & { readonly release: () => void } {
    const { pid = 0, stdin } = this.#child
    const words = enterArguments(launch)
    if (words.some(word => word.includes('\0'))) throw new Error('an argument has a null byte')
    // ext4 flushes a file that is written anew
    if (this.#written?.filter !== launch.filter || this.#written === undefined)
      writeFileSync(join(this.#dir, 'filter'), launch.filter ?? '')
    this.#written = { filter: launch.filter }
    using opened = new DisposableStack()
    const [stdout, stderr, status] = OUTPUTS.map(name => this.#openOutput(name, opened))
    // the data would be lost if this closed before the shell has opened the other end
    const fd = openSync(join(this.#dir, 'inside'), O_RDWR | O_NONBLOCK)
    const input = opened.adopt(new Socket({ fd, readable: false }), socket => socket.destroy())
    const written = new Promise(resolve => input.on('error', resolve).write(inside, resolve))
    const exited = new Promise<ProgramExit>(resolve => {
      this.#onExit = resolve
      this.#onLine = line => {
        if (line === 'opened') void written.then(() => input.destroy())
        else resolve({ code: Number(line), signal: null })
      }
    }).finally(() => [stdout, stderr, status].forEach(output => output?.letEnd()))
    const earlierCpuMs = cpuMsOf(processFileSync(pid, 'stat') ?? '')
    const inputs = `exec </dev/null 4<${this.#word('filter')} 5<${this.#word('inside')}; echo opened`
    const outputs = `exec >${this.#word('stdout')} 2>${this.#word('stderr')} 3>${this.#word('status')}`
    const start = `${inputs}; ${outputs}; enter ${words.map(quoted).join(' ')}`
    stdin?.write(this.#forks ? `(${start}); echo $?\n` : `${start}\n`)
    // the last app may have stopped its process group as it ended
    signalProcess(pid, 'SIGCONT')
    const held = opened.move()
    const streams = { stdout: stdout?.stream, stderr: stderr?.stream, ...(status && { status: status.stream }) }
    return { pid, earlierCpuMs, ...streams, exited, release: () => held.dispose() }
  }

  kill(): void {
    if (this.isRunning) killSandbox(this.#child.pid)
    this.isRunning = false
  }

  /** The stream ends once `letEnd` was called and the program has closed it, or has never opened it. */
  #openOutput(name: string, opened: DisposableStack): { readonly stream: Socket; readonly letEnd: () => void } {
    const path = join(this.#dir, name)
    // A root node's container user opens it again as /dev/stderr. The directory keeps everyone else out.
    chmodSync(path, 0o622)
    const fd = openSync(path, O_RDONLY | O_NONBLOCK)
    const stream = opened.adopt(new Socket({ fd, writable: false }), socket => socket.destroy())
    const writer = opened.use(new DisposableStack())
    writer.adopt(openSync(path, O_WRONLY | O_NONBLOCK), closeSync)
    return { stream, letEnd: () => writer.dispose() }
  }

  #word(name: string): string {
    return quoted(join(this.#dir, name))
  }
}

/** Encodes an environment for bubblewrap's `--args`. */
function setenvArgs(env: Variables): Buffer {
  const args = Object.entries(env).flatMap(([name, value]) => ['--setenv', name, value])
  const text = args.map(arg => `${arg}\0`).join('')
  // A NUL byte would inject arguments, such as a host mount. Check the encoded text, because a value from untrusted
  // JSON may be an array despite its type.
  if (text.split('\0').length !== args.length + 1) throw new Error('a variable of its environment has a null byte')
  return Buffer.from(text)
}
