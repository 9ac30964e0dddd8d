import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { deadline } from '../../util/deadline.ts'

/** Many homes have a router of their own behind that of their provider. */
const HOPS = 2
/** That of traceroute, at which nothing listens. */
const CLOSED_PORT = 33434
const ANSWER_MS = 200
/** No machine has it: where it is refused too, a firewall answers for all addresses. */
const NO_MACHINE = '203.0.113.1'
/** A router refuses about six packets at once. */
const TRIED_AT_ONCE = 4
const AGAIN_MS = 30_000
/** Beyond so many, those go that no peer names any more. */
const MOST_KEPT = 16

/**
 * The public addresses of this machine's routers, which show their settings there to those inside. Peers tell them and
 * may lie, to keep apps from an honest server. So one counts only when it refuses a packet that gets no farther than
 * the routers.
 */
export class RouterAddresses {
  readonly #seenAt: () => readonly string[]
  /** they are not tried again, as an app can keep a router from answering */
  readonly #found = new Set<string>()
  /** when the others were last tried, in the order of their turns: liars can outvote an address, and not pass it */
  readonly #triedAtMs = new Map<string, number>()

  /** @param seenAt where peers say that they see this machine, the likeliest first */
  constructor(seenAt: () => readonly string[]) {
    this.#seenAt = seenAt
  }

  get found(): readonly string[] {
    return [...this.#found]
  }

  /** Tries what peers have named. It waits only where an address does not answer. */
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

  /** Those that are to be tried now. They go to the end of the line. */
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
