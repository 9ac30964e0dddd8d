import type { FastifyInstance } from 'fastify'
import type { Prng } from '../../src/cluster/chaos/prng.ts'
import { mutateBytes, mutateJson, mutateText } from './mutate.ts'

export const TOKEN = 'token-of-the-fuzzer'

/** A real node's HTTP API, with seed requests. */
export interface Served {
  readonly server: FastifyInstance
  readonly routes: readonly Route[]
  /** Values for path parameters. */
  readonly names: Readonly<Record<string, string>>
  readonly queries: readonly Readonly<Record<string, string>>[]
  /** Valid bodies by method and route. Byte arrays are uploads. */
  readonly samples: Readonly<Record<string, unknown>>
}

interface Route {
  readonly method: string
  readonly url: string
}

/** Lists all routes by parsing Fastify's printed route tree. */
export function routesOf(server: FastifyInstance, minRoutes: number): readonly Route[] {
  const parts: string[] = []
  const routes = server
    .printRoutes({ commonPrefix: false })
    .split('\n')
    .flatMap(line => {
      const [, indent = '', part = '', methods] = /^([│ ]*)[├└]── (\S*)(?: \(([A-Z, ]+)\))?$/.exec(line) ?? []
      const depth = indent.length / 4
      parts.length = depth
      parts[depth] = part
      // Wildcard routes are the API documentation's static files, served by a library.
      return methods === undefined || part.endsWith('*')
        ? []
        : methods.split(', ').map(method => ({ method, url: parts.join('') }))
    })
  const unknown = routes.filter(({ method, url }) => !server.hasRoute({ method: method, url }))
  if (routes.length < minRoutes || unknown.length > 0)
    throw new Error(`the routes are not read right: ${JSON.stringify(unknown.length > 0 ? unknown : routes)}`)
  // These would execute fuzzer-generated commands.
  return routes.filter(({ url }) => !/\/(map|commands)$/.test(url))
}

/** Reopens a node every `requests` requests to bound its state. */
export async function renewed<N extends { readonly close: () => Promise<void> }>(
  open: () => Promise<N>,
  requests: number
): Promise<{ readonly next: () => Promise<N>; readonly close: () => Promise<void> }> {
  let node = await open()
  let fed = 0
  return {
    next: async () => {
      if (++fed % requests === 0) {
        await node.close()
        node = await open()
      }
      return node
    },
    close: async () => {
      await node.close()
    }
  }
}

function text(dice: Prng, plain: string): string {
  return dice.chance(0.75) ? plain : Buffer.from(mutateBytes(dice, Buffer.from(plain))).toString('latin1')
}

/** Percent-encodes a URL component, occasionally adding an invalid escape. */
function escaped(dice: Prng, part: string): string {
  const safe = encodeURIComponent(part).replaceAll('%3A', ':').replaceAll('%40', '@')
  return dice.chance(0.02) ? `${safe}%zz` : safe
}

export interface Request {
  readonly method: 'GET'
  readonly url: string
  readonly headers: Readonly<Record<string, string>>
  readonly payload?: string | Buffer
}

/** A mutated request for a random route. */
export function requestOf(dice: Prng, { routes, names, queries, samples }: Served): Request {
  const route = dice.pick(routes)
  const path = route.url.replaceAll(/:(\w+)/g, (_, key: string) => escaped(dice, text(dice, names[key] ?? 'x')))
  const query = Object.entries(dice.pick(queries)).map(
    ([key, value]) => [escaped(dice, text(dice, key)), escaped(dice, text(dice, value))] as const
  )
  const isUpload = route.method === 'PUT'
  const sample = samples[`${route.method} ${route.url}`]
  const body = isUpload
    ? Buffer.from(mutateBytes(dice, sample instanceof Uint8Array ? sample : Buffer.from('content')))
    : sample === undefined
      ? dice.chance(0.1)
        ? mutateText(dice, { any: 'thing' })
        : undefined
      : dice.chance(0.2)
        ? mutateText(dice, sample)
        : JSON.stringify(dice.chance(0.85) ? mutateJson(dice, sample) : sample)
  const type = isUpload ? 'application/octet-stream' : 'application/json'
  const headers: Record<string, string> = {
    authorization: dice.chance(0.97) ? `Bearer ${TOKEN}` : text(dice, `Bearer ${TOKEN}`)
  }
  if (body !== undefined)
    headers['content-type'] = dice.chance(0.95)
      ? type
      : dice.pick([
          'text/plain',
          'application/octet-stream',
          'application/json; charset=utf-16',
          'multipart/form-data',
          ''
        ])
  if (dice.chance(0.1)) headers['range'] = text(dice, 'bytes=2-')
  if (dice.chance(0.1)) headers['x-sha256'] = text(dice, names['sha256'] ?? '')
  return {
    method: (dice.chance(0.97)
      ? route.method
      : dice.pick(['GET', 'PUT', 'POST', 'DELETE', 'HEAD', 'OPTIONS', 'PATCH'])) as 'GET',
    url: path + (query.length === 0 ? '' : `?${query.map(pair => pair.join('=')).join('&')}`),
    headers,
    ...(body === undefined ? {} : { payload: body })
  }
}

/** Sends the request. Throws on an undocumented error response. */
export async function sendRequest(
  server: FastifyInstance,
  request: Request
): Promise<{ readonly what: string; readonly taken: boolean; readonly status: number; readonly body: string }> {
  const { statusCode: status, body } = await server.inject(request)
  const what = `${request.method} ${request.url} ${request.payload?.toString().slice(0, 300) ?? ''}`
  if (status >= 400) checkRefusal(what, status, body, (request.method as string) === 'HEAD')
  return { what, taken: status < 400, status, body }
}

/** An error response must be a 4xx with a code and a message; the remedy is optional. */
export function checkRefusal(what: string, status: number, body: string, isHead: boolean): void {
  if (status >= 500) throw new Error(`${what} was answered ${status}: ${body.slice(0, 500)}`)
  if (isHead) return
  const { error } = JSON.parse(body) as { error?: { code?: unknown; message?: unknown } }
  if (
    typeof error?.code !== 'string' ||
    !error.code.startsWith('NS_E_') ||
    error.code === 'NS_E_INTERNAL' ||
    typeof error.message !== 'string' ||
    error.message === ''
  ) {
    throw new Error(`${what} was refused with ${status} in another shape: ${body.slice(0, 500)}`)
  }
}
