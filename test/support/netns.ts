import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { type AddressInfo, connect, createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { Api } from './nodes.ts'

const run = promisify(execFile)
const PREFIX = 'nightshift-reach'
const ROUTER_RULES = fileURLToPath(new URL('nat-router.nft', import.meta.url))
/** The address of every host behind a router. */
const LAN_IP = '10.77.0.2'

export interface RouterOptions {
  /** gives each flow a random public port, which defeats hole punching; default false */
  readonly symmetric?: boolean
}

/** Why network namespaces are unavailable, or undefined if they work. */
export async function whyNoNetworks(): Promise<string | undefined> {
  if (process.getuid?.() !== 0) return 'network namespaces need root'
  const probe = `${PREFIX}-${process.pid}-probe`
  try {
    await ip('netns', 'add', probe)
    await within(probe, 'nft', '--file', ROUTER_RULES)
    return undefined
  } catch (error) {
    return (
      'network namespaces do not work here: ' +
      (error instanceof Error ? (error.message.split('\n')[0] ?? '') : String(error))
    )
  } finally {
    await ip('netns', 'del', probe).catch(() => undefined)
  }
}

async function ip(...args: readonly string[]): Promise<string> {
  return (await run('ip', args)).stdout
}

async function within(namespace: string, ...command: readonly string[]): Promise<string> {
  return await ip('netns', 'exec', namespace, ...command)
}

/**
 * A simulated internet: one segment of public addresses with hosts and NAT routers. Interfaces are removed with their
 * namespaces.
 */
export class Internet {
  readonly dir: string
  readonly #proxies: (() => Promise<void>)[] = []
  readonly #names = new Set<string>()

  private constructor(dir: string) {
    this.dir = dir
  }

  static async make(): Promise<Internet> {
    await removeLeftovers()
    const internet = new Internet(await mkdtemp(join(tmpdir(), `${PREFIX}-${process.pid}-`)))
    try {
      await internet.#namespace('wan')
      await internet.#in('wan', 'ip', 'link', 'add', 'name', 'segment', 'type', 'bridge')
      await internet.#in('wan', 'ip', 'link', 'set', 'segment', 'up')
      return internet
    } catch (error) {
      await internet.close()
      throw error
    }
  }

  /** Adds a public host at `11.22.33.<last>`. */
  async host(name: string, last: number): Promise<void> {
    await this.#namespace(name)
    await this.#plug(name, last)
  }

  /** Adds a host behind an nftables router at `11.22.33.<last>`, which masquerades it and drops unsolicited traffic. */
  async hidden(name: string, last: number, { symmetric = false }: RouterOptions = {}): Promise<void> {
    const router = `${name}-nat`
    await this.#namespace(router)
    await this.#plug(router, last)
    await this.#namespace(name)
    await ip(
      'link',
      'add',
      'name',
      'lan',
      'netns',
      this.of(router),
      'type',
      'veth',
      'peer',
      'name',
      'eth',
      'netns',
      this.of(name)
    )
    await this.#in(router, 'ip', 'addr', 'add', '10.77.0.1/24', 'dev', 'lan')
    await this.#in(router, 'ip', 'link', 'set', 'lan', 'up')
    await this.#in(name, 'ip', 'addr', 'add', `${LAN_IP}/24`, 'dev', 'eth')
    await this.#in(name, 'ip', 'link', 'set', 'eth', 'up')
    await this.#in(name, 'ip', 'route', 'add', 'default', 'via', '10.77.0.1')
    await this.#in(router, 'sysctl', '-qw', 'net.ipv4.ip_forward=1')
    await this.#in(router, 'nft', '--file', ROUTER_RULES)
    if (symmetric) await this.#in(router, 'nft', 'insert rule ip router outbound oifname "eth" masquerade fully-random')
  }

  /** Forwards a TCP port of a hidden host's router to that host. */
  async forward(name: string, port: number): Promise<void> {
    const rule = `add rule ip router forwarded_ports iifname "eth" tcp dport ${port} dnat to ${LAN_IP}`
    await this.#in(`${name}-nat`, 'nft', rule)
  }

  /** Makes a hidden host's router drop all UDP, as strict firewalls do. */
  async blockUdp(name: string): Promise<void> {
    await this.#in(`${name}-nat`, 'nft', 'insert rule ip router forward meta l4proto udp drop')
  }

  /** The bytes that a host, or its router, has received from the internet. */
  async received(name: string): Promise<number> {
    return (await this.#traffic(name)).rx.bytes
  }

  async sent(name: string): Promise<number> {
    return (await this.#traffic(name)).tx.bytes
  }

  async #traffic(name: string): Promise<Record<'rx' | 'tx', { bytes: number }>> {
    const json = await this.#in(this.#edge(name), 'ip', '-json', '-stats', 'link', 'show', 'eth')
    return (JSON.parse(json) as [{ stats64: Record<'rx' | 'tx', { bytes: number }> }])[0].stats64
  }

  /** Sets the uplink of a host, or of its router, up or down. */
  async link(name: string, state: 'up' | 'down'): Promise<void> {
    await this.#in('wan', 'ip', 'link', 'set', this.#port(name), state)
  }

  /** Changes the public address of a host, or of its router. Existing connections die silently. */
  async move(name: string, last: number): Promise<void> {
    await this.#in(this.#edge(name), 'ip', 'addr', 'flush', 'dev', 'eth')
    await this.#in(this.#edge(name), 'ip', 'addr', 'add', `11.22.33.${last}/24`, 'dev', 'eth')
    if (this.#edge(name) === name) return
    // The router would go on translating packets for its old address.
    const rule = `add rule ip router other_addresses iifname "eth" ip daddr != 11.22.33.${last} drop`
    await this.#in(this.#edge(name), 'nft', `flush chain ip router other_addresses; ${rule}`)
  }

  /** Command prefix that runs a program on a host. */
  on(name: string): readonly string[] {
    return ['ip', 'netns', 'exec', this.of(name)]
  }

  of(name: string): string {
    return `${PREFIX}-${process.pid}-${name}`
  }

  /** The HTTP API of a node on a host, which listens on the loopback of its own namespace. */
  async api(name: string, dataDir: string): Promise<Api> {
    const { url, token } = JSON.parse(await readFile(join(dataDir, 'api.json'), 'utf8')) as {
      url: string
      token: string
    }
    const path = join(this.dir, `gate-${this.#proxies.length}`)
    const script = `const net = require('node:net')
      process.stdin.once('close', () => process.exit()).resume()
      net.createServer(from => { const to = net.connect(${new URL(url).port}, '127.0.0.1'); from.pipe(to).pipe(from); from.on('error', () => to.destroy()); to.on('error', () => from.destroy()) }).listen(${JSON.stringify(path)}, () => console.log('open'))`
    const [command = '', ...args] = [...this.on(name), process.execPath, '-e', script]
    const proxy = spawn(command, args, { stdio: ['pipe', 'pipe', 'inherit'] })
    const gone = once(proxy, 'exit')
    await once(proxy.stdout, 'data')
    const server = createServer(from => {
      const to = connect(path)
      from.pipe(to).pipe(from)
      from.on('error', () => to.destroy())
      to.on('error', () => from.destroy())
    })
    await new Promise<void>(resolve => {
      server.listen(0, '127.0.0.1', resolve)
    })
    this.#proxies.push(async () => {
      server.close()
      proxy.kill('SIGKILL')
      await gone
    })
    const seen = join(this.dir, `api-${this.#proxies.length}`)
    await mkdir(seen)
    await writeFile(
      join(seen, 'api.json'),
      JSON.stringify({ url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, token })
    )
    return await Api.of(seen)
  }

  /** Removes all namespaces. Their nodes must have exited. */
  async close(): Promise<void> {
    for (const close of this.#proxies) await close()
    for (const name of this.#names) await ip('netns', 'del', this.of(name))
    await rm(this.dir, { recursive: true, force: true })
  }

  async #namespace(name: string): Promise<void> {
    await ip('netns', 'add', this.of(name))
    this.#names.add(name)
    await this.#in(name, 'ip', 'link', 'set', 'lo', 'up')
  }

  async #plug(name: string, last: number): Promise<void> {
    await ip(
      'link',
      'add',
      'name',
      'eth',
      'netns',
      this.of(name),
      'type',
      'veth',
      'peer',
      'name',
      this.#port(name),
      'netns',
      this.of('wan')
    )
    await this.#in('wan', 'ip', 'link', 'set', this.#port(name), 'master', 'segment', 'up')
    await this.#in(name, 'ip', 'addr', 'add', `11.22.33.${last}/24`, 'dev', 'eth')
    await this.#in(name, 'ip', 'link', 'set', 'eth', 'up')
  }

  #port(name: string): string {
    // Interface names have at most 15 characters.
    return `p-${[...this.#names].indexOf(this.#edge(name))}`
  }

  /** The namespace that holds a host's public address. */
  #edge(name: string): string {
    return this.#names.has(`${name}-nat`) ? `${name}-nat` : name
  }

  async #in(name: string, ...command: readonly string[]): Promise<string> {
    return await within(this.of(name), ...command)
  }
}

/** Removes the namespaces, processes and directories of killed test runs. */
async function removeLeftovers(): Promise<void> {
  const names = (await ip('netns', 'list')).split('\n').map(line => line.split(' ')[0] ?? '')
  for (const name of names) {
    const owner = new RegExp(`^${PREFIX}-(\\d+)-`).exec(name)?.[1]
    if (owner === undefined || alive(Number(owner))) continue
    try {
      for (const pid of (await ip('netns', 'pids', name)).split('\n').filter(line => line !== ''))
        process.kill(Number(pid), 'SIGKILL')
      await ip('netns', 'del', name)
    } catch {
      // another test file is removing the same leftover
    }
  }
  for (const folder of await readdir(tmpdir())) {
    const owner = new RegExp(`^${PREFIX}-(\\d+)-`).exec(folder)?.[1]
    if (owner !== undefined && !alive(Number(owner))) await rm(join(tmpdir(), folder), { recursive: true, force: true })
  }
}

function alive(pid: number): boolean {
  try {
    process.kill(pid, 0)
    return true
  } catch (error) {
    return (error as { code?: string }).code === 'EPERM'
  }
}
