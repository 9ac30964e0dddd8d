import type { FastifyInstance, FastifyReply, FastifyRequest } from 'fastify'
import { VERSION } from '../util/program-files.ts'

/** Serves the version and the OpenAPI document of one base path. */
export function baseDocsRoutes(server: FastifyInstance, base: string): void {
  const open = { schema: { hide: true }, config: { isPublic: true } }
  const [major = 0, minor = 0] = VERSION.split('.').map(Number)
  server.get(`/v1/${base}/info`, open, async () => ({ version: { major, minor, tag: VERSION }, notices: [] }))
  const describe = (): object => {
    const document = server.swagger()
    const paths = Object.entries(document.paths ?? {}).filter(([path]) => path.startsWith(`/v1/${base}/`))
    return { ...document, paths: Object.fromEntries(paths) }
  }
  server.get(`/v1/${base}/docs/swagger.json`, open, cachedJson(describe))
  server.get(`/v1/${base}/docs/`, open, async (_, reply) => await reply.redirect('/docs'))
}

/** Swagger UI. */
const PAGE = `<!doctype html>
<html lang="en">
  <head>
    <meta charset="utf-8" />
    <meta name="viewport" content="width=device-width" />
    <title>Nightshift API</title>
    <link rel="stylesheet" href="/docs/swagger-ui.css" />
    <link rel="icon" href="/docs/favicon-32x32.png" />
  </head>
  <body>
    <div id="page"></div>
    <script src="/docs/swagger-ui-bundle.js"></script>
    <script src="/docs/page.js"></script>
  </body>
</html>`
// Credentials are not persisted: a process that takes over a stopped node's port could read browser storage.
const PAGE_SCRIPT = `SwaggerUIBundle({ url: '/docs/openapi.json', dom_id: '#page' })`

export function apiDocsRoutes(server: FastifyInstance): void {
  const open = { schema: { hide: true }, config: { isPublic: true } }
  server.get('/docs', open, async (_, reply) => await reply.type('text/html').send(PAGE))
  server.get('/docs/page.js', open, async (_, reply) => await reply.type('text/javascript').send(PAGE_SCRIPT))
  server.get(
    '/docs/openapi.json',
    open,
    cachedJson(() => server.swagger())
  )
}

/** Caches a constant response, since anonymous clients can request it without limit. */
function cachedJson(make: () => object): (request: FastifyRequest, reply: FastifyReply) => Promise<FastifyReply> {
  let response: Buffer | undefined
  return async (_, reply) => {
    response ??= Buffer.from(JSON.stringify(make()))
    return await reply.type('application/json').send(response)
  }
}

/** The OpenAPI document, without its paths. */
export const OPENAPI_DOCUMENT = {
  openapi: '3.1.0',
  info: {
    title: 'Nightshift',
    version: VERSION,
    description:
      'Runs batch jobs on the machines of this coordinator. Send an access token or an API key as `Authorization`.'
  },
  components: { securitySchemes: { token: { type: 'apiKey', in: 'header', name: 'Authorization' } as const } },
  security: [{ token: [] }],
  tags: [
    { name: 'jobs', description: 'Create, run, watch and stop jobs' },
    { name: 'data', description: 'Data sources, uploads and results' },
    { name: 'machines', description: 'The coordinator and its workers' },
    { name: 'account', description: 'Users, API keys, access tokens, secrets' },
    { name: 'blocks', description: 'Apps, engines, templates and images' },
    { name: 'wallet', description: 'Balances, transactions and coupons' }
  ]
}
