import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { promisify } from 'node:util'
import { errorMessage } from '../../model/errors.ts'
import { publicNetworks } from '../../sources/network-guard.ts'
import { ConnectionTable, forgetConnections } from './connection-table.ts'
import { EgressWatch } from './egress-watch.ts'
import { type ContainerEngine, statusOf } from './engine.ts'

const run = promisify(execFile)
const NETWORK = 'nightshift-egress'
const BRIDGE = 'nightshift0'
const COMMAND_MS = 10_000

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

/** Of one task in a second. With more it could fill the `ConnectionTable` faster than that is trimmed. */
const NEW_CONNECTIONS = 200
const FIRST_PACKET = ['-m', 'conntrack', '!', '--ctstatus', 'CONFIRMED']

/** The engine answers there, inside the network of each task, and keeps 64 KiB for each connection for some seconds. */
const NAME_SERVER = '127.0.0.11'
const NAME_PACKETS = 100

/** The network of tasks that may reach the internet. */
export interface Egress {
  /** the engine's name for it */
  readonly network: string
  readonly close: () => Promise<void>
}

interface EgressOptions {
  readonly onTraffic: (bytes: number) => void
  readonly log: (message: string) => void
}

/**
 * Makes a network for tasks that may reach the internet. A firewall keeps them from each other, from this machine and
 * from its neighbours. Returns undefined and logs the reason where it cannot be set up; no task gets a network then.
 */
export async function openEgress(
  engine: ContainerEngine,
  { onTraffic, log }: EgressOptions
): Promise<Egress | undefined> {
  if (engine.info.name !== 'docker' || engine.info.rootless || process.getuid?.() !== 0) {
    log('Tasks get no network: the fence around it needs Docker Engine and a node run by root')
    return undefined
  }
  try {
    for (const program of ['conntrack', 'nsenter']) await run(program, ['--version'], { timeout: COMMAND_MS })
    await makeNetwork(engine)
    // an engine in a virtual machine, or outside of this node's container, is behind another firewall
    if (!existsSync(`/proc/sys/net/ipv4/conf/${BRIDGE}`))
      throw new Error('the engine has another network than this node')
    await raiseFence()
    const connections = new ConnectionTable(async () => await subnetOf(engine))
    const watch = new EgressWatch({ bridge: BRIDGE, connections, onTraffic })
    return {
      network: NETWORK,
      close: async () => {
        watch.close()
        await closeEgress(engine)
      }
    }
  } catch (error) {
    log(
      `Tasks get no network: the fence around it could not be built: ${errorMessage(error)}. ` +
        'It needs the packages "iptables" and "conntrack".'
    )
    return undefined
  }
}

/** Public networks that this machine has been in: their rules go with the others. */
const neighbours = new Set<string>()

/**
 * Builds the firewall around the network, or what is missing of it: a node that closes may have taken rules away, and
 * this machine may be in another network.
 */
export async function raiseFence(): Promise<void> {
  for (const { address, bits, family } of publicNetworks()) if (family === 'ipv4') neighbours.add(`${address}/${bits}`)
  for (const rule of firewallRules()) await ensureRule(rule)
}

/**
 * Holds a task to a share of the engine, whose memory and open files count for no container. Its network is there only
 * once it runs.
 * @param pid of its first process
 */
export async function fenceNameServer(pid: number): Promise<void> {
  const rule = ['-I', 'INPUT', '-d', NAME_SERVER, ...dropAbove(NAME_PACKETS, 'dstip')]
  await run('nsenter', [`--net=/proc/${pid}/ns/net`, 'iptables', '--wait', '5', ...rule], { timeout: COMMAND_MS })
}

/** Removes the network and its firewall rules, unless a task of another node still uses them. */
async function closeEgress(engine: ContainerEngine): Promise<void> {
  try {
    const subnet = await subnetOf(engine)
    await engine.api.getNetwork(NETWORK).remove()
    // the next network may have other addresses, and would not count these
    await forgetConnections(subnet)
  } catch (error) {
    // 403 and 409: it is in use; 404: another node has removed it
    const status = statusOf(error)
    if (status === 403 || status === 409) return
    if (status !== 404) throw error
  }
  for (const rule of firewallRules()) await iptables('-D', rule).catch(() => undefined)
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

interface Rule {
  readonly chain: string
  readonly match: readonly string[]
}

/** Each rule is inserted at the top, so the kernel applies the last one first. */
function firewallRules(): readonly Rule[] {
  return [
    { chain: 'INPUT', match: ['-i', BRIDGE, '-j', 'DROP'] },
    { chain: 'FORWARD', match: ['-i', BRIDGE, ...FIRST_PACKET, ...dropAbove(NEW_CONNECTIONS, 'srcip')] },
    ...[...BLOCKED, ...neighbours].map(range => ({
      chain: 'FORWARD',
      match: ['-i', BRIDGE, '-d', range, '-j', 'DROP']
    })),
    { chain: 'FORWARD', match: ['-i', BRIDGE, '-d', AZURE_HOST, '-p', 'tcp', '-j', 'DROP'] }
  ]
}

/** Drops what comes from or goes to one address beyond so many packets a second, after a first thousand. */
function dropAbove(perSecond: number, address: 'srcip' | 'dstip'): readonly string[] {
  return [
    ...['-m', 'hashlimit', '--hashlimit-name', 'nightshift', '--hashlimit-mode', address],
    ...['--hashlimit-above', `${perSecond}/second`, '--hashlimit-burst', '1000', '-j', 'DROP']
  ]
}

async function ensureRule(rule: Rule): Promise<void> {
  await iptables('-C', rule).catch(async () => await iptables('-I', rule))
}

/** In the usual table other programs put rules before these, and what those let pass would never get here. */
async function iptables(command: '-C' | '-I' | '-D', { chain, match }: Rule): Promise<void> {
  await run('iptables', ['--wait', '5', '-t', 'mangle', command, chain, ...match], { timeout: COMMAND_MS })
}
