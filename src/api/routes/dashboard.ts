import { randomBytes } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import files from '@fastify/static'
import type { FastifyInstance, FastifyReply, FastifyRequest } from 'fastify'
import { PACKAGE_ROOT } from '../../util/program-files.ts'

const DASHBOARD_DIR = join(PACKAGE_ROOT, 'dist/dashboard')
/** Top-level dashboard paths. Routing happens in the client. */
const PAGES = ['jobs', 'new', 'map', 'apps', 'models', 'machines', 'people', 'wallet', 'settings']

/**
 * Serves the dashboard. Its CSP forbids external resources and inline scripts, because names, logs and results are
 * untrusted.
 */
export function dashboardRoutes(server: FastifyInstance, role: 'coordinator' | 'worker'): void {
  const open = { config: { isPublic: true }, schema: { hide: true } }
  server.register(files, {
    root: join(DASHBOARD_DIR, 'assets'),
    prefix: '/assets/',
    decorateReply: false,
    preCompressed: true,
    // File names contain a content hash.
    immutable: true,
    maxAge: 31_536_000_000
  })
  for (const url of ['/', ...PAGES.flatMap(name => [`/${name}`, `/${name}/*`])])
    server.get(url, open, async (_, reply) => await sendDashboard(reply, role))
}

export const isBrowserNavigation = ({ method, url, headers }: FastifyRequest): boolean =>
  method === 'GET' && !url.startsWith('/v1/') && headers.accept?.includes('text/html') === true

export async function sendDashboard(reply: FastifyReply, role: 'coordinator' | 'worker'): Promise<FastifyReply> {
  const nonce = randomBytes(16).toString('base64')
  const page = await readFile(join(DASHBOARD_DIR, 'index.html'), 'utf8')
  const text = page.replaceAll('{{nonce}}', nonce).replaceAll('{{role}}', role).replace('{{api}}', stableApiUrl(reply))
  return await reply
    .headers({
      'content-type': 'text/html; charset=utf-8',
      'cache-control': 'no-store',
      'content-security-policy': policy(nonce),
      'referrer-policy': 'no-referrer',
      'x-content-type-options': 'nosniff',
      'cross-origin-opener-policy': 'same-origin'
    })
    .send(text)
}

/** The stable API URL if the dashboard was requested on its ephemeral port; otherwise empty. */
function stableApiUrl({ server, request }: FastifyReply): string {
  const { port } = (server.server.address() ?? {}) as Partial<AddressInfo>
  return port === request.socket.localPort ? '' : `http://127.0.0.1:${port}`
}

/** The Content Security Policy. Styles are generated at run time, so they need a per-response nonce. */
const policy = (nonce: string): string =>
  [
    "default-src 'none'",
    "script-src 'self'",
    `style-src 'self' 'nonce-${nonce}'`,
    "img-src 'self' blob: data:",
    'media-src blob:',
    "connect-src 'self'",
    "font-src 'self'",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'"
  ].join('; ')
