import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { deadline } from '../../util/deadline.ts'

/** Allows for double NAT. */
const HOPS = 2
/** The traceroute port, on which nothing listens. */
const CLOSED_PORT = 33434
const ANSWER_MS = 200
/** An unassigned control address. If it is refused too, a firewall is responding for all addresses. */
const NO_MACHINE = '203.0.113.1'
/** Routers rate-limit ICMP errors to a burst of about six. */
const TRIED_AT_ONCE = 4
const AGAIN_MS = 30_000
/** Above this count, addresses that no peer reports any more are evicted. */
const MOST_KEPT = 16

/**
 * Finds the public addresses of local routers, which serve their admin pages there to the LAN. Peers report the
 * candidates and may lie to get an honest server blocked, so an address counts only if it refuses a TTL-limited probe.
 */
export class RouterAddresses {
  readonly #seenAt: () => readonly string[]
  /** never probed again, since an app could suppress the router's response */
  readonly #found = new Set<string>()
  /** last probe times in FIFO order, so that malicious peers can outvote an address but not starve it */
  readonly #triedAtMs = new Map<string, number>()

  /** @param seenAt this machine's addresses as observed by peers, most likely first */
  constructor(seenAt: () => readonly string[]) {
    this.#seenAt = seenAt
  }

  get found(): readonly string[] {
    return [...this.#found]
  }

  /** Probes the reported addresses. Waits only for those that do not respond. */
  async look(): Promise<void> {
    const named = this.#seenAt()
    const open = this.#takeTurns(named.filter(address => !this.#found.has(address)))
    if (open.length === 0) return
    const [areAllRefused, ...areNear] = await Promise.all([NO_MACHINE, ...open].map(isRefusedNearby))
    if (areAllRefused === true) return
    for (const address of open.filter((_, i) => areNear[i])) this.#found.add(address)
    for (const address of this.#found)
      if (this.#found.size > MOST_KEPT && !named.includes(address)) this.#found.delete(address)
  }

  /** Returns the addresses due for a probe and moves them to the back of the queue. */
  #takeTurns(addresses: readonly string[]): readonly string[] {
    const [line, nowMs] = [this.#triedAtMs, performance.now()]
    for (const address of line.keys()) if (!addresses.includes(address)) line.delete(address)
    for (const address of addresses) if (!line.has(address)) line.set(address, -Infinity)
    const due = [...line].flatMap(([address, atMs]) => (nowMs - atMs >= AGAIN_MS ? [address] : []))
    const next = due.slice(0, TRIED_AT_ONCE)
    for (const address of next) {
      line.delete(address)
      line.set(address, nowMs)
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
    await once(socket, 'message', { signal: deadline(ANSWER_MS) })
    return false
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'ECONNREFUSED'
  } finally {
    socket.close()
  }
}
