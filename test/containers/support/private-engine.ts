import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { mkdir, open } from 'node:fs/promises'
import { join } from 'node:path'
import { vi } from 'vitest'
import { connectEngine } from '../../../src/runtime/containers/engine.ts'
import { deadline } from '../../../src/util/deadline.ts'

const DAEMON = ['/usr/sbin/dockerd', '/usr/bin/dockerd'].find(path => existsSync(path))

/** A dedicated Docker daemon that a test may kill. */
export class PrivateEngine {
  readonly socket: string
  readonly #dir: string
  #child: ChildProcess | undefined

  private constructor(dir: string) {
    this.#dir = dir
    this.socket = join(dir, 'docker.sock')
  }

  /** The reason to skip, if no daemon can be started here. */
  static whyNot(): string | undefined {
    if (process.getuid?.() !== 0) return 'only root can start an engine'
    return DAEMON === undefined ? 'dockerd is not installed' : undefined
  }

  static async start(dir: string): Promise<PrivateEngine> {
    const engine = new PrivateEngine(dir)
    await mkdir(dir, { recursive: true })
    await engine.restart()
    return engine
  }

  async restart(): Promise<void> {
    this.#child = await this.#spawn()
    await vi.waitUntil(
      async () => {
        // dockerd exits if processes of a killed predecessor are still terminating.
        if (this.#child?.exitCode !== null) this.#child = await this.#spawn()
        return await connectEngine(this.socket, deadline(2000)).then(
          () => true,
          () => false
        )
      },
      { timeout: 90_000, interval: 500 }
    )
  }

  async #spawn(): Promise<ChildProcess> {
    const log = await open(join(this.#dir, 'log'), 'a')
    const folders = ['--data-root', join(this.#dir, 'data'), '--exec-root', join(this.#dir, 'exec')]
    const options = ['--pidfile', join(this.#dir, 'pid'), '--bridge', 'none', '--iptables=false', '--ip-forward=false']
    const child = spawn(DAEMON ?? '', ['-H', `unix://${this.socket}`, ...folders, ...options], {
      stdio: ['ignore', log.fd, log.fd]
    })
    await log.close()
    return child
  }

  async containers(): Promise<number> {
    const { api } = await connectEngine(this.socket, deadline(60_000))
    return (await api.listContainers({ all: true })).length
  }

  /** kill -9 of the engine and of the containerd it started. */
  async kill(): Promise<void> {
    const containerd = this.#containerd()
    await this.#end('SIGKILL')
    // A new daemon would attach to the dying containerd and exit with it.
    if (containerd !== undefined) await vi.waitUntil(() => !killed(containerd), { timeout: 60_000, interval: 20 })
  }

  async stop(): Promise<void> {
    await this.#end('SIGTERM')
    this.#endShims()
    // A killed daemon leaves its mounts behind.
    for (const line of readFileSync('/proc/mounts', 'utf8').split('\n').reverse()) {
      const path = line.split(' ')[1] ?? ''
      if (path.startsWith(`${this.#dir}/`)) execFileSync('umount', ['--lazy', path])
    }
  }

  /** Kills containerd shims, which outlive a killed daemon. */
  #endShims(): void {
    for (const pid of readdirSync('/proc').filter(name => /^\d+$/.test(name))) {
      try {
        const args = readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0')
        if (args[0]?.includes('containerd-shim') === true && args.some(arg => arg.startsWith(`${this.#dir}/`)))
          process.kill(Number(pid), 'SIGKILL')
      } catch {
        // Already exited.
      }
    }
  }

  async #end(signal: NodeJS.Signals): Promise<void> {
    const child = this.#child
    if (child === undefined || child.exitCode !== null || child.signalCode !== null) return
    const gone = new Promise(resolve => {
      child.once('exit', resolve)
    })
    child.kill(signal)
    await gone
  }

  #containerd(): number | undefined {
    const file = join(this.#dir, 'exec', 'containerd', 'containerd.pid')
    return existsSync(file) ? Number(readFileSync(file, 'utf8')) : undefined
  }
}

/** Kills a process; false when it is gone. */
function killed(pid: number): boolean {
  try {
    return process.kill(pid, 'SIGKILL')
  } catch {
    return false
  }
}
