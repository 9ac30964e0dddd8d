import type { Reachability } from '../model/machine.ts'
import type { BlobRef, BlobStore } from '../model/services.ts'
import type { Variables } from '../model/task.ts'
import type { ChannelToWorker } from './commands.ts'
import type { Hello, Message } from './control.ts'

/** The messages of one turn of a peer. Those of a stranger come a few at a time. */
export interface ReceivedFrame {
  readonly peer: string
  /** ignore those without a known body: they are of a later version */
  readonly messages: readonly Message[]
  /** the size of a stranger's frame, with its last messages */
  readonly bytes?: number
}

export interface TransportEvents {
  /**
   * A control stream to this peer is ready. Called again after every reconnect.
   * @param network names the host network of a peer that came over the internet; at a coordinator that takes
   * strangers, of any peer on another machine
   * @param shared names an address that many peers may have, where nothing more is known, see `SHARED_ADDRESS`
   */
  onPeerUp: (peer: string, hello: Hello, network: string | undefined, shared: string | undefined) => void
  onPeerDown: (peer: string, why: string) => void
  /** The next frame of the peer is read once this resolves. */
  onFrame: (frame: ReceivedFrame) => void | Promise<void>
}

/** Before the address of a relay, or one from inside: behind a proxy, all peers seem to have one. */
export const SHARED_ADDRESS = 'shared '

/** The introduction of a connected peer. */
export interface PeerIntroduction {
  readonly peer: string
  readonly role: string
  /** program and version, e.g. `nightshift/0.1.0` */
  readonly agent: string
  /** how far its clock is ahead of ours; absent for peers that do not tell the time */
  readonly clockAheadMs?: number
}

/** A peer that this node should be connected to, but is not. */
export interface UnreachedPeer {
  /** the next one to try first */
  readonly addresses: readonly string[]
  readonly peer?: string
  /** first failure since the last connection, milliseconds since the epoch */
  readonly since: number
  /** result of the last attempt */
  readonly why: string
  readonly remedy?: string
}

/** The node's connections: ordered control messages per peer, and content by hash. */
export interface Transport {
  /** this node's peer id, stable across restarts */
  readonly self: string
  /** all addresses at which others can reach this node, with its peer id; `isSure`: none that only peers have named */
  readonly addresses: (which?: { readonly isSure: boolean }) => readonly string[]
  /** the public IPv4 addresses at which its peers say that they see it, the most named first; any may be a lie */
  readonly seenAt: () => readonly string[]
  /** whether others can dial it */
  readonly reachability: () => Reachability
  readonly peers: () => readonly string[]
  readonly introductions: () => readonly PeerIntroduction[]
  readonly unreached: () => readonly UnreachedPeer[]
  /** bytes in and out since the start */
  readonly traffic: () => number
  /** control frames in and out since the start */
  readonly frames: () => number
  /**
   * Queues a message for a peer. Messages of one turn of the event loop leave in one frame, in order. Returns false
   * when there is no control stream or its queue is full; the caller tries again later.
   */
  send: (peer: string, message: Message) => boolean
  /**
   * The same for a message that is in no hurry: a long one waits while the line is busy, and others pass it. Resolves
   * once it is queued, or with false when the signal aborts while it has to wait.
   */
  sendBehind: (peer: string, message: Message, signal: AbortSignal) => Promise<boolean>
  /**
   * Fetches content from a peer into the store, and verifies it.
   * @throws NS_E_BLOB_MISSING, NS_E_BLOB_CORRUPT, NS_E_UNREACHABLE
   */
  fetch: (peer: string, ref: BlobRef, into: Pick<BlobStore, 'has' | 'put'>, signal: AbortSignal) => Promise<void>
  /**
   * Asks a coordinator for the secrets that the app of a leased job is given.
   * @throws NS_E_UNAUTHORIZED, NS_E_UNREACHABLE
   */
  secrets: (peer: string, jobId: string, signal: AbortSignal) => Promise<Variables>
  /** Opens the stream for command jobs to a worker; undefined if its release has none. */
  dialCommands: (peer: string) => Promise<ChannelToWorker | undefined>
  /** Closes the control stream and connection to a misbehaving peer. */
  disconnect: (peer: string, why: string) => void
  close: () => Promise<void>
}
