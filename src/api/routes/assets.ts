import { Readable } from 'node:stream'
import { Type } from '@sinclair/typebox'
import {
  ASSET_REFERENCE,
  AssetName,
  AssetRefSchema,
  AssetViewSchema,
  ListingSchema,
  PIECE_BYTES
} from '../../model/asset.ts'
import { Sha256 } from '../../model/files.ts'
import { LIMITS } from '../../model/limits.ts'
import type { Service } from '../../service/service.ts'
import { pullLines } from '../pull-lines.ts'
import { clientDisconnectSignal, SHORT_BODY_BYTES, streamRequestBodies } from '../server.ts'
import { sendStreaming } from '../streaming-response.ts'
import { ReadQueues } from '../user-queues.ts'
import { about, forAdmins, type Routes, streams } from './common-schemas.ts'

const ByReference = Type.Object({
  name: Type.String({
    pattern: ASSET_REFERENCE.source,
    description: 'NAME, NAME@VERSION or sha256:VERSION',
    examples: ['t5']
  })
})
const ByVersion = Type.Object({ version: Sha256 })
const ByPiece = Type.Object({ version: Sha256, piece: Sha256 })
const AssetList = Type.Object({ assets: Type.Array(AssetViewSchema) })
const OptionalName = Type.Optional({ ...AssetName, description: 'without one, it stays only while jobs use it' })

const Pull = Type.Object({
  name: OptionalName,
  source: Type.String({
    minLength: 1,
    maxLength: 8192,
    description: 'hf:OWNER/NAME[@REVISION], a URL, or a bucket such as s3://bucket/model/'
  }),
  secretId: Type.Optional(Type.String({ maxLength: 64 })),
  files: Type.Optional(Type.Array(Type.String({ minLength: 1, maxLength: 256 }), { minItems: 1, maxItems: 64 })),
  hub: Type.Optional(
    Type.Object(
      {
        endpoint: Type.Optional(Type.String({ maxLength: 2048 })),
        token: Type.Optional(Type.String({ maxLength: 1024 }))
      },
      { description: "counts only for the coordinator's owner" }
    )
  )
})
const Upload = Type.Object({
  ...ListingSchema.properties,
  canLend: Type.Optional(Type.Boolean({ description: "set by clients on the coordinator's machine" }))
})
const Lent = Type.Object({ path: Type.String({ maxLength: 1024 }), name: Type.String({ pattern: '^[0-9a-f-]{36}$' }) })
const Commit = Type.Object({
  name: OptionalName,
  version: Sha256,
  label: Type.Optional(Type.String({ minLength: 1, maxLength: 256, description: 'what it was pushed from' }))
})

/** The caller's assets: pulled by the coordinator or uploaded in pieces, listed, read and removed. */
export function assetRoutes(server: Routes, { coordinator: { assets } }: Service): void {
  const pulls = new ReadQueues(2)
  server.get('/assets', about('Your assets, with all their versions', { response: AssetList }), ({ user }) => ({
    assets: [...assets.list(user.id)]
  }))
  server.post(
    '/assets/pull',
    about('Make an asset of a model on a hub, a URL or a bucket; streams progress as NDJSON', {
      body: Pull,
      response: streams('application/x-ndjson'),
      bodyLimit: 2 * SHORT_BODY_BYTES
    }),
    async ({ user, body }, reply) => {
      const signal = clientDisconnectSignal(reply)
      const pull = () =>
        pullLines(async onProgress => ({ asset: await assets.pull(user.id, body, { signal, onProgress }) }))
      return await sendStreaming(reply, 'lines', pulls.of(user.id, pull))
    }
  )
  server.post(
    '/assets/uploads',
    about('Begin or resume an upload; each file has the SHA-256 of each of its pieces of 4 MiB', {
      body: Upload,
      response: Type.Object({ version: Type.String(), missing: Type.Array(Type.String()) }),
      bodyLimit: 2 * LIMITS.assetListingBytes
    }),
    async ({ user, body }, reply) => {
      const { version, missing } = await assets.begin(user.id, body, clientDisconnectSignal(reply))
      return { version, missing: [...missing] }
    }
  )
  server.register(async (scope: Routes) => {
    streamRequestBodies(scope)
    scope.put(
      '/assets/uploads/:version/:piece',
      about('Send a missing piece', {
        consumes: ['application/octet-stream'],
        params: ByPiece,
        response: Type.Object({}),
        bodyLimit: PIECE_BYTES
      }),
      async ({ user, params, raw }) => {
        await assets.putPiece(user.id, params.version, params.piece, raw)
        return {}
      }
    )
  })
  server.post(
    '/assets/uploads/:version/lent',
    forAdmins('Take a file of an upload from the "lent" directory of this coordinator', {
      params: ByVersion,
      body: Lent,
      response: Type.Object({ isTaken: Type.Boolean() })
    }),
    async ({ user, params, body }) => ({ isTaken: await assets.takeLent(user.id, params.version, body) })
  )
  server.post(
    '/assets',
    about('Make a complete upload a version of an asset', { body: Commit, response: AssetViewSchema }),
    async ({ user, body: { name, version, label = 'an upload' } }, reply) =>
      await assets.commit(user.id, version, { name, source: label }, clientDisconnectSignal(reply))
  )
  server.get(
    '/assets/:name',
    about('The version that a name means now', { params: ByReference, response: AssetRefSchema }),
    ({ user, params }) => assets.find(user.id, params.name)
  )
  server.get(
    '/assets/versions/:version/:piece',
    about("A piece of a version; the version's own hash gives its listing", {
      params: ByPiece,
      response: streams('application/octet-stream')
    }),
    async ({ user, params }, reply) => {
      const data = Readable.from(assets.read(user.id, params.version, params.piece), { objectMode: false })
      return await reply.header('content-type', 'application/octet-stream').send(data)
    }
  )
  server.delete(
    '/assets/:name',
    about('Remove a version, or all versions of a name', { params: ByReference, response: AssetList }),
    async ({ user, params }) => ({ assets: [...(await assets.remove(user.id, params.name))] })
  )
}
