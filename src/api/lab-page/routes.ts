import { createReadStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import { gzipSync } from 'node:zlib'
import type { FastifyInstance, FastifyReply } from 'fastify'
import MarkdownIt from 'markdown-it'
import { NightshiftError } from '../../model/errors.ts'
import type { LabView } from '../../model/lab-page.ts'
import { FRAME_POLICY } from '../../model/tab.ts'
import type { Service } from '../../service/service.ts'
import type { PageFile, PageFiles } from './files.ts'

/** Ranking visits every volunteer, so visitors share one view for this long. */
const VIEW_MS = 1000
const INDEX = '/lab-page/index.html'
const FRAME = '/tab/frame.html'

/** Images would tell other sites who visits, so they become links. The lab's name is the only top-level heading. */
function renderMarkdown(text: string): string {
  const markdown = new MarkdownIt({ html: false, linkify: true })
  const { escapeHtml } = markdown.utils
  markdown.renderer.rules['image'] = (tokens, i) => {
    const [url, text] = [escapeHtml(String(tokens[i]?.attrGet('src'))), escapeHtml(tokens[i]?.content || 'picture')]
    return `<a href="${url}" target="_blank" rel="noopener noreferrer">${text}</a>`
  }
  const tokens = markdown.parse(text, {})
  for (const token of tokens) if (token.tag === 'h1') token.tag = 'h2'
  // a link that replaced the page would end the lending
  for (const token of tokens.flatMap(({ children }) => children ?? []))
    if (token.type === 'link_open') token.attrs?.push(['target', '_blank'], ['rel', 'noopener noreferrer'])
  return markdown.renderer.render(tokens, markdown.options, {})
}

/** The page, its data and the files of the tab's worker. No route takes input. */
export function pageRoutes(server: FastifyInstance, service: Service, files: PageFiles): void {
  const { invitations, page, coordinator, people } = service
  let about = { source: '', html: '' }
  const viewNow = (): LabView => {
    const [newest] = invitations.forWeb()
    if (newest === undefined) throw new NightshiftError('NS_E_INVITATION', 'this page is closed')
    const source = page.settings.about || invitations.description
    if (source !== about.source) about = { source, html: renderMarkdown(source) }
    return {
      name: invitations.name ?? newest.name,
      coordinator: coordinator.status().peerId,
      aboutHtml: about.html,
      ...page.progress(),
      invitation: newest.invitation,
      invitationId: newest.id,
      spending: newest.spending,
      hasMembers: people.users().length > 1 || invitations.list().some(({ spending, revoked }) => spending && !revoked),
      news: page.settings.news,
      picture: page.settings.picture,
      download: page.bundle(),
      origins: invitations.webOrigins(),
      build: files.build
    }
  }
  let cached: { readonly at: number; readonly view: LabView; readonly file: PageFile } | undefined
  const recent = (): NonNullable<typeof cached> => {
    if (cached !== undefined && performance.now() - cached.at < VIEW_MS) return cached
    const view = viewNow()
    const content = Buffer.from(JSON.stringify(view))
    const file = { type: 'application/json; charset=utf-8', content, gzipped: gzipSync(content) }
    return (cached = { at: performance.now(), view, file })
  }
  const { escapeHtml } = new MarkdownIt().utils
  const isClosed = (): boolean => invitations.webOrigins().length === 0

  server.addHook('onRequest', async (_, reply) => {
    void reply.headers({
      'content-security-policy': pagePolicy(invitations.webOrigins()),
      'cross-origin-resource-policy': 'same-origin',
      'referrer-policy': 'no-referrer',
      'x-content-type-options': 'nosniff'
    })
  })
  server.addHook('onRequest', async ({ routeOptions: { url = '' } }, reply) => {
    const isForExport = url === '/' || url.startsWith('/lab-page/') || url === '/tab/lender.js'
    return isForExport || !isClosed() ? undefined : await reply.status(404).send('This page is closed.')
  })
  server.get('/', async (_, reply) => {
    // an exported key names its lab by an invitation, even an ended one
    const ended = isClosed() ? invitations.list().findLast(({ web }) => web !== undefined) : undefined
    const html = String((await files.get(INDEX)).content)
      .replaceAll('{{build}}', files.build)
      .replaceAll('{{ended}}', ended?.invitation ?? '')
      .replaceAll('{{name}}', () => escapeHtml(ended?.name ?? recent().view.name))
    return await reply
      .status(ended === undefined ? 200 : 404)
      .type('text/html; charset=utf-8')
      .send(html)
  })
  server.get('/lab.json', async (_, reply) => await sendFile(reply, recent().file))
  for (const what of ['picture', 'download'] as const)
    server.get(`/${what}`, async (_, reply) => {
      const { sha256, type }: { sha256?: string; type?: string } = page.settings[what] ?? {}
      const file = page.fileOf(sha256 ?? 'none')
      const { size } = (await stat(file).catch(() => undefined)) ?? {}
      if (size === undefined) return await reply.status(404).send()
      void reply.headers({ 'content-type': type ?? 'application/gzip', 'content-length': size })
      return await reply.send(createReadStream(file))
    })
  for (const path of files.paths().filter(path => path !== INDEX))
    server.get<{ Querystring: { v?: string } }>(path, async ({ query }, reply) => {
      if (query.v === files.build) void reply.header('cache-control', 'public, max-age=31536000, immutable')
      // An open page of another build would run a mix of both. It needs the frame to finish its tasks.
      else if (query.v !== undefined && path !== FRAME) return await reply.status(410).send()
      if (path === FRAME) void reply.header('content-security-policy', FRAME_POLICY)
      return await sendFile(reply, await files.get(path))
    })
}

async function sendFile(reply: FastifyReply, { type, content, gzipped }: PageFile): Promise<FastifyReply> {
  void reply.type(type).header('vary', 'accept-encoding')
  if (!/\bgzip\b/.test(reply.request.headers['accept-encoding'] ?? '')) return await reply.send(content)
  return await reply.header('content-encoding', 'gzip').send(gzipped)
}

/** Safari does not take 'self' to include WebSockets. A policy cannot name an IPv6 address. */
function pagePolicy(origins: readonly string[]): string {
  const sockets = origins.filter(origin => !origin.includes('[')).map(origin => origin.replace(/^http/, 'ws'))
  return [
    "default-src 'none'",
    "script-src 'self' 'wasm-unsafe-eval'",
    "worker-src 'self'",
    "frame-src 'self'",
    "style-src 'self'",
    "img-src 'self' data:",
    ["connect-src 'self'", ...sockets].join(' '),
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'"
  ].join('; ')
}
