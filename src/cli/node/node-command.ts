import { existsSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { format } from 'node:util'
import { type Command, InvalidArgumentError, Option } from 'commander'
import type { ContainerOptions } from '../../runtime/containers/owner-settings.ts'
import { DEFAULT_IMAGE_RULES, type OwnerProfile } from '../../model/owner-rules.ts'
import { hostPortToMultiaddr } from '../../network/join-token.ts'
import type { ReachOptions } from '../../network/transport.ts'
import { type ColocatedNode, networkKeyFile, type OwnCluster, readOwnCluster } from '../../node/own-cluster.ts'
import { continueDetachedJobs } from '../../commands/client/jobs/background.ts'
import { createLogger, type Logger } from '../../util/logger.ts'
import { unisolatedMark } from '../../util/paths.ts'
import { logLineText } from '../../util/terminal-text.ts'
import { numberIn, repeatable, integerInRange, withOutput } from '../options.ts'
import { type Format, printResult, say } from '../output.ts'
import { tuneHeapGrowth } from '../../util/v8-flags.ts'

/** Options shared by `coordinator` and `worker`. */
export interface NodeCommand {
  readonly data?: string
  readonly listen?: readonly string[]
  readonly peer?: readonly string[]
  readonly mdns: boolean
  readonly announce?: readonly string[]
  readonly relay?: boolean
  /** not a flag: the relays named by `up --relay` */
  readonly relays?: readonly string[]
  readonly dht: boolean
  readonly upnp?: boolean
  readonly networkKey?: string
  readonly profile: 'local' | 'open' | OwnerProfile
  readonly containers: boolean
  readonly containersOfOthers?: boolean
  /** not a flag: the saved consent does not cover containers without cgroups */
  readonly needsCgroups?: boolean
  readonly engine?: string
  readonly registry?: readonly string[]
  readonly maxImageSize?: number
  readonly imageQuota?: number
  readonly egress?: boolean
  readonly runtime?: string
  readonly logLevel: string
  readonly logFormat?: 'text' | 'json'
  readonly metricsPort?: number
  readonly metricsAddress: string
  readonly beside?: readonly ColocatedNode[]
  readonly exitWithParent?: boolean
  /** not a flag: the consent recorded by `up` or `join` */
  readonly unsandboxedForOwner?: boolean
  readonly output: Format
}

export function withNodeOptions(command: Command, profile: Option): Command {
  return withOutput(command)
    .option('--data <dir>', "data directory; default: your user's")
    .option(
      '--listen <multiaddr>',
      'listen address, repeatable; default: all interfaces, with a persistent port for a coordinator',
      addresses
    )
    .option('--peer <multiaddr>', 'peer to stay connected to, also as HOST:PORT; repeatable', addresses)
    .option(
      '--announce <multiaddr>',
      'additional address to advertise, such as a forwarded port; repeatable',
      addresses
    )
    .option('--relay', 'act as a limited circuit relay for nodes that cannot be dialled')
    .option('--network-key <file>', 'join only the private network with this pre-shared key')
    .option('--upnp', 'request a port mapping from the router')
    .option('--no-dht', 'disable discovery and advertising through the DHT and peer exchange')
    .option('--no-mdns', 'disable mDNS discovery on the local network')
    .addOption(profile.default('open'))
    .option('--no-containers', 'disable container apps')
    .option(
      '--containers-of-others',
      'also run containers of untrusted peers and members; a malicious one can freeze this machine'
    )
    .option(
      '--engine <socket>',
      'socket of Docker or Podman, or "none" to run containers in bubblewrap; ' +
        'default DOCKER_HOST, then the standard paths, then none'
    )
    .option('--registry <host>', 'additional registry to allow, repeatable', repeatable)
    .option('--max-image-size <gib>', 'maximum unpacked image size; default 10', numberIn(0.001, 100_000))
    .option('--image-quota <gib>', 'disk quota for images, with LRU eviction; default 20', numberIn(0.001, 1_000_000))
    .addOption(
      new Option('--log-level <level>', 'minimum level logged to stderr')
        .choices(['debug', 'info', 'warn', 'error', 'silent'])
        .default('info')
    )
    .addOption(
      new Option('--log-format <format>', 'default: text at a terminal, else JSON lines').choices(['text', 'json'])
    )
    .option('--metrics-port <port>', 'serve Prometheus metrics on this port', integerInRange(1, 65_535))
    .option('--metrics-address <ip>', 'bind address of the metrics server', '127.0.0.1')
    .addOption(new Option('--beside <peer-id=dir>').argParser(parseColocatedNode).hideHelp())
    .addOption(new Option('--exit-with-parent').hideHelp())
}

/** Validated at parse time, so that "service install" cannot install a node that never starts. */
function addresses(value: string, before: readonly string[] | undefined): readonly string[] {
  const address = hostPortToMultiaddr(value) ?? value
  if (!/^\/[a-z0-9]+\/[^/]/.test(address))
    throw new InvalidArgumentError('It must be an address like /ip4/192.0.2.7/tcp/4001 or 192.0.2.7:4001.')
  return repeatable(address, before)
}

/** Parses PEER=DIR, a co-located node of the same user. */
function parseColocatedNode(value: string, before: readonly ColocatedNode[] = []): readonly ColocatedNode[] {
  const at = value.indexOf('=')
  return [...before, { peer: value.slice(0, at), dataDir: value.slice(at + 1) }]
}

/** Merges in the cluster configuration that `up` or `join` wrote to the data directory. */
export async function withOwnCluster<T extends NodeCommand>(
  command: T,
  dataDir: string
): Promise<T & { readonly ownCluster?: OwnCluster }> {
  const ownCluster = await readOwnCluster(dataDir)
  if (ownCluster === undefined) return command
  // An explicit peer or local profile opts out of the owner's cluster. An own-only coordinator stays closed
  // regardless: its jobs and apps were never filtered for untrusted peers.
  if (ownCluster.ownOnly !== true && (command.peer !== undefined || command.profile === 'local')) return command
  const key = networkKeyFile(dataDir)
  return {
    ...command,
    ownCluster,
    unsandboxedForOwner: existsSync(unisolatedMark(dirname(resolve(dataDir)))),
    relays: ownCluster.relays,
    announce: [...(command.announce ?? []), ...(ownCluster.announce ?? [])],
    ...(ownCluster.beside === undefined ? {} : { beside: [ownCluster.beside] }),
    ...(ownCluster.coordinator === undefined ? {} : { peer: ownCluster.coordinator.addresses }),
    ...(command.networkKey === undefined && existsSync(key) ? { networkKey: key } : {})
  }
}

export function nodeOptions(command: NodeCommand, role: 'coordinator' | 'worker') {
  const { metricsPort: port, metricsAddress: host } = command
  return {
    listen: command.listen ?? ['/ip4/0.0.0.0/tcp/0'],
    peers: command.peer ?? [],
    mdns: command.mdns,
    profile: command.profile === 'local' ? ('local' as const) : ('open' as const),
    reach: reachOptions(command),
    containers: containerOptions(command),
    log: nodeLog(command, role),
    beside: command.beside,
    metrics: port === undefined ? undefined : { host, port }
  }
}

/** Whether logs are human-readable text rather than JSON. */
export function usesTextLogs({ logFormat }: Pick<NodeCommand, 'logFormat'>): boolean {
  return logFormat === undefined ? process.stderr.isTTY : logFormat === 'text'
}

export function nodeLog(command: Pick<NodeCommand, 'logFormat' | 'logLevel'>, role: string): Logger {
  // A node must survive a full log disk.
  process.stderr.on('error', () => undefined)
  const write = usesTextLogs(command) ? (line: string) => say(logLineText(line.trimEnd())) : undefined
  const log = createLogger(command.logLevel, { role }, write)
  // Libraries print untrusted input without a rate limit, which could fill the disk. Route it through the logger.
  for (const method of ['log', 'info', 'warn', 'error'] as const)
    console[method] = (...parts: unknown[]) => log.warn({}, format(...parts))
  return log
}

function reachOptions({ announce, relay, relays, dht, upnp, networkKey }: NodeCommand): ReachOptions {
  // without --no-dht the profile decides: a local cluster has no DHT
  return { announce, relays, serveRelay: relay === true, upnp: upnp === true, dht: dht ? undefined : false, networkKey }
}

export function containerOptions(command: NodeCommand): ContainerOptions {
  const rules = DEFAULT_IMAGE_RULES
  return {
    enabled: command.containers,
    ofOthers: command.containersOfOthers === true,
    needsCgroups: command.needsCgroups,
    socket: command.engine?.replace(/^unix:\/\//, ''),
    rules: {
      registries: [...rules.registries, ...(command.registry ?? [])],
      maxBytes: bytesOf(command.maxImageSize) ?? rules.maxBytes,
      quotaBytes: bytesOf(command.imageQuota) ?? rules.quotaBytes
    },
    egress: command.egress === true,
    runtime: command.runtime
  }
}

function bytesOf(gib: number | undefined): number | undefined {
  return gib === undefined ? undefined : Math.round(gib * 1024 ** 3)
}

/** Reports readiness on stdout and to the parent process. A lasting node then continues the user's detached jobs. */
export function reportReady({ output, exitWithParent }: NodeCommand, ready: object, lines: readonly string[]): void {
  tuneHeapGrowth()
  const message = { event: 'ready', ...ready }
  printResult(output, message, ...lines)
  process.send?.(message)
  if (exitWithParent !== true) void continueDetachedJobs().then(notes => notes.forEach(note => say(note)))
}
