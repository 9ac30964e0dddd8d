import { existsSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { format } from 'node:util'
import { type Command, InvalidArgumentError, Option } from 'commander'
import type { ContainerOptions } from '../../runtime/containers/owner-settings.ts'
import { DEFAULT_IMAGE_RULES, type OwnerProfile } from '../../model/owner-rules.ts'
import type { ReachOptions } from '../../network/transport.ts'
import { type Beside, networkKeyFile, type OwnCluster, readOwnCluster } from '../../node/own-cluster.ts'
import { createLogger, type Logger } from '../../util/logger.ts'
import { unisolatedMark } from '../../util/paths.ts'
import { logLineText } from '../../util/terminal-text.ts'
import { numberIn, repeatable, wholeIn, withOutput } from '../options.ts'
import { type Format, printResult, say } from '../output.ts'

/** What the commands `coordinator` and `worker` have in common. */
export interface NodeCommand {
  readonly data?: string
  readonly listen?: readonly string[]
  readonly peer?: readonly string[]
  readonly mdns: boolean
  readonly announce?: readonly string[]
  readonly relay?: boolean
  readonly dht: boolean
  readonly upnp?: boolean
  readonly networkKey?: string
  readonly profile: 'local' | 'open' | OwnerProfile
  readonly containers: boolean
  readonly containersOfOthers?: boolean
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
  readonly beside?: readonly Beside[]
  readonly exitWithParent?: boolean
  /** not an option: the answer that `up` or `join` has recorded */
  readonly unsandboxedForOwner?: boolean
  readonly output: Format
}

export function withNodeOptions(command: Command, profile: Option): Command {
  return withOutput(command)
    .option('--data <dir>', 'data folder; default: one of your user')
    .option(
      '--listen <multiaddr>',
      'address to listen on, repeatable; default all of this machine, with a lasting port for a coordinator',
      addresses
    )
    .option('--peer <multiaddr>', 'peer to stay connected to, repeatable', addresses)
    .option(
      '--announce <multiaddr>',
      'a further address others reach this node at, such as a port that your router forwards, repeatable',
      addresses
    )
    .option('--relay', 'let nodes that cannot be dialled meet here: this node forwards their messages, within limits')
    .option('--network-key <file>', 'join the private network with this key, and no other')
    .option('--upnp', 'ask the router of this network to forward the port of this node')
    .option(
      '--no-dht',
      'look for coordinators neither in the DHT of this network nor by asking peers, and be found by neither'
    )
    .option('--no-mdns', 'do not look for peers on the local network')
    .addOption(profile.default('open'))
    .option('--no-containers', 'run no container apps')
    .option(
      '--containers-of-others',
      'run containers of strangers and members too. A hostile one can make this machine stand still until it is reset'
    )
    .option(
      '--engine <socket>',
      'socket of Docker or Podman, or "none" to run containers in bubblewrap; ' +
        'default DOCKER_HOST, then the usual places, then none'
    )
    .option('--registry <host>', 'a further registry to get images from, repeatable', repeatable)
    .option('--max-image-size <gib>', 'largest image, unpacked; default 10', numberIn(0.001, 100_000))
    .option(
      '--image-quota <gib>',
      'room for all images, the least used ones go first; default 20',
      numberIn(0.001, 1_000_000)
    )
    .addOption(
      new Option('--log-level <level>', 'what is logged on stderr')
        .choices(['debug', 'info', 'warn', 'error', 'silent'])
        .default('info')
    )
    .addOption(
      new Option('--log-format <format>', 'default: text at a terminal, else JSON lines').choices(['text', 'json'])
    )
    .option('--metrics-port <port>', 'serve figures for Prometheus on this port', wholeIn(1, 65_535))
    .option('--metrics-address <ip>', 'on this address, for a Prometheus elsewhere', '127.0.0.1')
    .addOption(new Option('--beside <peer-id=dir>').argParser(nodeBeside).hideHelp())
    .addOption(new Option('--exit-with-parent').hideHelp())
}

/** Checked with the command line, because "service install" must not install a node that fails at every start. */
function addresses(value: string, before: readonly string[] | undefined): readonly string[] {
  if (!/^\/[a-z0-9]+\/[^/]/.test(value))
    throw new InvalidArgumentError('It must be an address like /ip4/192.0.2.7/tcp/4001.')
  return repeatable(value, before)
}

/** A node of this user on this machine, with its data folder. */
function nodeBeside(value: string, before: readonly Beside[] = []): readonly Beside[] {
  const at = value.indexOf('=')
  return [...before, { peer: value.slice(0, at), dataDir: value.slice(at + 1) }]
}

/** Completes a command with what `nightshift up` or `nightshift join` wrote into the node's folder. */
export async function withOwnCluster<T extends NodeCommand>(
  command: T,
  dataDir: string
): Promise<T & { readonly ownCluster?: OwnCluster }> {
  const ownCluster = await readOwnCluster(dataDir)
  if (ownCluster === undefined) return command
  // With a peer or a profile of its own a node was not started for its owner's cluster. But a coordinator that was
  // closed stays so: nothing of its jobs and apps was held back from strangers.
  if (ownCluster.ownOnly !== true && (command.peer !== undefined || command.profile === 'local')) return command
  const key = networkKeyFile(dataDir)
  return {
    ...command,
    ownCluster,
    unsandboxedForOwner: existsSync(unisolatedMark(dirname(resolve(dataDir)))),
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

/** Whether somebody reads what the node says, rather than a program. */
export function speaksText({ logFormat }: NodeCommand): boolean {
  return logFormat === undefined ? process.stderr.isTTY : logFormat === 'text'
}

function nodeLog(command: NodeCommand, role: string): Logger {
  // its log may be on a full disk, which a node outlives
  process.stderr.on('error', () => undefined)
  const write = speaksText(command) ? (line: string) => say(logLineText(line.trimEnd())) : undefined
  const log = createLogger(command.logLevel, { role }, write)
  // libraries print what users and servers have said, at any rate: that could fill the disk
  for (const way of ['log', 'info', 'warn', 'error'] as const)
    console[way] = (...parts: unknown[]) => log.warn({}, format(...parts))
  return log
}

function reachOptions({ announce, relay, dht, upnp, networkKey }: NodeCommand): ReachOptions {
  // without --no-dht the profile decides: a local cluster has no DHT
  return { announce, serveRelay: relay === true, upnp: upnp === true, dht: dht ? undefined : false, networkKey }
}

function containerOptions(command: NodeCommand): ContainerOptions {
  const rules = DEFAULT_IMAGE_RULES
  return {
    enabled: command.containers,
    ofOthers: command.containersOfOthers === true,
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

/** Tells people, and the process that started this one, that the node is ready. */
export function reportReady({ output }: NodeCommand, ready: object, lines: readonly string[]): void {
  const message = { event: 'ready', ...ready }
  printResult(output, message, ...lines)
  process.send?.(message)
}
