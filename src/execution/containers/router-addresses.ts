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
  #tried = { addresses: '', atMs: -Infinity }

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
    const open = named.filter(address => !this.#found.has(address)).slice(0, TRIED_AT_ONCE)
    const isDue = open.join() !== this.#tried.addresses || performance.now() - this.#tried.atMs >= AGAIN_MS
    if (open.length === 0 || !isDue) return
    this.#tried = { addresses: open.join(), atMs: performance.now() }
    const [areAllRefused, ...areNear] = await Promise.all([NO_MACHINE, ...open].map(isRefusedNearby))
    if (areAllRefused === true) return
    for (const address of open.filter((_, i) => areNear[i])) this.#found.add(address)
    for (const address of this.#found)
      if (this.#found.size > MOST_KEPT && !named.includes(address)) this.#found.delete(address)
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
