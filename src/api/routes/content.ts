import { Readable } from 'node:stream'
import { Type } from '@sinclair/typebox'
import { NightshiftError } from '../../model/errors.ts'
import type { NodeService } from '../../node/node-service.ts'
import { about, type Routes, streams } from './common-schemas.ts'
import { uploadAbortSignal, streamRequestBodies } from '../server.ts'
import { skipBytes } from '../../util/skip-bytes.ts'
import { LIMITS } from '../../model/limits.ts'
import { provisionalKey } from '../../model/pending-hash.ts'
import { Sha256 } from '../../model/files.ts'
import { onceSent } from '../sent-response.ts'

const ByHash = Type.Object({ sha256: Sha256 })
const Lent = Type.Object({
  name: Type.String({ pattern: '^[0-9a-f-]{36}$', description: 'file name in that directory' }),
  path: Type.String({ minLength: 1, maxLength: 4096, description: 'original path' }),
  sha256: Type.Optional({ ...Sha256, description: 'if left out, the answer has a key to name the file by in a job' }),
  size: Type.Integer({ minimum: 1, maximum: LIMITS.inputBytes }),
  changed: Type.String({ pattern: '^[0-9]{1,20}$', description: 'its time of change in nanoseconds' })
})
const Stored = Type.Object({ sha256: Type.String(), size: Type.Integer() })

/** Content-addressed files of jobs and blocks, so that clients upload each only once. */
export function contentRoutes(
  server: Routes,
  { coordinator: { content }, rights, commands, downloads }: NodeService
): void {
  server.register(async (scope: Routes) => {
    streamRequestBodies(scope)
    scope.put(
      '/content',
      about('Store content and return its hash', {
        consumes: ['application/octet-stream'],
        response: Stored,
        bodyLimit: LIMITS.inputBytes
      }),
      async request => {
        const expect = request.headers['x-sha256']
        return await content.upload(request.user.id, request.raw, {
          maxBytes: LIMITS.inputBytes,
          signal: uploadAbortSignal(request),
          ...(typeof expect === 'string' ? { expect } : {})
        })
      }
    )
  })
  server.post(
    '/content/lent',
    about('Register a file from the "lent" directory of this coordinator instead of uploading it', {
      body: Lent,
      response: Stored
    }),
    async ({ user, body: { name, sha256 = provisionalKey(name), ...file } }) => {
      await content.lend(user.id, name, { ...file, sha256 })
      return { sha256, size: file.size }
    }
  )
  server.head(
    '/content/:sha256',
    about('Check whether content exists and is accessible', {
      params: ByHash,
      response: { 200: { description: 'Found' }, 404: { description: 'Not found' } }
    }),
    async ({ user, params: { sha256 } }, reply) => {
      const size = (await rights.has(user, sha256)) ? await content.reserve(user.id, sha256) : undefined
      await reply.status(size === undefined ? 404 : 200).send()
    }
  )
  server.get(
    '/content/:sha256',
    about('Content, or the rest of it with a range', {
      params: ByHash,
      response: streams('application/octet-stream'),
      exposeHeadRoute: false
    }),
    async ({ user, params: { sha256 }, headers }, reply) => {
      const isAllowed = await rights.has(user, sha256)
      const stored = isAllowed ? await content.size(sha256) : undefined
      const direct = isAllowed && stored === undefined ? await content.findDirect(user.id, sha256) : undefined
      // Command jobs are the owner's, so only administrators see them.
      const isCommitted = (stored ?? direct) === undefined && user.role === 'admin'
      const committed = isCommitted ? await commands.history.results.byHash(sha256) : undefined
      const size = stored ?? direct?.size ?? committed?.size
      if (size === undefined) throw new NightshiftError('NS_E_BLOB_MISSING', `there is no content ${sha256}`)
      onceSent(reply, () => downloads.noteSent(user.id, sha256))
      const start = startOf(headers.range, size)
      // read whole, since only its hash shows that the bucket still has the right bytes
      const elsewhere = direct === undefined ? committed?.read(start) : skipBytes(direct.read(), start)
      return await reply
        .status(start > 0 ? 206 : 200)
        .headers({
          'content-type': 'application/octet-stream',
          'content-length': size - start,
          ...(start > 0 ? { 'content-range': `bytes ${start}-${size - 1}/${size}` } : {})
        })
        .send(Readable.from(elsewhere ?? content.read(sha256, { start, end: size }), { objectMode: false }))
    }
  )
}

/** The offset of a `bytes=N-` range. Other ranges get the full content, as HTTP allows. */
function startOf(range: string | undefined, size: number): number {
  const match = /^bytes=(\d{1,15})-$/.exec(range ?? '')
  const start = Number(match?.[1] ?? '0')
  return start < size ? start : 0
}
