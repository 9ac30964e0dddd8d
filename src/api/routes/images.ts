import { Readable } from 'node:stream'
import { type Static, Type } from '@sinclair/typebox'
import { imageDifferences } from '../../runtime/containers/image-differences.ts'
import { type Image, imageBytes } from '../../model/machine.ts'
import type { Service } from '../../service/service.ts'
import { sendStreaming } from '../streaming-response.ts'
import { streamRequestBodies, clientDisconnectSignal, SHORT_BODY_BYTES } from '../server.ts'
import { ReadQueues } from '../user-queues.ts'
import { about, forAdmins, type Routes, streams } from './common-schemas.ts'
import { LIMITS } from '../../model/limits.ts'
import { OWNER } from '../../service/users.ts'
import { OriginsSchema } from '../../model/asset.ts'
import { Sha256 } from '../../model/files.ts'
import { pullLines } from '../pull-lines.ts'

const ByName = Type.Object({ name: Type.String({ minLength: 1, maxLength: 512, examples: ['python:3.15-slim'] }) })
const PullSchema = Type.Object({
  ...ByName.properties,
  onlyOwn: Type.Optional(Type.Boolean({ description: 'fail at once where it could only be a public one' }))
})
const ArchiveQuery = Type.Object({
  ...ByName.properties,
  bare: Type.Optional(Type.Boolean({ description: "without the recipe's models, so that it has the image's id" }))
})
const ImportSchema = Type.Object({
  ...ByName.properties,
  from: Type.Union([
    Type.Object({ upload: Sha256 }, { description: 'see /assets/uploads; its files, in order, are the archive' }),
    Type.Object({ id: Sha256 }, { description: 'an image that is here' })
  ]),
  models: Type.Optional(
    Type.Object({ version: Sha256, origins: Type.Optional(OriginsSchema) }, { description: 'the asset for /models' })
  )
})
const ImageSchema = Type.Object({
  name: Type.String(),
  id: Type.String(),
  bytes: Type.Integer(),
  layers: Type.Integer(),
  architecture: Type.String(),
  models: Type.Optional(Type.String({ description: "the version of the asset that has its recipe's models" })),
  isPublic: Type.Boolean({
    description: 'it came from a registry that asked for no login; with "onlyOwn", from one of the internet'
  })
})

export type ImageView = Static<typeof ImageSchema>

/** Container images: imported from an archive or pulled from a registry, listed, exported, removed. */
export function imageRoutes(server: Routes, { coordinator: { images, assets } }: Service): void {
  // A slow registry can keep a pull in memory indefinitely.
  const pulls = new ReadQueues(2)
  server.get(
    '/images',
    about('Stored images', { response: Type.Object({ images: Type.Array(ImageSchema) }) }),
    async () => ({
      images: (await images.list()).map(({ image, origin, usedAt }) => ({ ...viewOf(image), origin, usedAt }))
    })
  )
  server.register(async (scope: Routes) => {
    streamRequestBodies(scope)
    scope.put(
      '/images',
      forAdmins('Import an image from the archive in the body', {
        consumes: ['application/octet-stream'],
        querystring: ByName,
        response: ImageSchema,
        bodyLimit: LIMITS.inputBytes
      }),
      // Layers are verified after the upload; revoking the key must abort that phase too.
      async ({ raw, query }, reply) => viewOf(await images.import(raw, query.name, clientDisconnectSignal(reply)))
    )
  })
  server.post(
    '/images/import',
    forAdmins('Import an image that was uploaded in pieces, or name one that is here', {
      body: ImportSchema,
      response: ImageSchema
    }),
    async ({ user, body }, reply) => viewOf(await assets.importImage(user.id, body, clientDisconnectSignal(reply)))
  )
  server.get(
    '/images/archive',
    forAdmins('An image as an archive', { querystring: ArchiveQuery, response: streams('application/x-tar') }),
    async ({ query }, reply) => {
      const archive = await assets.exportImage(query.name, query.bare === true, clientDisconnectSignal(reply))
      return await reply.header('content-type', 'application/x-tar').send(Readable.from(archive, { objectMode: false }))
    }
  )
  server.get(
    '/images/differences',
    forAdmins('Where apps in an image differ from "docker run"', {
      querystring: ByName,
      response: Type.Object({ differences: Type.Array(Type.String()) })
    }),
    async ({ query }) => ({
      differences: await imageDifferences(await images.get(query.name), part => images.part(part))
    })
  )
  server.post(
    '/images/pull',
    about('Pull an image; streams progress as NDJSON', {
      body: PullSchema,
      response: streams('application/x-ndjson'),
      bodyLimit: SHORT_BODY_BYTES
    }),
    async ({ body, user }, reply) => {
      const caller = { isForGuest: user.role !== 'admin', isForOwner: user.id === OWNER }
      const options = { ...caller, onlyOwn: body.onlyOwn === true, signal: clientDisconnectSignal(reply) }
      const pull = () =>
        pullLines(async onProgress => ({ image: viewOf(await images.ensure(body.name, { ...options, onProgress })) }))
      return await sendStreaming(reply, 'lines', pulls.of(user.id, pull))
    }
  )
  server.delete('/images', forAdmins('Remove an image', { querystring: ByName }), async ({ query }) => {
    await images.remove(query.name)
    return { removed: query.name }
  })
}

function viewOf(image: Image): ImageView {
  return {
    name: image.reference,
    id: `sha256:${image.config.sha256}`,
    bytes: imageBytes(image),
    layers: image.layers.length,
    architecture: image.architecture,
    ...(image.models && { models: image.models.listing.sha256 }),
    isPublic: image.registry === true
  }
}
