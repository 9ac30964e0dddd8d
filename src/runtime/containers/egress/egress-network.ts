import { Resolver } from 'node:dns'
import { existsSync, readFileSync } from 'node:fs'
import { chmod, writeFile } from 'node:fs/promises'
import { isIPv4 } from 'node:net'
import { join } from 'node:path'
import { createSemaphore } from '../../../util/limits/semaphore.ts'
import { errorMessage } from '../../../model/errors.ts'
import { publicNetworks } from '../../../network/network-guard.ts'
import { flushConntrack } from './conntrack.ts'
import { EgressWatch } from './egress-watch.ts'
import { type ContainerEngine, ignoreStatus, statusOf } from '../engine.ts'
import { RouterAddresses } from '../../../network/router-addresses.ts'
import { runFile } from '../../../util/run-file.ts'

const NETWORK = 'nightshift-egress'
const BRIDGE = 'nightshift0'
const NO_IP6 = `/proc/sys/net/ipv6/conf/${BRIDGE}/disable_ipv6`
const PROGRAMS = ['iptables', 'conntrack', 'nsenter']
const COMMAND_TIMEOUT_MS = 10_000
/** Built-in iptables chains that jump to our chains for task traffic. */
const HOOKS = ['INPUT', 'FORWARD', 'POSTROUTING'] as const
type Hook = (typeof HOOKS)[number]
/** Avoids the filter table, where other programs insert ACCEPT rules ahead of ours. */
const TABLES: Readonly<Record<Hook, string>> = { INPUT: 'mangle', FORWARD: 'mangle', POSTROUTING: 'nat' }
/**
 * NAT source ports, outside Linux's ephemeral range. Prevents hole punching: by sending from a service's port, an app
 * could make the router expose that service.
 */
const NAT_SOURCE_PORTS = '61000-65535'
/**
 * Ports inspected by routers' application-level gateways: FTP, RTSP, H.323, PPTP, SIP and IRC. Blocked, as in
 * browsers, against NAT slipstreaming, which could expose any service on this machine or its LAN.
 */
const ALG_PORTS = '21,554,1719,1720,1723,2021,5060,5061,6665:6669'
const PORT_PROTOCOLS = ['tcp', 'udp']

/** SSRF protection: this machine, private networks and cloud metadata services. */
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

/** Azure's WireServer serves secrets at this public address. It is also the DNS server, so UDP stays open. */
const AZURE_HOST = '168.63.129.16/32'

/** New connections per task per second. */
const NEW_CONNECTIONS = 200

/** Docker's embedded DNS server in each task's namespace. It holds 64 KiB per connection for several seconds. */
const EMBEDDED_DNS = '127.0.0.11'
const DNS_PACKET_RATE = 100
/** Even a UDP packet can carry a hundred queries, so also limit bytes to about `DNS_PACKET_RATE` typical packets. */
const DNS_BYTE_LIMIT = '--hashlimit-above 10kb/s --hashlimit-burst 100kb'

/**
 * Execs its remaining arguments only if the pid still belongs to the container after nsenter. Guards against a pid
 * reuse race (TOCTOU): an app could exit while another cycles pids, and the rules would firewall the host itself.
 */
const EXEC_IF_IN_CONTAINER = 'grep -qF "$0" "/proc/$1/cgroup" && shift && exec "$@"'

/** Lists the upstream servers of systemd's loopback stub resolver. */
const SYSTEMD_RESOLVER = '/run/systemd/resolve/resolv.conf'

/** The network of tasks that may reach the internet. */
export interface Egress {
  /** network name in the engine */
  readonly network: string
  /** `/etc/resolv.conf` for runtimes whose own network stack cannot reach `EMBEDDED_DNS` */
  readonly resolver: string
  /** call before creating each container, because another node removes an unused network on shutdown */
  readonly prepare: () => Promise<void>
  /**
   * Call just before starting each container, possibly a day after creation: the host may have changed networks or
   * reloaded its firewall, and the app runs briefly before the rules in its own namespace are installed.
   */
  readonly refreshFirewall: () => Promise<void>
  /** call with each task's PID 1 once it runs */
  readonly installFirewall: (pid: number, containerId: string) => Promise<void>
  readonly close: () => Promise<void>
}

export interface EgressOptions {
  readonly scratchDir: string
  /** OCI runtime for all containers, if configured */
  readonly runtime?: string
  /** this machine's public addresses as observed by peers; default: none */
  readonly seenAt?: () => readonly string[]
  /** reports internet traffic in both directions */
  readonly onTraffic: (bytes: number) => void
  readonly log: (message: string) => void
}

/**
 * Creates the egress network. A firewall isolates tasks from each other, this machine, its routers and its LAN, except
 * for DNS. If setup fails, logs why and returns undefined; tasks then get no network.
 */
export async function openEgress(
  engine: ContainerEngine,
  { scratchDir, runtime, seenAt = () => [], onTraffic, log }: EgressOptions
): Promise<Egress | undefined> {
  // with a user namespace there, an app could take an IPv6 address or spoof another task's
  if (engine.isOpenGvisor(runtime)) {
    log('Tasks get no network: the egress firewall works under gVisor only with "--oci-seccomp" in its runtimeArgs')
    return undefined
  }
  if (engine.info.name !== 'docker' || engine.info.rootless || process.getuid?.() !== 0) {
    log('Tasks get no network: the egress firewall needs Docker Engine and a node run by root')
    return undefined
  }
  const routers = new RouterAddresses(seenAt)
  let hasBegun = false
  try {
    for (const program of PROGRAMS) await runFile(program, ['--version'], { timeout: COMMAND_TIMEOUT_MS })
    hasBegun = true
    // concurrent calls would create the network twice
    const serialized = createSemaphore(1)
    const resolver = join(scratchDir, 'resolv.conf')
    const prepare = async (): Promise<void> => await serialized(async () => await prepareEgress(engine, resolver))
    const refreshFirewall = async (): Promise<void> =>
      await serialized(async () => await applyHostFirewall(engine, routers))
    await prepare()
    await refreshFirewall()
    const renew = async (): Promise<void> =>
      await serialized(async () => (hasBridge() ? await applyHostFirewall(engine, routers) : undefined))
    const watch = new EgressWatch({ bridge: BRIDGE, raise: renew, onTraffic, log })
    return {
      network: NETWORK,
      resolver,
      prepare,
      refreshFirewall,
      installFirewall: async (pid, containerId) => await applyTaskFirewall(pid, containerId, routers),
      close: async () => {
        watch.close()
        await serialized(async () => await closeEgress(engine, routers, log))
      }
    }
  } catch (error) {
    const needs =
      (error as NodeJS.ErrnoException).path?.startsWith('/proc/sys/') === true
        ? 'to write in /proc/sys'
        : 'the packages "iptables", "conntrack" and "util-linux"'
    log(`Tasks get no network: the egress firewall could not be built: ${errorMessage(error)}. It needs ${needs}.`)
    if (hasBegun) await closeEgress(engine, routers, log)
    return undefined
  }
}

async function prepareEgress(engine: ContainerEngine, resolver: string): Promise<void> {
  // 409: it exists already
  await makeNetwork(engine).catch(ignoreStatus(409))
  // our rules do not apply to an engine in a VM or outside this node's container
  if (!hasBridge()) throw new Error('the engine is in a different network namespace')
  // the firewall has no IPv6 rules, and a task might still obtain an IPv6 address
  if (existsSync(NO_IP6) && readFileSync(NO_IP6, 'utf8').trim() !== '1') await writeFile(NO_IP6, '1')
  const servers = nameServers()
  const settings = (servers.length > 0 ? servers : [EMBEDDED_DNS]).map(server => `nameserver ${server}\n`).join('')
  // rewriting would briefly truncate the file for running tasks
  if (existsSync(resolver) && readFileSync(resolver, 'utf8') === settings) return
  await writeFile(resolver, settings)
  await chmod(resolver, 0o644)
}

/** Replaces all rules atomically, which keeps their order fixed. */
async function applyHostFirewall(engine: ContainerEngine, routers: RouterAddresses): Promise<void> {
  await routers.look()
  const subnet = await subnetOf(engine)
  await replaceChains(async hook => {
    const lines = rulesOf(hook, subnet, routers).map(rule => `-A ${chainOf(hook)} ${rule}`)
    const index = await jumpIndex(hook)
    // a restarted engine inserts its own NAT rule first, which would preserve tasks' source ports
    if (index > 0) lines.push(`-D ${jumpOf(hook)}`)
    return index === 0 ? lines : [...lines, `-I ${jumpOf(hook)}`]
  })
}

/**
 * Installs rules in a running task's network namespace. They rate-limit the engine's DNS server, whose memory and
 * descriptors are charged to no container. They also duplicate the host rules, which a firewall reload removes; an app
 * can wait a day for that window.
 * @param pid host pid of the container's PID 1
 */
async function applyTaskFirewall(pid: number, containerId: string, routers: RouterAddresses): Promise<void> {
  const script = [
    '*filter',
    `-I INPUT -d ${EMBEDDED_DNS} ${dropAbove(DNS_PACKET_RATE, 'dstip')}`,
    `-I INPUT 2 -d ${EMBEDDED_DNS} -m hashlimit --hashlimit-name nightshift-b ${DNS_BYTE_LIMIT} -j DROP`,
    // stale conntrack entries of the previous task at this address would admit that task's author
    '-A INPUT ! -i lo -m conntrack --ctstate NEW -j DROP',
    // the task's own address is private too
    ...['-o lo -j RETURN', ...blockingRules(blockedRanges(routers))].map(rule => `-A OUTPUT ${rule}`),
    'COMMIT'
  ]
  const enter = ['nsenter', `--net=/proc/${pid}/ns/net`]
  await restore(script, [...enter, 'sh', '-c', EXEC_IF_IN_CONTAINER, containerId, `${pid}`])
}

/**
 * Removes the network and its firewall rules, unless another node's task uses them. If the engine is down, they remain
 * until a node reconnects.
 */
async function closeEgress(
  engine: ContainerEngine,
  routers: RouterAddresses,
  log: EgressOptions['log']
): Promise<void> {
  try {
    const subnet = await removeNetwork(engine).catch(ignoreStatus(404))
    await removeHostFirewall().finally(async () => {
      // Another node may have recreated the network. Docker also keeps a bridge that it did not create.
      if (hasBridge()) await applyHostFirewall(engine, routers).catch(ignoreStatus(404))
    })
    // a new network may get another subnet and would not account for these entries
    if (subnet !== undefined) await flushConntrack(subnet)
  } catch (error) {
    // 403 and 409: it is in use
    if (statusOf(error) === 403 || statusOf(error) === 409) return
    log(`The egress network could not be removed: ${errorMessage(error)}`)
  }
}

/** Returns the subnet. Fails with 404 if another node already removed the network. */
async function removeNetwork(engine: ContainerEngine): Promise<string> {
  const subnet = await subnetOf(engine)
  await engine.api.getNetwork(NETWORK).remove()
  return subnet
}

function hasBridge(): boolean {
  return existsSync(`/proc/sys/net/ipv4/conf/${BRIDGE}`)
}

async function removeHostFirewall(): Promise<void> {
  // nodes that started concurrently may each have added a jump
  for (const hook of HOOKS) while ((await jumpIndex(hook)) >= 0) await iptables(hook, `-D ${jumpOf(hook)}`)
  await replaceChains(hook => [`-X ${chainOf(hook)}`])
}

async function subnetOf(engine: ContainerEngine): Promise<string> {
  const { IPAM } = await engine.api.getNetwork(NETWORK).inspect()
  const subnet = IPAM?.Config?.[0]?.Subnet
  if (subnet === undefined) throw new Error(`the network ${NETWORK} has no addresses`)
  return subnet
}

async function makeNetwork(engine: ContainerEngine): Promise<void> {
  await engine.api.createNetwork({
    Name: NETWORK,
    CheckDuplicate: true,
    Driver: 'bridge',
    EnableIPv6: false,
    Labels: { 'nightshift.network': 'egress' },
    Options: { 'com.docker.network.bridge.name': BRIDGE, 'com.docker.network.bridge.enable_icc': 'false' }
  })
}

/** The first matching rule wins. */
function rulesOf(hook: Hook, subnet: string, routers: RouterAddresses): readonly string[] {
  if (hook === 'POSTROUTING')
    return PORT_PROTOCOLS.map(
      kind => `-s ${subnet} ! -o ${BRIDGE} -p ${kind} -j MASQUERADE --to-ports ${NAT_SOURCE_PORTS}`
    )
  return [
    `-m conntrack ! --ctstatus CONFIRMED ${dropAbove(NEW_CONNECTIONS, 'srcip')}`,
    ...blockingRules(hook === 'INPUT' ? ['0.0.0.0/0'] : blockedRanges(routers))
  ]
}

function blockedRanges(routers: RouterAddresses): readonly string[] {
  const neighbours = publicNetworks().filter(({ family }) => family === 'ipv4')
  return [...BLOCKED, ...routers.found, ...neighbours.map(({ address, bits }) => `${address}/${bits}`)]
}

function blockingRules(closed: readonly string[]): readonly string[] {
  return [
    ...nameServers().map(server => `-d ${server} -p udp --dport 53 -j RETURN`),
    ...closed.map(range => `-d ${range} -j DROP`),
    ...PORT_PROTOCOLS.map(kind => `-p ${kind} -m multiport --dports ${ALG_PORTS} -j DROP`),
    `-d ${AZURE_HOST} -p tcp -j DROP`
  ]
}

/** Non-loopback DNS servers. The engine queries these from the task's namespace, loopback ones from the host's. */
function nameServers(): readonly string[] {
  const isOutside = (server: string): boolean => isIPv4(server) && !server.startsWith('127.')
  // only a new Resolver rereads the configuration
  const named = new Resolver().getServers().filter(isOutside)
  if (named.length > 0 || !existsSync(SYSTEMD_RESOLVER)) return named
  return (readFileSync(SYSTEMD_RESOLVER, 'utf8').match(/(?<=^nameserver )\S+/gm) ?? []).filter(isOutside)
}

/** Per-address packet rate limit, with a burst of 1000. */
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
  // POSTROUTING cannot match on the input interface
  return `${hook}${hook === 'POSTROUTING' ? '' : ` -i ${BRIDGE}`} -j ${chainOf(hook)}`
}

/** Index of the jump to our chain, or -1. */
async function jumpIndex(hook: Hook): Promise<number> {
  const rules = (await iptables(hook, `-S ${hook}`)).split('\n').filter(line => line.startsWith('-A '))
  return rules.indexOf(`-A ${jumpOf(hook)}`)
}

async function iptables(hook: Hook, command: string): Promise<string> {
  const args = ['--wait', '5', '-t', TABLES[hook], ...command.split(' ')]
  return (await runFile('iptables', args, { timeout: COMMAND_TIMEOUT_MS })).stdout
}

/** Atomically creates or flushes each of our chains and applies its lines. */
async function replaceChains(linesOf: (hook: Hook) => Promise<readonly string[]> | readonly string[]): Promise<void> {
  const script: string[] = []
  for (const hook of HOOKS)
    script.push(`*${TABLES[hook]}`, `:${chainOf(hook)} - [0:0]`, ...(await linesOf(hook)), 'COMMIT')
  await restore(script)
}

/** @param prefix wrapper command that enters another network namespace */
async function restore(script: readonly string[], prefix: readonly string[] = []): Promise<void> {
  const [file = '', ...args] = [...prefix, 'iptables-restore', '--wait', '5', '--noflush']
  const running = runFile(file, args, { timeout: COMMAND_TIMEOUT_MS })
  // ignore EPIPE; the exit status reports the cause
  running.child.stdin?.on('error', () => undefined).end(`${script.join('\n')}\n`)
  await running
}
