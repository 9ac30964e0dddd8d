import { createServer, type IncomingMessage, request, type Server, type ServerResponse } from 'node:http'
import { createServer as createTlsServer } from 'node:https'

export interface SeenRequest {
  readonly method: string
  /** decoded, without the query */
  readonly path: string
  readonly url: string
  readonly headers: IncomingMessage['headers']
  /** it has its signature in the query, as those of workers do */
  readonly isSigned: boolean
}

/** Returns a response in place of the server's, or nothing to pass the request on. It may wait first. */
export type Interceptor = (seen: SeenRequest) => Promise<Refusal | undefined | void> | Refusal | undefined | void
type Refusal = readonly [status: number, code: string, headers?: Record<string, string>]

/** Records the requests to an S3 server, and injects faults. */
export class S3Proxy {
  seen: SeenRequest[] = []
  /** the bodies of other requests than workers make, and of their responses */
  unsignedBytes = 0
  intercept: Interceptor = () => undefined
  readonly #servers: Server[] = []
  #port = 0

  forwardTo(port: number): void {
    this.#port = port
  }

  reset(): void {
    this.seen = []
    this.intercept = () => undefined
  }

  /** The requests for objects below a prefix, apart from the probe's. */
  requests(method: string, prefix: string, isSigned: boolean): readonly SeenRequest[] {
    return this.seen.filter(
      it => it.method === method && it.isSigned === isSigned && it.path.startsWith(`/data/${prefix}`) && !isProbe(it)
    )
  }

  server(pem?: string): Server {
    const handle = (from: IncomingMessage, to: ServerResponse): void => void this.#handle(from, to)
    const server = pem === undefined ? createServer(handle) : createTlsServer({ key: pem, cert: pem }, handle)
    this.#servers.push(server)
    return server
  }

  close(): void {
    for (const server of this.#servers) server.closeAllConnections()
  }

  async #handle(from: IncomingMessage, to: ServerResponse): Promise<void> {
    const { method = '', url = '', headers } = from
    const path = decodeURIComponent(url.split('?')[0] ?? '')
    const seen = { method, path, url, headers, isSigned: url.includes('X-Amz-Signature=') }
    this.seen.push(seen)
    const [status, code, extra] = (await this.intercept(seen)) ?? []
    if (status !== undefined) {
      const body = `<Error><Code>${code}</Code><Message>injected</Message></Error>`
      from.resume().on('end', () => to.writeHead(status, extra).end(body))
      return
    }
    const count = (part: Buffer): void => void (this.unsignedBytes += seen.isSigned ? 0 : part.length)
    const upstream = request({ port: this.#port, host: '127.0.0.1', method, path: url, headers }, response => {
      response
        .on('data', count)
        .on('error', () => to.destroy())
        .pipe(to.writeHead(response.statusCode ?? 502, response.headers))
    })
    from
      .on('data', count)
      .on('error', () => upstream.destroy())
      .pipe(upstream.on('error', () => to.destroy()))
  }
}

export const isProbe = ({ path }: SeenRequest): boolean =>
  /\/(\.nightshift-probe|probe|right|wrong|extra)(-[^/]*)?$/.test(path)

/** Refuses an `x-amz-` header that the signature does not cover, as AWS documents and MinIO does not do. */
export function refuseUnsignedHeaders({ url, headers, isSigned }: SeenRequest): Refusal | undefined {
  const signed = new URLSearchParams(url.split('?')[1]).get('X-Amz-SignedHeaders')?.split(';') ?? []
  const hasUnsigned = Object.keys(headers).some(name => name.startsWith('x-amz-') && !signed.includes(name))
  return isSigned && hasUnsigned ? [403, 'AccessDenied'] : undefined
}
