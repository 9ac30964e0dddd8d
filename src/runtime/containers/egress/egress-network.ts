import { execFile } from 'node:child_process'
import { Resolver } from 'node:dns'
import { existsSync, readFileSync } from 'node:fs'
import { chmod, writeFile } from 'node:fs/promises'
import { isIPv4 } from 'node:net'
import { join } from 'node:path'
import { promisify } from 'node:util'
import pLimit from 'p-limit'
import { errorMessage } from '../../../model/errors.ts'
import { publicNetworks } from '../../../data/sources/network-guard.ts'
import { forgetConnections } from './connection-table.ts'
import { EgressWatch } from './egress-watch.ts'
import { type ContainerEngine, statusOf } from '../engine.ts'
import { RouterAddresses } from '../../../data/sources/router-addresses.ts'

const run = promisify(execFile)
const NETWORK = 'nightshift-egress'
const BRIDGE = 'nightshift0'
const NO_IP6 = `/proc/sys/net/ipv6/conf/${BRIDGE}/disable_ipv6`
const PROGRAMS = ['iptables', 'conntrack', 'nsenter']
const COMMAND_MS = 10_000
/** Each of these chains of the firewall hands what tasks send to one of ours. */
const HOOKS = ['INPUT', 'FORWARD', 'POSTROUTING'] as const
type Hook = (typeof HOOKS)[number]
/** In the usual table other programs put rules before ours, and what those let pass would never get there. */
const TABLES: Readonly<Record<Hook, string>> = { INPUT: 'mangle', FORWARD: 'mangle', POSTROUTING: 'nat' }
/**
 * What tasks send leaves this machine from these ports, which Linux gives to no program by itself. A router lets
 * answers in: by sending from the port of a service, an app would open that service to its author.
 */
const OUTER_PORTS = '61000-65535'
/**
 * Routers read what goes to these ports, and let the other side in wherever that asks for it: an app could have any
 * service of this machine, or of a neighbour, opened to its author. They are those of FTP, RTSP, H.323, PPTP, SIP and
 * IRC. Browsers refuse them for the same reason.
 */
const ROUTER_PORTS = '21,554,1719,1720,1723,2021,5060,5061,6665:6669'
const WITH_PORTS = ['tcp', 'udp']

/** Blocked addresses: this machine, its neighbours, and the metadata services of clouds. */
const BLOCKED = [
  '0.0.0.0/8',
  '10.0.0.0/8',
  '100.64.0.0/10',
  '127.0.0.0/8',
  '169.254.0.0/16',
  '172.16.0.0/12',
  '192.0.0.0/24',
  '192.168.0.0/16',
  '198.18.0.0/15',
  '224.0.0.0/4',
  '240.0.0.0/4'
]

/** Azure tells a machine its secrets at this public address. It looks names up there too, by UDP. */
const AZURE_HOST = '168.63.129.16/32'

/** Rate limit per task and second. */
const NEW_CONNECTIONS = 200

/** The engine answers there, inside the network of each task, and keeps 64 KiB for each connection for some seconds. */
const NAME_SERVER = '127.0.0.11'
const NAME_PACKETS = 100
/** One packet can hold a hundred questions, also by UDP. So many bytes are those of `NAME_PACKETS` usual ones. */
const NAME_BYTES = '--hashlimit-above 10kb/s --hashlimit-burst 100kb'

/**
 * Becomes the rest of its words, if the process is still of that container now that its network is entered. An app can
 * end at once, and have another use up ids until a program of this machine gets its own: the machine would be fenced
 * in, and take no connection any more.
 */
const IF_OF_TASK = 'grep -qF "$0" "/proc/$1/cgroup" && shift && exec "$@"'

/** Names the servers that systemd's own, which is on loopback, asks. */
const SYSTEMD_RESOLVER = '/run/systemd/resolve/resolv.conf'

/** The network of tasks that may reach the internet. */
export interface Egress {
  /** the engine's name for it */
  readonly network: string
  /** the `/etc/resolv.conf` for runtimes with a network stack of their own, from which `NAME_SERVER` is out of reach */
  readonly resolver: string
  /** to be called before each container is made: a node that closes takes away what no task uses */
  readonly prepare: () => Promise<void>
  /**
   * to be called just before each one starts, which may be a day later: this machine may have moved, or reloaded its
   * firewall, and the app runs for a moment before `fence`
   */
  readonly raise: () => Promise<void>
  /** to be called with the first process of each task, once that runs */
  readonly fence: (pid: number, containerId: string) => Promise<void>
  readonly close: () => Promise<void>
}

interface EgressOptions {
  readonly scratchDir: string
  /** that of all containers, where the owner names one */
  readonly runtime: string | undefined
  /** see `RouterAddresses` */
  readonly seenAt: () => readonly string[]
  readonly onTraffic: (bytes: number) => void
  readonly log: (message: string) => void
}

/**
 * Makes a network for tasks that may reach the internet. A firewall keeps them from each other, from this machine,
 * its routers and its neighbours, but for questions to its name servers. Returns undefined and logs the reason where it
 * cannot be set up; no task gets a network then.
 */
export async function openEgress(
  engine: ContainerEngine,
  { scratchDir, runtime, seenAt, onTraffic, log }: EgressOptions
): Promise<Egress | undefined> {
  // an app that makes a user namespace there may give itself any address: one of IPv6, or that of another task
  if (engine.isOpenGvisor(runtime)) {
    log('Tasks get no network: the fence around it holds under gVisor only with "--oci-seccomp" in its runtimeArgs')
    return undefined
  }
  if (engine.info.name !== 'docker' || engine.info.rootless || process.getuid?.() !== 0) {
    log('Tasks get no network: the fence around it needs Docker Engine and a node run by root')
    return undefined
  }
  const routers = new RouterAddresses(seenAt)
  let hasBegun = false
  try {
    for (const program of PROGRAMS) await run(program, ['--version'], { timeout: COMMAND_MS })
    hasBegun = true
    // two at once would both make the network
    const inTurn = pLimit(1)
    const resolver = join(scratchDir, 'resolv.conf')
    const prepare = async (): Promise<void> => await inTurn(prepareEgress, engine, resolver)
    const raise = async (): Promise<void> => await inTurn(raiseFence, engine, routers)
    await prepare()
    await raise()
    const renew = async (): Promise<void> =>
      await inTurn(async () => (hasBridge() ? await raiseFence(engine, routers) : undefined))
    const watch = new EgressWatch({ bridge: BRIDGE, raise: renew, onTraffic, log })
    return {
      network: NETWORK,
      resolver,
      prepare,
      raise,
      fence: async (pid, containerId) => await fenceFromInside(pid, containerId, routers),
      close: async () => {
        watch.close()
        await inTurn(closeEgress, engine, routers, log)
      }
    }
  } catch (error) {
    const needs =
      (error as NodeJS.ErrnoException).path?.startsWith('/proc/sys/') === true
        ? 'to write in /proc/sys'
        : 'the packages "iptables", "conntrack" and "util-linux"'
    log(`Tasks get no network: the fence around it could not be built: ${errorMessage(error)}. It needs ${needs}.`)
    if (hasBegun) await closeEgress(engine, routers, log)
    return undefined
  }
}

async function prepareEgress(engine: ContainerEngine, resolver: string): Promise<void> {
  await makeNetwork(engine)
  // an engine in a virtual machine, or outside of this node's container, is behind another firewall
  if (!hasBridge()) throw new Error('the engine has another network than this node')
  // the fence has no rules for it, and a task may have an address of it after all
  if (existsSync(NO_IP6) && readFileSync(NO_IP6, 'utf8').trim() !== '1') await writeFile(NO_IP6, '1')
  const servers = nameServers()
  const settings = (servers.length > 0 ? servers : [NAME_SERVER]).map(server => `nameserver ${server}\n`).join('')
  // tasks that run would find it empty for a moment
  if (existsSync(resolver) && readFileSync(resolver, 'utf8') === settings) return
  await writeFile(resolver, settings)
  await chmod(resolver, 0o644)
}

/** All rules are replaced in one step, so their order is always the same. */
async function raiseFence(engine: ContainerEngine, routers: RouterAddresses): Promise<void> {
  await routers.look()
  const subnet = await subnetOf(engine)
  await replaceChains(async hook => {
    const lines = rulesOf(hook, subnet, routers).map(rule => `-A ${chainOf(hook)} ${rule}`)
    const place = await placeOfJump(hook)
    // an engine that starts again puts its own rule first, which leaves tasks their ports
    if (place > 0) lines.push(`-D ${jumpOf(hook)}`)
    return place === 0 ? lines : [...lines, `-I ${jumpOf(hook)}`]
  })
}

/**
 * Puts rules into the network of a task, which is there only once it runs. They hold it to a share of the engine, whose
 * memory and open files count for no container. And they repeat the fence, as a reload of the machine's firewall takes
 * that away, and an app can wait a day for such a moment.
 * @param pid of its first process
 */
async function fenceFromInside(pid: number, containerId: string, routers: RouterAddresses): Promise<void> {
  const script = [
    '*filter',
    `-I INPUT -d ${NAME_SERVER} ${dropAbove(NAME_PACKETS, 'dstip')}`,
    `-I INPUT 2 -d ${NAME_SERVER} -m hashlimit --hashlimit-name nightshift-b ${NAME_BYTES} -j DROP`,
    // the machine remembers the connections of the last task at this address, and lets that one's author in by them
    '-A INPUT ! -i lo -m conntrack --ctstate NEW -j DROP',
    // its own address is a private one too
    ...['-o lo -j RETURN', ...closingRules(closedRanges(routers))].map(rule => `-A OUTPUT ${rule}`),
    'COMMIT'
  ]
  await restore(script, ['nsenter', `--net=/proc/${pid}/ns/net`, 'sh', '-c', IF_OF_TASK, containerId, `${pid}`])
}

/**
 * Removes the network and its firewall rules, unless a task of another node still uses them. An engine that is away
 * keeps them until a node finds it again.
 */
async function closeEgress(
  engine: ContainerEngine,
  routers: RouterAddresses,
  log: EgressOptions['log']
): Promise<void> {
  try {
    const subnet = await removeNetwork(engine)
    await removeFence().finally(async () => {
      // another node has made the network again meanwhile
      if (hasBridge()) await raiseFence(engine, routers)
    })
    // the next network may have other addresses, and would not count these
    if (subnet !== undefined) await forgetConnections(subnet)
  } catch (error) {
    // 403 and 409: it is in use
    if (statusOf(error) === 403 || statusOf(error) === 409) return
    log(`The network of tasks could not be cleared away: ${errorMessage(error)}`)
  }
}

/** Returns its addresses, or undefined where another node has removed it. */
async function removeNetwork(engine: ContainerEngine): Promise<string | undefined> {
  try {
    const subnet = await subnetOf(engine)
    await engine.api.getNetwork(NETWORK).remove()
    return subnet
  } catch (error) {
    if (statusOf(error) !== 404) throw error
    return undefined
  }
}

function hasBridge(): boolean {
  return existsSync(`/proc/sys/net/ipv4/conf/${BRIDGE}`)
}

async function removeFence(): Promise<void> {
  // nodes that began at the same time have each made one
  for (const hook of HOOKS) while ((await placeOfJump(hook)) >= 0) await iptables(hook, `-D ${jumpOf(hook)}`)
  await replaceChains(hook => [`-X ${chainOf(hook)}`])
}

async function subnetOf(engine: ContainerEngine): Promise<string> {
  const { IPAM } = await engine.api.getNetwork(NETWORK).inspect()
  const subnet = IPAM?.Config?.[0]?.Subnet
  if (subnet === undefined) throw new Error(`the network ${NETWORK} has no addresses`)
  return subnet
}

async function makeNetwork(engine: ContainerEngine): Promise<void> {
  try {
    await engine.api.createNetwork({
      Name: NETWORK,
      CheckDuplicate: true,
      Driver: 'bridge',
      EnableIPv6: false,
      Labels: { 'nightshift.network': 'egress' },
      Options: { 'com.docker.network.bridge.name': BRIDGE, 'com.docker.network.bridge.enable_icc': 'false' }
    })
  } catch (error) {
    // 409: it exists already
    if (statusOf(error) !== 409) throw error
  }
}

/** The first that fits a packet decides. */
function rulesOf(hook: Hook, subnet: string, routers: RouterAddresses): readonly string[] {
  if (hook === 'POSTROUTING')
    return WITH_PORTS.map(kind => `-s ${subnet} ! -o ${BRIDGE} -p ${kind} -j MASQUERADE --to-ports ${OUTER_PORTS}`)
  return [
    `-m conntrack ! --ctstatus CONFIRMED ${dropAbove(NEW_CONNECTIONS, 'srcip')}`,
    ...closingRules(hook === 'INPUT' ? ['0.0.0.0/0'] : closedRanges(routers))
  ]
}

function closedRanges(routers: RouterAddresses): readonly string[] {
  const neighbours = publicNetworks().filter(({ family }) => family === 'ipv4')
  return [...BLOCKED, ...routers.found, ...neighbours.map(({ address, bits }) => `${address}/${bits}`)]
}

function closingRules(closed: readonly string[]): readonly string[] {
  return [
    ...nameServers().map(server => `-d ${server} -p udp --dport 53 -j RETURN`),
    ...closed.map(range => `-d ${range} -j DROP`),
    ...WITH_PORTS.map(kind => `-p ${kind} -m multiport --dports ${ROUTER_PORTS} -j DROP`),
    `-d ${AZURE_HOST} -p tcp -j DROP`
  ]
}

/** The engine asks these from inside the network of a task, and those on loopback from outside. */
function nameServers(): readonly string[] {
  const isOutside = (server: string): boolean => isIPv4(server) && !server.startsWith('127.')
  // only a new resolver reads the settings again
  const named = new Resolver().getServers().filter(isOutside)
  if (named.length > 0 || !existsSync(SYSTEMD_RESOLVER)) return named
  return (readFileSync(SYSTEMD_RESOLVER, 'utf8').match(/(?<=^nameserver )\S+/gm) ?? []).filter(isOutside)
}

/** Drops what comes from or goes to one address beyond so many packets a second, after a first thousand. */
function dropAbove(perSecond: number, address: 'srcip' | 'dstip'): string {
  return (
    `-m hashlimit --hashlimit-name nightshift --hashlimit-mode ${address} ` +
    `--hashlimit-above ${perSecond}/second --hashlimit-burst 1000 -j DROP`
  )
}

function chainOf(hook: Hook): string {
  return `NIGHTSHIFT-${hook}`
}

function jumpOf(hook: Hook): string {
  // after the routing, a packet no longer tells where it came in
  return `${hook}${hook === 'POSTROUTING' ? '' : ` -i ${BRIDGE}`} -j ${chainOf(hook)}`
}

/** How many rules come before it; -1 where it is missing. */
async function placeOfJump(hook: Hook): Promise<number> {
  const rules = (await iptables(hook, `-S ${hook}`)).split('\n').filter(line => line.startsWith('-A '))
  return rules.indexOf(`-A ${jumpOf(hook)}`)
}

async function iptables(hook: Hook, command: string): Promise<string> {
  const words = ['--wait', '5', '-t', TABLES[hook], ...command.split(' ')]
  return (await run('iptables', words, { timeout: COMMAND_MS })).stdout
}

/** Makes or empties each of our chains and carries out its lines, all or nothing. */
async function replaceChains(linesOf: (hook: Hook) => Promise<readonly string[]> | readonly string[]): Promise<void> {
  const script: string[] = []
  for (const hook of HOOKS)
    script.push(`*${TABLES[hook]}`, `:${chainOf(hook)} - [0:0]`, ...(await linesOf(hook)), 'COMMIT')
  await restore(script)
}

/** @param prefix a command that runs it in another network */
async function restore(script: readonly string[], prefix: readonly string[] = []): Promise<void> {
  const [file = '', ...words] = [...prefix, 'iptables-restore', '--wait', '5', '--noflush']
  const running = run(file, words, { timeout: COMMAND_MS })
  // where it does not read them, its end tells why
  running.child.stdin?.on('error', () => undefined).end(`${script.join('\n')}\n`)
  await running
}
