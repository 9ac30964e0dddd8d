import type { Socket } from 'node:net'
import type { FastifyInstance } from 'fastify'
import { LIMITS } from '../../model/limits.ts'
import { plainIp } from '../../network/addresses.ts'
import type { PeerListener, WebHandler, WebProtocol } from '../../network/web/web-handler.ts'
import type { Service } from '../../service/service.ts'
import type { Logger } from '../../util/logger.ts'
import type { RemoteAccess } from '../server.ts'
import { type ProxyTest, trustedProxies } from '../trusted-proxies.ts'
import { ClientLimits, hostOfIp } from './clients.ts'
import type { PageFiles } from './files.ts'

/** `proxy`: plain HTTP from the declared reverse proxy, which has done the TLS. */
type Route = WebProtocol | 'proxy'

/**
 * The lab's public page and the WebSockets of its tabs, on the coordinator's libp2p port. It is open from the
 * first invitation for the web. Its servers are built at their first connection: most nodes never need them.
 */
export class WebPort implements WebHandler {
  readonly #access: RemoteAccess
  readonly #isProxy: ProxyTest
  readonly #log: Logger
  readonly #limits = new ClientLimits(host => this.allowanceOf(host))
  readonly #servers = new Map<Route, Promise<FastifyInstance>>()
  #service: Service | undefined
  #files: Promise<PageFiles> | undefined

  constructor({ tls, proxy }: RemoteAccess, log: Logger) {
    this.#access = { tls, proxy }
    this.#isProxy = trustedProxies(proxy)
    this.#log = log
  }

  start(service: Service): void {
    this.#service = service
  }

  isOpen(): boolean {
    return this.#service?.invitations.servesWeb === true
  }

  allowanceOf(host: string): number {
    return this.#service?.page.settings.allowed.includes(host) === true ? LIMITS.hostsPerAllowedAddress : 1
  }

  accept(socket: Socket, protocol: WebProtocol, peers: PeerListener): boolean {
    const service = this.#service
    if (service === undefined || (protocol === 'tls' && this.#access.tls === undefined)) return false
    const ip = plainIp(socket.remoteAddress ?? '')
    const isProxy = this.#isProxy(ip)
    if (!isProxy && !this.#limits.admitConnection(socket, hostOfIp(ip))) return false
    const route = isProxy && protocol === 'http' ? 'proxy' : protocol
    const building = this.#servers.getOrInsertComputed(route, () => this.#build(service, route, peers))
    building.then(
      ({ server }) => {
        if (socket.destroyed || !this.isOpen()) return void socket.destroy()
        server.emit('connection', socket)
        socket.resume()
      },
      (err: unknown) => {
        this.#log.error({ err }, 'the public page cannot be served')
        socket.destroy()
      }
    )
    return true
  }

  async close(): Promise<void> {
    this.#service = undefined
    for (const building of this.#servers.values()) {
      const server = await building.catch(() => undefined)
      await server?.close()
      server?.server.close()
    }
  }

  async #build(service: Service, route: Route, peers: PeerListener): Promise<FastifyInstance> {
    const [{ createPageServer }, { PageFiles }] = await Promise.all([import('./page-server.ts'), import('./files.ts')])
    const { tls, proxy } = this.#access
    return await createPageServer({
      service,
      files: await (this.#files ??= PageFiles.open()),
      limits: this.#limits,
      peers,
      access: route === 'tls' ? { tls, proxy } : { proxy },
      isProxy: this.#isProxy,
      isUnencrypted: route === 'http' && tls !== undefined,
      log: this.#log
    })
  }
}
