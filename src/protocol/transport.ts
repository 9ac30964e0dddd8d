import type { Reachability } from '../model/machine.ts'
import type { BlobRef, BlobSink } from '../model/services.ts'
import type { Variables } from '../model/task.ts'
import type { ChannelToWorker } from './commands.ts'
import type { Hello, Message } from './control.ts'
import type { ChannelToTracker } from './tracker.ts'

/** The messages of one frame. An untrusted peer's frame is delivered in batches. */
export interface ReceivedFrame {
  readonly peer: string
  readonly messages: readonly Message[]
  /** the size of an untrusted frame, given with its last batch */
  readonly bytes?: number
}

export interface TransportEvents {
  /** A peer has introduced itself. It may speak another protocol version, and never come up. */
  onHello?: (peer: string, hello: Hello) => void
  /**
   * The control stream is ready. Called again after every reconnect.
   * @param network the host network of an internet peer; on a public coordinator, of any remote peer
   * @param shared otherwise, an address that many peers may share; see `SHARED_ADDRESS`
   */
  onPeerUp: (peer: string, hello: Hello, network: string | undefined, shared: string | undefined) => void
  onPeerDown: (peer: string, why: string) => void
  /** The next frame of the peer is read once this resolves. */
  onFrame: (frame: ReceivedFrame) => void | Promise<void>
}

/** Prefix for relay and private addresses, which many peers may share. */
export const SHARED_ADDRESS = 'shared '

/** Details from a connected peer's Hello. */
export interface PeerIntroduction {
  readonly peer: string
  readonly role: string
  /** program and version, e.g. `nightshift/0.1.0` */
  readonly agent: string
  /** clock skew relative to ours; absent if the peer sends no timestamp */
  readonly clockAheadMs?: number
}

/** A peer that this node should be connected to, but is not. */
export interface UnreachedPeer {
  /** in dial order */
  readonly addresses: readonly string[]
  readonly peer?: string
  /** first failure since the last connection, milliseconds since the epoch */
  readonly since: number
  /** result of the last attempt */
  readonly why: string
  readonly remedy?: string
}

/** What a worker needs to exchange content with the other workers of its own coordinators. */
export interface PeerConnector {
  /** Resolves with undefined if the coordinator's release has no tracker. */
  readonly dialTracker: (coordinator: string) => Promise<ChannelToTracker | undefined>
  /** Prepares for a connection from a peer, and returns the addresses that it can dial. */
  readonly expect: (peer: string) => readonly string[]
  /** Connects directly. The addresses may be private, so they must come from an own coordinator. */
  readonly connect: (peer: string, addresses: readonly string[]) => Promise<void>
}

/** The node's connections: ordered control messages per peer, and content by hash. */
export interface Transport {
  /** this node's peer id, stable across restarts */
  readonly self: string
  /** this node's addresses with its peer id; `isSure` omits those only observed by peers */
  readonly addresses: (which?: { readonly isSure: boolean }) => readonly string[]
  /** public IPv4 addresses observed by peers, most reported first; any may be forged */
  readonly seenAt: () => readonly string[]
  /** whether others can dial it */
  readonly reachability: () => Reachability
  readonly peers: () => readonly string[]
  readonly introductions: () => readonly PeerIntroduction[]
  readonly unreached: () => readonly UnreachedPeer[]
  /** adds multiaddrs of peers to stay connected to */
  readonly addPeers: (addresses: readonly string[]) => void
  /** disconnects a configured peer, and dials it no more */
  readonly removePeer: (peer: string) => void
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
   * Low-priority `send`: a large message waits while the queue is busy and may be overtaken. Resolves once queued, or
   * with false if the signal aborts first.
   */
  sendBehind: (peer: string, message: Message, signal: AbortSignal) => Promise<boolean>
  /**
   * Fetches content from a peer into the store, and verifies it.
   * @throws NS_E_BLOB_MISSING, NS_E_BLOB_CORRUPT, NS_E_UNREACHABLE
   */
  fetch: (peer: string, ref: BlobRef, into: BlobSink, signal: AbortSignal) => Promise<void>
  /**
   * Fetches a leased job's secrets from its coordinator.
   * @throws NS_E_UNAUTHORIZED, NS_E_UNREACHABLE
   */
  secrets: (peer: string, jobId: string, signal: AbortSignal) => Promise<Variables>
  /** Opens the stream for command jobs to a worker; undefined if its release has none. */
  dialCommands: (peer: string) => Promise<ChannelToWorker | undefined>
  readonly peerLinks: PeerConnector
  /** Closes the control stream and connection to a misbehaving peer. */
  disconnect: (peer: string, why: string) => void
  /** Closes a peer's connection without banning it. */
  readonly hangUp: (peer: string) => void
  close: () => Promise<void>
}
