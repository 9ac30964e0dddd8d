import { Readable } from 'node:stream'
import { type Static, Type } from '@sinclair/typebox'
import type { FastifyRequest } from 'fastify'
import { zipArchive } from '../../data/engines/archives.ts'
import { DataLocationSchema, type JobOutputFile } from '../../model/block.ts'
import { asNightshiftError, NightshiftError } from '../../model/errors.ts'
import { type ResultFileRef, Sha256 } from '../../model/files.ts'
import { jobEnded } from '../../model/states.ts'
import type { RemoteFile } from '../../data/sources/store-types.ts'
import type { User } from '../../service/records.ts'
import type { Service } from '../../service/service.ts'
import { about, ById, type Routes } from './common-schemas.ts'
import { publishedJob } from './job-schemas.ts'
import { signedFileUrls } from './signed-urls.ts'
import { uploadAbortSignal, streamRequestBodies, clientDisconnectSignal } from '../server.ts'
import { streamJsonList } from '../json-list.ts'
import { ReadQueues } from '../user-queues.ts'
import { LIMITS } from '../../model/limits.ts'
import { onceSent } from '../sent-response.ts'

const Signed = Type.Object({
  by: Type.String({ maxLength: 100 }),
  keyId: Type.Optional(Type.String({ maxLength: 100 })),
  until: Type.Number(),
  signature: Type.String({ maxLength: 100 })
})
/** The options of a route whose signature takes the place of a token. */
const signedRoute = <Params, Query>(params: Params, querystring: Query) => ({
  config: { isPublic: true },
  schema: { hide: true, params, querystring }
})
const FilePath = Type.Object({ id: Type.String(), '*': Type.String() })
const SignedFile = Type.Object({ ...Signed.properties, sha256: Sha256 })
const Result = Type.Object({
  name: Type.String({ description: 'relative path' }),
  link: Type.Optional(Type.String({ description: 'downloads it without a token, for 48 hours' })),
  url: Type.Optional(Type.String()),
  size: Type.String(),
  sha256: Type.String(),
  isExecutable: Type.Optional(Type.Boolean({ description: 'a file that the assembler "code" found executable' })),
  changed: Type.Optional(
    Type.Boolean({ description: 'a file of "map" that has changed since, and cannot be downloaded' })
  )
})
const Results = Type.Object({
  state: Type.String({ description: 'JOB_STATE_COMPLETE or JOB_STATE_FAILED' }),
  errorMessage: Type.String({ description: 'why the job failed; empty otherwise' }),
  results: Type.Array(Result),
  archive: Type.String({ description: 'downloads all of them as one zip archive, without a token, for 48 hours' })
})
const PartialResults = Type.Object({
  results: Type.Array(Result),
  isAssembled: Type.Boolean({ description: "if false, each chunk's files are in a directory named by its number" }),
  chunks: Type.Object({ total: Type.Integer(), done: Type.Integer() }),
  missing: Type.Array(Type.Array(Type.Integer()), { description: 'ranges of chunks, as first and last' }),
  warnings: Type.Array(Type.String())
})
const WithLinks = Type.Object({
  links: Type.Optional(Type.Boolean({ description: 'false leaves out the links of files, which are most of the text' }))
})
const TestInput = Type.Object({ dataSource: DataLocationSchema, listFiles: Type.Optional(Type.Boolean()) })

export function dataRoutes(server: Routes, service: Service): void {
  const { orders, jobList, uploads, places, downloads } = service
  const links = signedFileUrls(service)
  const [lists, archives] = [new ReadQueues(4), new ReadQueues(2)]
  const fileText =
    (request: FastifyRequest<{ Querystring: Static<typeof WithLinks> }>, id: string) =>
    (file: ResultFileRef & JobOutputFile): string => {
      const link = request.query.links === false ? undefined : links.download(request, id, file)
      const { path: name, size, sha256, changed, isExecutable } = file
      return JSON.stringify({ name, link, url: link, size: String(size), sha256, changed, isExecutable })
    }
  /** Returns only the id, so that a queued response does not retain a removed job. */
  const endedJob = (user: User, id: string): string => {
    const { order, job } = jobList.get(user, id)
    if (job !== undefined && jobEnded(job.state)) return order.id
    // ByteNite clients poll for as long as they see this message.
    throw new NightshiftError('NS_E_JOB_STATE', `${order.id}: job has not yet been completed`, {
      remedy: 'ask again when it has ended'
    })
  }

  server.get(
    '/jobs/:id/results',
    about('Output files, with links that need no token', { params: ById, querystring: WithLinks, response: Results }),
    async (request, reply) => {
      const id = endedJob(request.user, request.params.id)
      const { state, errorMessage } = publishedJob(jobList.get(request.user, id))
      // Listed before the response starts, because the job may have no results.
      const list = await jobList.sourceOf(id).files.list(id)
      const text = lists.of(request.user.id, async function* () {
        const archive = links.archive(request, id)
        const files = await list()
        downloads.expect(request.user.id, id, files)
        yield* streamJsonList({ state, errorMessage, archive }, 'results', files, fileText(request, id))
      })
      return await reply.type('application/json').send(Readable.from(text, { objectMode: false }))
    }
  )
  server.post(
    '/jobs/:id/partial-results',
    about('Assemble what is finished so far, and list the missing chunks', {
      params: ById,
      querystring: WithLinks,
      response: PartialResults
    }),
    async (request, reply) => {
      const { id } = jobList.get(request.user, request.params.id).order
      const { files, ...rest } = await jobList.sourceOf(id).files.partial(id, clientDisconnectSignal(reply))
      downloads.expect(request.user.id, id, files)
      const text = streamJsonList(rest, 'results', files, fileText(request, id))
      return await reply.type('application/json').send(Readable.from(text, { objectMode: false }))
    }
  )
  server.get('/files/:id/*', signedRoute(FilePath, SignedFile), async (request, reply) => {
    const { user } = links.check(request, request.query)
    const { id, '*': path } = request.params
    const { sha256 } = request.query
    const { size, read } = await jobList.sourceOf(id).files.open(id, path, sha256)
    onceSent(reply, () => downloads.noteSent(user.id, sha256))
    return await reply
      .headers({
        'content-type': 'application/octet-stream',
        'content-length': size,
        'content-disposition': `attachment; filename*=UTF-8''${encodeHeaderValue(nameOf(path))}`
      })
      .send(Readable.from(read(), { objectMode: false }))
  })

  server.get('/archives/:id', signedRoute(ById, Signed), async (request, reply) => {
    const { user } = links.check(request, request.query)
    const { id } = request.params
    const options = { compress: true, signal: clientDisconnectSignal(reply) }
    const entries = await jobList.sourceOf(id).files.archive(id)
    onceSent(reply, () => downloads.noteArchiveSent(user.id, id))
    const archive = archives.of(jobList.order(id)?.user ?? '', async function* () {
      yield* zipArchive(await entries(), options)
    })
    return await reply
      .headers({ 'content-type': 'application/zip', 'content-disposition': `attachment; filename="${id}.zip"` })
      .send(Readable.from(archive, { objectMode: false }))
  })

  // The signature covers no headers, because ByteNite clients differ in which they send.
  server.register(async (scope: Routes) => {
    streamRequestBodies(scope)
    scope.head('/uploads/:id', signedRoute(ById, Signed), async (request, reply) => {
      links.check(request, request.query)
      return await reply.header('upload-offset', await uploads.size(request.params.id)).send()
    })
    scope.put(
      '/uploads/:id',
      { ...signedRoute(ById, Signed), bodyLimit: LIMITS.inputBytes },
      async (request, reply) => {
        links.check(request, request.query)
        if (!orders.wantsUpload(request.params.id))
          throw new NightshiftError('NS_E_JOB_STATE', `job ${request.params.id} was removed, or has its file already`, {
            remedy: 'make a new job'
          })
        const from = Number(/^bytes (\d{1,15})-/.exec(request.headers['content-range'] ?? '')?.[1] ?? 0)
        const size = await uploads.write(request.params.id, from, request.raw, uploadAbortSignal(request))
        return await reply.header('upload-offset', size).send({ offset: size })
      }
    )
  })
  for (const url of ['/jobs/:id/uploadcompleted', '/jobs/uploadcompleted/:id'])
    server.route({
      method: ['PATCH', 'POST'],
      url,
      schema: { hide: !url.startsWith('/jobs/:'), summary: 'Mark the upload as complete', params: ById },
      handler: async ({ user, params }) => ({
        ok: true,
        size: String(await uploads.size(jobList.get(user, params.id).order.id))
      })
    })

  // A bucket listing may take 100 MiB.
  const listings = new ReadQueues(2)
  for (const url of ['/datasource/test', '/jobs/datasource/info'])
    server.post(
      url,
      about('Inspect a data source', { hide: url !== '/datasource/test', body: TestInput }),
      async ({ user, body: { dataSource, listFiles = false } }, reply) => {
        const { store, name } = await places.open({ id: 'j-'.padEnd(18, 'a'), user: user.id }, dataSource)
        const gone = clientDisconnectSignal(reply)
        const files = await listings
          .whole(user.id, async () => await store.list(gone))
          .catch((error: unknown) => {
            throw asNightshiftError(error, 'NS_E_INPUT_UNREADABLE')
          })
        const [first] = files
        if (first === undefined) throw new NightshiftError('NS_E_INPUT_UNREADABLE', `there is no file at ${name}`)
        return {
          filename: first.path,
          path: name,
          size: String(files.reduce((sum, { size = 0 }) => sum + size, 0)),
          properties: { files: String(files.length) },
          tempUrl: '',
          files: listFiles ? directoryTree(files, name) : null
        }
      }
    )
}

interface DirectoryNode {
  readonly name: string
  readonly path: string
  readonly directories: DirectoryNode[]
  readonly files: object[]
}

/** Per response. A few deep paths can imply millions of directories. */
const MAX_DIRECTORIES = 100_000
/** Total path length per response. A user can hold eight unread responses in memory. */
const MAX_PATH_CHARS = 8 * 1024 * 1024

function directoryTree(files: readonly RemoteFile[], name: string): DirectoryNode {
  const root: DirectoryNode = { name, path: '', directories: [], files: [] }
  const dirs = new Map([['', root]])
  const tooMuch = (what: string): NightshiftError =>
    new NightshiftError('NS_E_TOO_LARGE', `${name} has ${what}`, {
      remedy: 'choose a subdirectory, or omit "listFiles"'
    })
  let chars = files.reduce((sum, { path }) => sum + path.length, 0)
  const directoryAt = (path: string): DirectoryNode => {
    if (chars > MAX_PATH_CHARS) throw tooMuch('too long names to be listed')
    const known = dirs.get(path)
    if (known !== undefined) return known
    if (dirs.size >= MAX_DIRECTORIES) throw tooMuch(`more than ${MAX_DIRECTORIES} directories`)
    chars += path.length
    const made: DirectoryNode = { name: nameOf(path), path, directories: [], files: [] }
    dirs.set(path, made)
    directoryAt(parentOf(path)).directories.push(made)
    return made
  }
  for (const { path, size = 0 } of files)
    directoryAt(parentOf(path)).files.push({ id: path, name: nameOf(path), path, size: String(size) })
  return root
}

const nameOf = (path: string): string => path.slice(path.lastIndexOf('/') + 1)
const parentOf = (path: string): string => path.slice(0, Math.max(0, path.lastIndexOf('/')))

/** RFC 8187 allows fewer characters than a URI does. */
function encodeHeaderValue(text: string): string {
  return encodeURIComponent(text).replaceAll(/['()*]/g, sign => `%${sign.charCodeAt(0).toString(16).toUpperCase()}`)
}
