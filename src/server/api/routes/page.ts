import { randomBytes } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import files from '@fastify/static'
import type { FastifyInstance, FastifyReply, FastifyRequest } from 'fastify'
import { PROGRAM_FOLDER } from '../../../util/program-files.ts'

/** Where the build puts the page. */
const BUILT = join(PROGRAM_FOLDER, 'dist/dashboard')
/** The first part of each address of the page. The page itself finds out what to show. */
const PAGES = ['jobs', 'new', 'map', 'apps', 'machines', 'people', 'wallet', 'settings']

/**
 * Serves the page of a node. It loads nothing from elsewhere, and runs no script but its own: names, logs and results
 * come from strangers.
 */
export function pageRoutes(server: FastifyInstance, role: 'coordinator' | 'worker'): void {
  const open = { config: { isPublic: true }, schema: { hide: true } }
  server.register(files, {
    root: join(BUILT, 'assets'),
    prefix: '/assets/',
    decorateReply: false,
    preCompressed: true,
    // a changed file has another name
    immutable: true,
    maxAge: 31_536_000_000
  })
  for (const url of ['/', ...PAGES.flatMap(name => [`/${name}`, `/${name}/*`])])
    server.get(url, open, async (_, reply) => await sendPage(reply, role))
}

/** Whether somebody typed the address into a browser; programs ask below /v1. */
export const isTyped = ({ method, url, headers }: FastifyRequest): boolean =>
  method === 'GET' && !url.startsWith('/v1/') && headers.accept?.includes('text/html') === true

export async function sendPage(reply: FastifyReply, role: 'coordinator' | 'worker'): Promise<FastifyReply> {
  const nonce = randomBytes(16).toString('base64')
  const page = await readFile(join(BUILT, 'index.html'), 'utf8')
  const text = page.replaceAll('{{nonce}}', nonce).replaceAll('{{role}}', role).replace('{{api}}', lastingUrl(reply))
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

/** The address for programs, where the page was asked at a port that ends with the node; else empty. */
function lastingUrl({ server, request }: FastifyReply): string {
  const { port } = (server.server.address() ?? {}) as Partial<AddressInfo>
  return port === request.socket.localPort ? '' : `http://127.0.0.1:${port}`
}

/** Styles are made while the page runs, so they carry a number that only this answer has. */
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
