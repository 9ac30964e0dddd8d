import type { IncomingMessage } from 'node:http'
import { STATUS_CODES } from 'node:http'
import type { Duplex } from 'node:stream'
import type { FastifyInstance } from 'fastify'
import { WebSocketServer } from 'ws'
import { scopeOf } from '../../network/addresses.ts'
import type { PeerListener } from '../../network/web/web-handler.ts'
import { asTcpSocket, WEBSOCKET_OPTIONS } from '../../network/web/websocket-stream.ts'
import type { Service } from '../../service/service.ts'
import { TokenBucket } from '../../util/limits/rate.ts'
import type { Logger } from '../../util/logger.ts'
import { connectionKey, releaseConnection } from '../connection-limit.ts'
import { createServer, type RemoteAccess } from '../server.ts'
import type { ProxyTest } from '../trusted-proxies.ts'
import { type ClientLimits, clientOf, hostOfIp } from './clients.ts'
import type { PageFiles } from './files.ts'
import { pageRoutes } from './routes.ts'

/** Each worker on loopback counts as a host. Tabs behind an undeclared local proxy share this address instead. */
const UNKNOWN_CLIENT = '0.0.0.0'

export interface PageServerInit {
  readonly service: Service
  readonly files: PageFiles
  readonly limits: ClientLimits
  readonly peers: PeerListener
  readonly access: RemoteAccess
  readonly isProxy: ProxyTest
  /** whether this server gets plain HTTP although the coordinator has a certificate */
  readonly isUnencrypted: boolean
  readonly log: Logger
}

/** An HTTP server that does not listen: it is handed its connections. */
export async function createPageServer(init: PageServerInit): Promise<FastifyInstance> {
  const { service, files, limits, access, isProxy, isUnencrypted, log } = init
  const server = createServer('public page', log, access)
  server.addHook('onRequest', async ({ raw }, reply) => {
    if (!limits.admitRequest(reply.raw, hostOfIp(clientOf(raw, isProxy).ip)))
      return await reply.status(429).header('retry-after', '5').send('Too many requests from this address.')
    const [link] = service.invitations.webOrigins()
    if (isUnencrypted && link?.startsWith('https:') === true) return await reply.redirect(`${link}/`)
    return undefined
  })
  server.addHook('onSend', async ({ raw }, reply, payload) => {
    const bytes = Buffer.isBuffer(payload) ? payload.length : Number(reply.getHeader('content-length') ?? 0)
    if (raw.method !== 'HEAD') limits.chargeBytes(raw, hostOfIp(clientOf(raw, isProxy).ip), bytes)
  })
  pageRoutes(server, service, files)
  serveWebSockets(server, init)
  await server.ready()
  // Node starts to enforce its header timeout at this event.
  server.server.emit('listening')
  return server
}

function serveWebSockets({ server }: FastifyInstance, init: PageServerInit): void {
  const { service, limits, peers, isProxy, log } = init
  const webSockets = new WebSocketServer(WEBSOCKET_OPTIONS)
  const warnings = new TokenBucket(1 / 600, 1, performance.now())
  server.on('upgrade', (request: IncomingMessage, socket: Duplex, head: Buffer) => {
    socket.on('error', () => socket.destroy())
    const origins = service.invitations.webOrigins()
    // Any website could otherwise connect its visitors, each of whom would count as an independent host. The Host
    // header proves nothing, because of DNS rebinding.
    if (!origins.includes(request.headers.origin ?? '')) return refuse(socket, 403)
    const { ip: seen, hasMoreHops } = clientOf(request, isProxy)
    const isUnknown = isProxy(seen) || (scopeOf(seen) === 'loopback' && !origins.every(isLocalOrigin))
    if (isUnknown && warnings.tryTake(performance.now()))
      log.warn(
        { remedy: `start the coordinator with --api-proxy ${seen}, and have the proxy send X-Forwarded-For` },
        'tabs connect without their own address, so they count as one host'
      )
    if (hasMoreHops && warnings.tryTake(performance.now()))
      log.warn(
        { remedy: `if ${seen} is a CDN or proxy of yours, add all of its ranges to --api-proxy` },
        'a tab came through more proxies than are declared, so one person may count as several hosts'
      )
    const ip = isUnknown ? UNKNOWN_CLIENT : seen
    const host = hostOfIp(ip)
    if (!peers.admits(host)) return refuse(socket, 429)
    webSockets.handleUpgrade(request, socket, head, webSocket => {
      limits.release(connectionKey(request.socket))
      releaseConnection(server, request.socket)
      const port = request.socket.remotePort ?? 1
      peers.accept(asTcpSocket(webSocket, { ip, port, chargeMessage: () => limits.chargeMessage(host) }))
    })
  })
}

function isLocalOrigin(origin: string): boolean {
  return /^(localhost|127\.[\d.]+|\[::1\])$/.test(new URL(origin).hostname)
}

function refuse(socket: Duplex, status: number): void {
  const response = `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n`
  // After a reset, the client might not get to read the response.
  socket.end(response)
  setTimeout(() => socket.destroy(), 1000).unref()
}
