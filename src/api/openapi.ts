import type { FastifyInstance, FastifyReply, FastifyRequest } from 'fastify'
import { VERSION } from '../util/program-files.ts'
import { once } from '../util/once.ts'

const OPEN = { schema: { hide: true }, config: { isPublic: true } }

/** Serves the version and the OpenAPI document of one base path. */
export function baseDocsRoutes(server: FastifyInstance, base: string): void {
  const [major = 0, minor = 0] = VERSION.split('.').map(Number)
  server.get(`/v1/${base}/info`, OPEN, async () => ({ version: { major, minor, tag: VERSION }, notices: [] }))
  const describe = (): object => {
    const document = server.swagger()
    const paths = Object.entries(document.paths ?? {}).filter(([path]) => path.startsWith(`/v1/${base}/`))
    return { ...document, paths: Object.fromEntries(paths) }
  }
  server.get(`/v1/${base}/docs/swagger.json`, OPEN, cachedJson(describe))
  server.get(`/v1/${base}/docs/`, OPEN, async (_, reply) => await reply.redirect('/docs'))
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
  server.get('/docs', OPEN, async (_, reply) => await reply.type('text/html').send(PAGE))
  server.get('/docs/page.js', OPEN, async (_, reply) => await reply.type('text/javascript').send(PAGE_SCRIPT))
  const document = cachedJson(() => server.swagger())
  server.get('/docs/openapi.json', OPEN, document)
}

/** Caches a constant response, since anonymous clients can request it without limit. */
function cachedJson(make: () => object): (request: FastifyRequest, reply: FastifyReply) => Promise<FastifyReply> {
  const response = once(() => Buffer.from(JSON.stringify(make())))
  return async (_, reply) => await reply.type('application/json').send(response())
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
    { name: 'blocks', description: 'Apps, engines, templates, images and assets' },
    { name: 'wallet', description: 'Balances, transactions and coupons' }
  ]
}
