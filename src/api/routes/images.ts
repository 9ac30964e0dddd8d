import { Readable } from 'node:stream'
import { type Static, Type } from '@sinclair/typebox'
import { imageDifferences } from '../../runtime/containers/image-differences.ts'
import type { ImageLibrary } from '../../runtime/images/library.ts'
import { errorView } from '../../model/errors.ts'
import { type Image, imageBytes } from '../../model/machine.ts'
import type { Service } from '../../service/service.ts'
import { sendStreaming } from '../streaming-response.ts'
import { streamRequestBodies, clientDisconnectSignal, SHORT_BODY_BYTES } from '../server.ts'
import { ReadQueues } from '../user-queues.ts'
import { about, forAdmins, type Routes, streams } from './common-schemas.ts'
import { LIMITS } from '../../model/limits.ts'
import { OWNER } from '../../service/users.ts'

/** Minimum interval between progress lines of a pull. */
const PROGRESS_MS = 500

const ByName = Type.Object({ name: Type.String({ minLength: 1, maxLength: 512, examples: ['python:3.15-slim'] }) })
const PullSchema = Type.Object({
  ...ByName.properties,
  onlyOwn: Type.Optional(Type.Boolean({ description: 'fail at once where it could only be a public one' }))
})
const ImageSchema = Type.Object({
  name: Type.String(),
  id: Type.String(),
  bytes: Type.Integer(),
  layers: Type.Integer(),
  architecture: Type.String(),
  isPublic: Type.Boolean({
    description: 'it came from a registry that asked for no login; with "onlyOwn", from one of the internet'
  })
})

export type ImageView = Static<typeof ImageSchema>

/** Container images: imported from an archive or pulled from a registry, listed, exported, removed. */
export function imageRoutes(server: Routes, { coordinator: { images } }: Service): void {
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
  server.get(
    '/images/archive',
    forAdmins('An image as an archive', { querystring: ByName, response: streams('application/x-tar') }),
    async ({ query }, reply) => {
      const archive = await images.export(query.name, clientDisconnectSignal(reply))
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
      const lines = pulls.of(user.id, () => pull(images, body, caller, clientDisconnectSignal(reply)))
      return await sendStreaming(reply, 'lines', lines)
    }
  )
  server.delete('/images', forAdmins('Remove an image', { querystring: ByName }), async ({ query }) => {
    await images.remove(query.name)
    return { removed: query.name }
  })
}

/** Yields `{ bytes, total }` during the pull, then `{ image }` or `{ error }`. */
function pull(
  images: ImageLibrary,
  { name, onlyOwn = false }: Static<typeof PullSchema>,
  caller: { readonly isForGuest: boolean; readonly isForOwner: boolean },
  signal: AbortSignal
): AsyncIterable<object> {
  const out = new Readable({ objectMode: true, read: () => undefined })
  const emit = (line: object): boolean => out.push(line)
  let reportedAt = 0
  images
    .ensure(name, {
      ...caller,
      onlyOwn,
      signal,
      onProgress: (bytes, total) => {
        if (Date.now() - reportedAt < PROGRESS_MS) return
        reportedAt = Date.now()
        emit({ bytes, total })
      }
    })
    .then(
      image => emit({ image: viewOf(image) }),
      (error: unknown) => emit({ error: errorView(error) })
    )
    .finally(() => out.push(null))
  return out
}

function viewOf(image: Image): ImageView {
  return {
    name: image.reference,
    id: `sha256:${image.config.sha256}`,
    bytes: imageBytes(image),
    layers: image.layers.length,
    architecture: image.architecture,
    isPublic: image.registry === true
  }
}
