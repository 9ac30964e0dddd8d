import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { deadline } from '../util/deadline.ts'

/** Allows for double NAT. */
const HOPS = 2
/** The traceroute port, on which nothing listens. */
const CLOSED_PORT = 33434
const PROBE_TIMEOUT_MS = 200
/** An unassigned control address. If it is refused too, a firewall is responding for all addresses. */
const CONTROL_ADDRESS = '203.0.113.1'
/** Routers rate-limit ICMP errors to a burst of about six. */
const PROBE_BATCH_SIZE = 4
const REPROBE_INTERVAL_MS = 30_000
/** Above this count, addresses that no peer reports any more are evicted. */
const MAX_ADDRESSES = 16

/**
 * Finds the public addresses of local routers, which serve their admin pages there to the LAN. Peers report the
 * candidates and may lie to get an honest server blocked, so an address counts only if it refuses a TTL-limited probe.
 */
export class RouterAddresses {
  readonly #observedAddresses: () => readonly string[]
  /** never probed again, since an app could suppress the router's response */
  readonly #found = new Set<string>()
  /** last probe times in FIFO order, so that malicious peers can outvote an address but not starve it */
  readonly #triedAtMs = new Map<string, number>()

  /** @param seenAt this machine's addresses as observed by peers, most likely first */
  constructor(seenAt: () => readonly string[]) {
    this.#observedAddresses = seenAt
  }

  get found(): readonly string[] {
    return [...this.#found]
  }

  /** Probes the reported addresses. Waits only for those that do not respond. */
  async look(): Promise<void> {
    const reported = this.#observedAddresses()
    const open = this.#nextBatch(reported.filter(address => !this.#found.has(address)))
    if (open.length === 0) return
    const [areAllRefused, ...areNear] = await Promise.all([CONTROL_ADDRESS, ...open].map(isRefusedNearby))
    if (areAllRefused === true) return
    for (const address of open.filter((_, i) => areNear[i])) this.#found.add(address)
    for (const address of this.#found)
      if (this.#found.size > MAX_ADDRESSES && !reported.includes(address)) this.#found.delete(address)
  }

  /** Returns the addresses due for a probe and moves them to the back of the queue. */
  #nextBatch(addresses: readonly string[]): readonly string[] {
    const [queue, nowMs] = [this.#triedAtMs, performance.now()]
    for (const address of queue.keys()) if (!addresses.includes(address)) queue.delete(address)
    for (const address of addresses) if (!queue.has(address)) queue.set(address, -Infinity)
    const due = [...queue].flatMap(([address, atMs]) => (nowMs - atMs >= REPROBE_INTERVAL_MS ? [address] : []))
    const next = due.slice(0, PROBE_BATCH_SIZE)
    for (const address of next) {
      queue.delete(address)
      queue.set(address, nowMs)
    }
    return next
  }
}

async function isRefusedNearby(address: string): Promise<boolean> {
  const socket = createSocket('udp4')
  try {
    socket.connect(CLOSED_PORT, address)
    await once(socket, 'connect')
    socket.setTTL(HOPS)
    socket.send('')
    await once(socket, 'message', { signal: deadline(PROBE_TIMEOUT_MS) })
    return false
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'ECONNREFUSED'
  } finally {
    socket.close()
  }
}
