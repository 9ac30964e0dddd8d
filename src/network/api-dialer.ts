import { randomBytes } from 'node:crypto'
import type { Socket } from 'node:net'
import type { Connection } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { Limiter } from '../util/limits/limiter.ts'
import { type Contact, dialAddresses } from '../model/invitation.ts'
import { deadline } from '../util/deadline.ts'
import { MAX_API_STREAMS, openApiSocket } from './api-stream.ts'
import { dialRoutes } from './dial-routes.ts'
import { keyFromSeed } from './identity.ts'
import { createClientNode, type NetworkNode } from './libp2p/node.ts'
import { protectorOf } from './libp2p/protector.ts'
import { toError } from './stream-io.ts'

const DIAL_TIMEOUT_MS = 20_000
/** An open connection keeps the process alive, so it outlasts its last request only briefly. */
const LINGER_MS = 2000

interface Link {
  readonly node: NetworkNode
  readonly connection: Connection
}

/**
 * Opens sockets to one coordinator's API. All share a libp2p connection, which is dialled on demand and closed when
 * idle. Its key is a throwaway one: requests are authenticated by their API key, and the key of this machine's worker
 * would displace that worker.
 */
export class ApiDialer {
  readonly #contact: Contact
  /** half of the coordinator's limit, since it may still count streams that have closed here */
  readonly #streams = new Limiter(MAX_API_STREAMS / 2)
  #link: Promise<Link> | undefined
  #users = 0
  #lingering: NodeJS.Timeout | undefined

  constructor(contact: Contact) {
    this.#contact = contact
  }

  async openSocket(): Promise<Socket> {
    clearTimeout(this.#lingering)
    this.#users++
    const releaseStream = await this.#streams.acquire({ scope: undefined })
    const release = (): void => {
      releaseStream()
      if (--this.#users === 0) this.#lingering = setTimeout(() => void this.close(), LINGER_MS).unref()
    }
    try {
      const socket = await this.#open()
      return socket.once('close', release)
    } catch (error) {
      release()
      throw toError(error)
    }
  }

  /** Closes the connection. A later request opens another. */
  async close(): Promise<void> {
    clearTimeout(this.#lingering)
    await this.#drop(this.#link)
  }

  async #open(): Promise<Socket> {
    const known = this.#link
    if (known !== undefined) {
      const { connection } = await known
      // It may have died unnoticed. No request was sent yet, so a second try is safe.
      const socket = await openApiSocket(connection, deadline(DIAL_TIMEOUT_MS)).catch(() => undefined)
      if (socket !== undefined) return socket
      await this.#drop(known)
    }
    this.#link ??= this.#dial()
    const { connection } = await this.#link
    return await openApiSocket(connection, deadline(DIAL_TIMEOUT_MS))
  }

  async #drop(link: Promise<Link> | undefined): Promise<void> {
    if (link !== this.#link) return
    this.#link = undefined
    const opened = await link?.catch(() => undefined)
    opened?.connection.abort(new Error('the client has finished'))
    await opened?.node.stop()
  }

  async #dial(): Promise<Link> {
    const { networkKey } = this.#contact
    const protector = networkKey === undefined ? undefined : protectorOf(Buffer.from(networkKey, 'hex'))
    const privateKey = keyFromSeed(randomBytes(32))
    const node = await createClientNode({ privateKey, protector, isAllowlisted: () => true })
    try {
      await node.start()
      const addresses = dialAddresses(this.#contact).map(address => multiaddr(address))
      return { node, connection: await dialRoutes(node, addresses, { signal: deadline(DIAL_TIMEOUT_MS) }) }
    } catch (error) {
      this.#link = undefined
      await node.stop()
      throw error
    }
  }
}
