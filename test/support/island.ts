import { type ChildProcess, execFile, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { type AddressInfo, createServer, type Server } from 'node:net'
import { promisify } from 'node:util'

/** Looks public to the nodes, but is local to the island, and on none of its subnets. */
export const PUBLIC_IP = '11.22.34.5'

const IS_ROOT = process.getuid?.() === 0
const UNSHARE = ['unshare', ...(IS_ROOT ? [] : ['--user', '--map-root-user']), '--net', '--mount']

export const HAS_ISLANDS = spawnSync(UNSHARE[0] as string, [...UNSHARE.slice(1), 'ip', 'link']).status === 0

/** Holds the namespaces. It connects sockets that it is sent to a port, and sends back listening ones. */
const HOLDER = `const net = require('node:net')
  process.on('disconnect', () => process.exit()).on('message', ({ port, host }, from) => {
    if (host !== undefined) {
      const server = net.createServer().listen(port, host, () => process.send('', server, () => server.close()))
      return
    }
    if (from === undefined) return
    const to = net.connect({ port, host: '127.0.0.1', noDelay: true })
    from.pipe(to).pipe(from)
    for (const [a, b] of [[from, to], [to, from]]) a.on('error', () => b.destroy())
  })
  process.send('')`

/** A network namespace without a way out, with mounts of its own. It needs no root. */
export class Island {
  /** runs a command inside */
  readonly prefix: readonly string[]
  readonly #holder: ChildProcess
  readonly #servers: Server[] = []

  private constructor(holder: ChildProcess) {
    this.#holder = holder
    const user = IS_ROOT ? [] : ['--user', '--preserve-credentials']
    this.prefix = ['nsenter', `--target=${holder.pid}`, ...user, '--net', '--mount', '--wd']
  }

  static async make(): Promise<Island> {
    const setup = `ip link set lo up && ip route add local ${PUBLIC_IP} dev lo && exec "$0" -e "$1"`
    const [command = '', ...args] = [...UNSHARE, 'sh', '-c', setup, process.execPath, HOLDER]
    const holder = spawn(command, args, { stdio: ['ignore', 'inherit', 'inherit', 'ipc'] })
    await once(holder, 'message')
    return new Island(holder)
  }

  /** A path as the island sees it, with its mounts. */
  path(path: string): string {
    return `/proc/${this.#holder.pid}/root${path}`
  }

  start(command: readonly string[], env: NodeJS.ProcessEnv = {}): ChildProcess {
    return spawn('nsenter', [...this.prefix.slice(1), ...command], { env: { ...process.env, ...env }, stdio: 'ignore' })
  }

  /** Runs a command that must succeed, and returns its output. */
  async run(command: readonly string[], env: NodeJS.ProcessEnv = {}): Promise<string> {
    const options = { env: { ...process.env, ...env }, maxBuffer: 2 ** 28 }
    return (await promisify(execFile)('nsenter', [...this.prefix.slice(1), ...command], options)).stdout
  }

  /** Makes a port of the island reachable from here, and returns the port on this loopback. */
  async expose(port: number): Promise<number> {
    const server = createServer({ pauseOnConnect: true }, socket => this.#holder.send({ port }, socket, () => {}))
    this.#servers.push(server.listen(0, '127.0.0.1'))
    await once(server, 'listening')
    return (server.address() as AddressInfo).port
  }

  /** Has a server of this process listen on the island. */
  async listen(server: Server, host: string, port: number): Promise<void> {
    this.#holder.send({ host, port })
    const [, listening] = (await once(this.#holder, 'message')) as [string, Server]
    this.#servers.push(listening.on('connection', socket => server.emit('connection', socket)))
  }

  async close(): Promise<void> {
    for (const server of this.#servers) server.close()
    const gone = once(this.#holder, 'exit')
    this.#holder.kill('SIGKILL')
    await gone
  }
}
