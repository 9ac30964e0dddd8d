import type { PeerInfo } from '@libp2p/interface'
import type { KadDHT } from '@libp2p/kad-dht'
import { CID } from 'multiformats/cid'
import * as raw from 'multiformats/codecs/raw'
import { sha256 } from 'multiformats/hashes/sha2'
import { errorMessage } from '../../model/errors.ts'
import { deadline } from '../../util/deadline.ts'
import { toError } from '../stream-io.ts'
import type { NetworkContext } from '../context.ts'

const QUERY_DEADLINE_MS = 30_000
/** peers taken from one query */
const MAX_FOUND = 16
/** Search interval, doubling while nothing is found. */
const SEEK_MS = { first: 2_000, max: 5 * 60_000, satisfied: 10 * 60_000 } as const
/** Republish interval; DHT records expire after two days. */
const PROVIDE_MS = { alone: 10_000, known: 10 * 60_000 } as const

interface DhtDiscoveryInit extends NetworkContext<'node' | 'random' | 'log'> {
  readonly dht: KadDHT
  /** workers only: whether there are enough coordinators, and how to ask peers for more */
  readonly seeks?: { readonly satisfied: () => boolean; readonly ask: () => void }
  readonly onFound: (peer: PeerInfo) => void
}

/** Publishes and finds coordinators through DHT provider records. Does not dial them. */
export class DhtDiscovery {
  readonly #init: DhtDiscoveryInit
  readonly #stop = new AbortController()
  readonly #running = new Set<Promise<void>>()
  readonly #provideTimer: { timer?: NodeJS.Timeout } = {}
  readonly #seekTimer: { timer?: NodeJS.Timeout } = {}
  #reachable = false
  #seekWaitMs: number = SEEK_MS.first
  /** `performance.now()` of the next search; Infinity if none is scheduled */
  #seekAtMs = Infinity

  constructor(init: DhtDiscoveryInit) {
    this.#init = init
  }

  start(): void {
    this.#seekIn(SEEK_MS.first)
  }

  async stop(): Promise<void> {
    this.#stop.abort(new Error('the node is closing'))
    clearTimeout(this.#provideTimer.timer)
    clearTimeout(this.#seekTimer.timer)
    await Promise.all(this.#running)
  }

  /**
   * Call whenever addresses change.
   * @param dialable directly reachable, so it can be a DHT server
   * @param reachable reachable at least through a relay
   */
  setReach(dialable: boolean, reachable: boolean): void {
    this.#run(async () => await this.#init.dht.setMode(dialable ? 'server' : 'client'))
    this.#reachable = reachable
    if (reachable && this.#init.seeks === undefined) this.#provideIn(0)
  }

  /** Schedules an early search, for example after losing a peer. */
  seekNow(): void {
    this.#seekWaitMs = SEEK_MS.first
    const leftMs = this.#seekAtMs - performance.now()
    // Keep an imminent search, or a flapping peer could postpone it indefinitely.
    if (leftMs > SEEK_MS.first) this.#seekIn(this.#seekWaitMs * this.#jitter())
  }

  #provideIn(ms: number): void {
    this.#schedule(this.#provideTimer, ms, async () => await this.#provide())
  }

  async #provide(): Promise<void> {
    if (!this.#reachable) return
    const { dht, log } = this.#init
    let told = 0
    try {
      for await (const event of dht.provide(await coordinatorCid(), { signal: this.#deadline() }))
        if (event.name === 'PEER_RESPONSE') told++
    } finally {
      // Reschedule after failures too, which any unresponsive peer can cause.
      log.debug({ told }, 'published the coordinator record in the DHT')
      this.#provideIn((told === 0 ? PROVIDE_MS.alone : PROVIDE_MS.known) * this.#jitter())
    }
  }

  #seekIn(ms: number): void {
    if (this.#init.seeks === undefined) return
    this.#seekAtMs = performance.now() + ms
    this.#schedule(this.#seekTimer, ms, async () => await this.#seek())
  }

  async #seek(): Promise<void> {
    const { seeks, node, onFound, log } = this.#init
    if (seeks === undefined) return
    this.#seekAtMs = Infinity
    let found = 0
    seeks.ask()
    try {
      for await (const peer of node.contentRouting.findProviders(await coordinatorCid(), {
        signal: this.#deadline()
      })) {
        found++
        onFound(peer)
        if (found === MAX_FOUND) break
      }
    } finally {
      log.debug({ found }, 'looked for coordinators in the DHT')
      this.#seekWaitMs = seeks.satisfied() ? SEEK_MS.satisfied : Math.min(SEEK_MS.max, this.#seekWaitMs * 2)
      this.#seekIn(this.#seekWaitMs * this.#jitter())
    }
  }

  #deadline(): AbortSignal {
    return deadline(QUERY_DEADLINE_MS, this.#stop.signal)
  }

  #jitter(): number {
    return 1 - this.#init.random.fraction() / 2
  }

  #schedule(slot: { timer?: NodeJS.Timeout }, ms: number, task: () => Promise<void>): void {
    clearTimeout(slot.timer)
    if (this.#stop.signal.aborted) return
    slot.timer = setTimeout(() => this.#run(task), ms).unref()
  }

  #run(task: () => Promise<void>): void {
    const running: Promise<void> = task()
      .catch((error: unknown) => {
        if (!this.#stop.signal.aborted) this.#init.log.debug({ why: errorMessage(toError(error)) }, 'DHT query failed')
      })
      .finally(() => this.#running.delete(running))
    this.#running.add(running)
  }
}

/** The key under which coordinators are found. */
async function coordinatorCid(): Promise<CID> {
  return CID.createV1(raw.code, await sha256.digest(new TextEncoder().encode('nightshift capability coordinator')))
}
