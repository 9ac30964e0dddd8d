import { Readable } from 'node:stream'
import { Type } from '@sinclair/typebox'
import { NightshiftError } from '../../model/errors.ts'
import type { NodeService } from '../../node/node-service.ts'
import { about, DONE, GenericResponse, type Routes, streams } from './common-schemas.ts'
import { uploadAbortSignal, streamRequestBodies } from '../server.ts'
import { skipBytes } from '../../util/skip-bytes.ts'
import { LIMITS } from '../../model/limits.ts'
import { provisionalKey } from '../../model/pending-hash.ts'
import { Sha256 } from '../../model/files.ts'
import { onceSent } from '../sent-response.ts'
import { SMALL_BLOB_BYTES } from '../../model/services.ts'
import type { User } from '../../service/records.ts'

const ByHash = Type.Object({ sha256: Sha256 })
const Lent = Type.Object({
  name: Type.String({ pattern: '^[0-9a-f-]{36}$', description: 'file name in that directory' }),
  path: Type.String({ minLength: 1, maxLength: 4096, description: 'original path' }),
  sha256: Type.Optional({ ...Sha256, description: 'if left out, the answer has a key to name the file by in a job' }),
  size: Type.Integer({ minimum: 1, maximum: LIMITS.inputBytes }),
  changed: Type.String({ pattern: '^[0-9]{1,20}$', description: 'its time of change in nanoseconds' })
})
const Stored = Type.Object({ sha256: Type.String(), size: Type.Integer() })

const Hashes = Type.Object({ hashes: Type.Array(Sha256, { maxItems: LIMITS.batchedFiles }) })
const Missing = Type.Object({ missing: Type.Array(Type.String()) })
const Batch = Type.Object({
  data: Type.Array(Type.String({ pattern: '^[A-Za-z0-9+/]*={0,2}$', description: 'base64 of at most 16 KiB' }), {
    maxItems: LIMITS.batchedFiles
  })
})
const BATCH_BYTES = 2 * LIMITS.batchedFiles * SMALL_BLOB_BYTES
const StoredBatch = Type.Object({ stored: Type.Array(Stored) })
const BatchQuery = Type.Object({
  hashes: Type.String({
    pattern: `^[0-9a-f]{64}(\\.[0-9a-f]{64}){0,${LIMITS.batchedFiles - 1}}$`,
    description: 'separated by dots'
  })
})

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
  /** Keeps content like an upload, if it is here and the user may use it. */
  const reserve = async (user: User, sha256: string): Promise<boolean> =>
    (await rights.has(user, sha256)) && (await content.reserve(user.id, sha256)) !== undefined
  server.post(
    '/content/missing',
    about('Ask which of several files must be uploaded', { body: Hashes, response: Missing }),
    async ({ user, body: { hashes } }) => {
      const areHere = await Promise.all(hashes.map(async sha256 => await reserve(user, sha256)))
      return { missing: hashes.filter((_, index) => areHere[index] !== true) }
    }
  )
  server.post(
    '/content/batch',
    about('Store several small files', { body: Batch, response: StoredBatch, bodyLimit: BATCH_BYTES }),
    async request => {
      const options = { maxBytes: SMALL_BLOB_BYTES, signal: uploadAbortSignal(request) }
      const store = async (data: string) => await content.upload(request.user.id, Buffer.from(data, 'base64'), options)
      return { stored: await Promise.all(request.body.data.map(store)) }
    }
  )
  server.get(
    '/content/batch',
    about('Several small files in base64, by hash. Request any that is left out by itself', {
      querystring: BatchQuery,
      response: Type.Record(Type.String(), Type.String()),
      exposeHeadRoute: false
    }),
    async ({ user, query }, reply) => {
      const found = new Map<string, string>()
      for (const sha256 of query.hashes.split('.')) {
        const size = (await rights.has(user, sha256)) ? await content.size(sha256) : undefined
        if (size === undefined || size > SMALL_BLOB_BYTES) continue
        found.set(sha256, Buffer.concat(await Array.fromAsync(content.read(sha256))).toString('base64'))
      }
      onceSent(reply, () => found.keys().forEach(sha256 => downloads.noteSent(user.id, sha256)))
      return Object.fromEntries(found)
    }
  )
  server.post(
    '/content/received',
    about("Report files as fetched that were read from this coordinator's disk", {
      body: Hashes,
      response: GenericResponse
    }),
    async ({ user, body: { hashes } }) => {
      for (const sha256 of hashes) if (await rights.has(user, sha256)) downloads.noteSent(user.id, sha256)
      return DONE
    }
  )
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
      await reply.status((await reserve(user, sha256)) ? 200 : 404).send()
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
