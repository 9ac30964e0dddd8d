import type { FastifyInstance, FastifyReply, FastifyRequest } from 'fastify'
import { VERSION } from '../../util/program-files.ts'

/** The version and the description of one base, where clients look for them. */
export function describeBase(server: FastifyInstance, base: string): void {
  const open = { schema: { hide: true }, config: { isPublic: true } }
  const [major = 0, minor = 0] = VERSION.split('.').map(Number)
  server.get(`/v1/${base}/info`, open, async () => ({ version: { major, minor, tag: VERSION }, notices: [] }))
  const describe = (): object => {
    const document = server.swagger()
    const paths = Object.entries(document.paths ?? {}).filter(([path]) => path.startsWith(`/v1/${base}/`))
    return { ...document, paths: Object.fromEntries(paths) }
  }
  server.get(`/v1/${base}/docs/swagger.json`, open, madeOnce(describe))
  server.get(`/v1/${base}/docs/`, open, async (_, reply) => await reply.redirect('/docs'))
}

/** The page that shows the description, and lets people try requests with their own token. */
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
// it keeps no key in the browser: what listens at the port of a node that has stopped could read it there
const PAGE_SCRIPT = `SwaggerUIBundle({ url: '/docs/openapi.json', dom_id: '#page' })`

export function describeAll(server: FastifyInstance): void {
  const open = { schema: { hide: true }, config: { isPublic: true } }
  server.get('/docs', open, async (_, reply) => await reply.type('text/html').send(PAGE))
  server.get('/docs/page.js', open, async (_, reply) => await reply.type('text/javascript').send(PAGE_SCRIPT))
  server.get(
    '/docs/openapi.json',
    open,
    madeOnce(() => server.swagger())
  )
}

/** Answers with what never changes. Strangers may ask for it without end, and each would take time and memory. */
function madeOnce(make: () => object): (request: FastifyRequest, reply: FastifyReply) => Promise<FastifyReply> {
  let answer: Buffer | undefined
  return async (_, reply) => {
    answer ??= Buffer.from(JSON.stringify(make()))
    return await reply.type('application/json').send(answer)
  }
}

/** What the description of the API says beside its routes. */
export const DOCUMENT = {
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
    { name: 'jobs', description: 'Make, run, follow and end jobs' },
    { name: 'data', description: 'Where input comes from and output goes' },
    { name: 'machines', description: 'The coordinator and its workers' },
    { name: 'account', description: 'Users, API keys, access tokens, secrets' },
    { name: 'blocks', description: 'Apps, engines, templates and images' },
    { name: 'wallet', description: 'What jobs cost and who pays' }
  ]
}
