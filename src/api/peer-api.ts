import type { Socket } from 'node:net'
import type { FastifyInstance } from 'fastify'
import type { ApiHandler } from '../network/api-stream.ts'
import type { Logger } from '../util/logger.ts'
import type { NodeService } from '../node/node-service.ts'
import { createCoordinatorApi } from './coordinator-api.ts'
import { newLocalToken } from './server.ts'

/**
 * The HTTP API on libp2p streams. It is the API of `--api-listen`, with the same keys and limits, and stays closed
 * until an invitation or a login code has been made. The server is built at the first stream: most nodes never need it.
 */
export class PeerApi implements ApiHandler {
  readonly #log: Logger
  #service: NodeService | undefined
  #api: Promise<FastifyInstance> | undefined

  constructor(log: Logger) {
    this.#log = log
  }

  start(service: NodeService): void {
    this.#service = service
  }

  isOpen(): boolean {
    return this.#service?.invitations.servesPeers === true
  }

  accept(socket: Socket): void {
    const service = this.#service
    if (service === undefined) return void socket.destroy()
    this.#api ??= this.#build(service)
    this.#api.then(
      ({ server }) => (this.isOpen() ? server.emit('connection', socket) : socket.destroy()),
      (err: unknown) => {
        this.#log.error({ err }, 'the API cannot be served to peers')
        socket.destroy()
      }
    )
  }

  async close(): Promise<void> {
    this.#service = undefined
    const api = await this.#api?.catch(() => undefined)
    await api?.close()
  }

  async #build(service: NodeService): Promise<FastifyInstance> {
    // The local token must not work remotely, so this server gets a throwaway one.
    const api = createCoordinatorApi(service, { log: this.#log, localToken: newLocalToken(), remote: {} })
    await api.ready()
    // Node starts to enforce its header timeout at this event.
    api.server.emit('listening')
    return api
  }
}
