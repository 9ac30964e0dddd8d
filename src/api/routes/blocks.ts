import { Readable } from 'node:stream'
import { StringDecoder } from 'node:string_decoder'
import { Type } from '@sinclair/typebox'
import { blockArchive, withBlockArchive } from '../../data/blocks/block-archive.ts'
import { type BlockDirectory, readBlock } from '../../data/blocks/block-directory.ts'
import { normaliseTemplate } from '../../data/blocks/template.ts'
import type { ContentAccess } from '../../coordinator/access/content.ts'
import type { PushedBlock } from '../../coordinator/io/block-registry.ts'
import { builtinEngines, type Engine } from '../../data/engines/engines.ts'
import { permissionsRequestedBy, type Manifest, ManifestSchema } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import { FileRefSchema } from '../../model/files.ts'
import { LIMITS } from '../../model/limits.ts'
import type { OwnedBlock } from '../../service/catalog.ts'
import { OWNER } from '../../service/users.ts'
import type { User, StoredTemplate } from '../../service/records.ts'
import type { Service } from '../../service/service.ts'
import type { Orderings } from '../../service/sorting.ts'
import { TEMPLATE_ORDERINGS } from '../../service/templates.ts'
import { deadline } from '../../util/deadline.ts'
import { clientDisconnectSignal, allowLargeBodies } from '../server.ts'
import { ReadQueues } from '../user-queues.ts'
import {
  about,
  AnyObjectSchema,
  ById,
  DONE,
  done,
  GenericResponse,
  paged,
  PageQuery,
  Pagination,
  type Routes,
  timeOf
} from './common-schemas.ts'
import { pick } from '../../util/pick.ts'

const Archive = Type.Object({
  data: Type.String({ minLength: 1, description: 'base64 of a tar of the directory' }),
  untrustedFolder: Type.Optional(
    Type.String({
      maxLength: 1024,
      description: 'directory name of an untrusted block; fails with NS_E_ISOLATION if it needs approval'
    })
  )
})
const STORE_MS = 600_000
/** Maximum archive size, base64-encoded. Larger blocks are uploaded file by file and pushed to /blocks. */
const ARCHIVE_BYTES = LIMITS.appArchiveBytes
const BlockQuery = Type.Object({ ...PageQuery.properties, isPublic: Type.Optional(Type.Boolean()) })
const BlockPage = Type.Object({ pagination: Pagination }, { additionalProperties: true })
const BLOCK_ORDERINGS: Orderings<OwnedBlock> = {
  name: ({ block }) => block.manifest.name,
  createdAt: block => block.createdAt,
  updatedAt: block => block.updatedAt,
  owner: block => block.owner
}

const ByTag = Type.Object({ tag: Type.String({ minLength: 1, maxLength: 160 }) })

/** Presents a built-in engine as a public block of the owner. */
const asPushed = ({ kind: type, name, summary: description }: Engine): OwnedBlock => ({
  tag: name,
  active: true,
  owner: OWNER,
  isPublic: true,
  createdAt: 0,
  updatedAt: 0,
  block: { hash: '', files: [], manifest: { name, version: '', type, description, entrypoint: '', ...NO_REQUIREMENTS } }
})
const NO_REQUIREMENTS = {
  platform: 'host',
  platform_config: {},
  device_requirements: {},
  determinism: 'bitwise'
} as const
const BUILT_IN: ReadonlyMap<OwnedBlock, Engine> = new Map(
  builtinEngines.list().map(engine => [asPushed(engine), engine])
)

/** A block in ByteNite's format. */
function publishedBlock(owned: OwnedBlock): object {
  const { tag, active, block, owner, isPublic, createdAt, updatedAt } = owned
  const { manifest, hash } = block
  const { help, paramsSchema } = BUILT_IN.get(owned) ?? {}
  const { container = '', private_image: privateImage = false, username = '', secrets = [] } = manifest.platform_config
  const { min_cpu: minCpu = 0, min_memory: minMemory = 0, gpu = [] } = manifest.device_requirements
  return {
    id: tag,
    name: manifest.name,
    version: manifest.version,
    type: manifest.type,
    description: manifest.description,
    owner,
    userName: owner,
    status: active ? 'active' : 'inactive',
    isPublic,
    createdAt: timeOf(createdAt),
    updatedAt: timeOf(updatedAt),
    platform: manifest.platform,
    platformConfig: { container, privateImage, username, token: '', secrets },
    deviceRequirements: { minCpu, minMemory, gpu },
    entrypoint: manifest.entrypoint,
    hash: Buffer.from(hash, 'hex').toString('base64'),
    link: '',
    // ByteNite's `revision` is a string for apps and a number for engines.
    ...(manifest.type === 'app' ? { revision: '1' } : { revision: 1, deletedAt: null }),
    ...(help === undefined ? {} : { platform: 'builtin', help, paramsSchema })
  }
}

export const PushedBlockSchema = Type.Object({
  manifest: ManifestSchema,
  files: Type.Array(FileRefSchema, { minItems: 1, maxItems: 10_000 }),
  paramsSchema: Type.Optional(Type.Record(Type.String(), Type.Unknown())),
  register: Type.Boolean({ default: true, description: 'whether jobs can name it by its tag' }),
  replace: Type.Boolean({ default: false, description: 'take the tag from a block with other content' }),
  credentials: Type.Optional(
    Type.Object({ username: Type.String({ maxLength: 256 }), token: Type.String({ minLength: 1, maxLength: 4096 }) })
  )
})

export async function withFilesStored(
  content: ContentAccess,
  user: User,
  directory: BlockDirectory,
  gone?: AbortSignal
): Promise<Omit<PushedBlock, 'register'>> {
  const { block, open } = directory
  for (const file of block.files) {
    gone?.throwIfAborted()
    await content.upload(user.id, open(file), { maxBytes: file.size, signal: deadline(STORE_MS) })
  }
  return { ...pick(block, ['manifest', 'files', 'paramsSchema']), ...pick(directory, ['credentials']) }
}

/**
 * Rejects a block for which `app push` would ask for approval. The dashboard cannot check this itself, because
 * manifest keys have many spellings.
 * @param directory the directory name, which the user has seen
 * @throws NS_E_ISOLATION
 */
async function rejectIfApprovalNeeded(
  { catalog, coordinator }: Pick<Service, 'catalog' | 'coordinator'>,
  user: User,
  manifest: Manifest,
  dirName: string
): Promise<void> {
  const { name, type, platform, platform_config: config } = manifest
  const asksFor = permissionsRequestedBy({ manifest })
  const isTaken = name !== dirName && (await catalog.list(user)).some(({ block }) => block.manifest.name === name)
  const isOpen = !coordinator.status().isPrivate
  const risks = [
    isTaken && `has the name of ${name}, and could run in its place`,
    isOpen &&
      platform === 'host' &&
      type === 'partitioner' &&
      "could send files of the machine's programs to any worker",
    // Checking whether the image is public can take minutes and would block all users' pushes.
    isOpen && platform === 'docker' && `gives any worker the image ${config.container ?? ''}, also if it is not public`,
    asksFor.length > 0 && `could leak its input, as it asks for ${asksFor.join(' and ')}`
  ].filter(risk => risk !== false)
  if (risks.length > 0)
    throw new NightshiftError('NS_E_ISOLATION', `this ${type} ${risks.join('; it ')}`, {
      remedy: 'if you trust who made it, send it without "untrustedFolder"'
    })
}

/** Apps, engines and templates. */
export function blockRoutes(server: Routes, service: Service): void {
  const { catalog, people } = service
  allowLargeBodies(server)
  server.post(
    '/blocks',
    about('Create a block from files uploaded to /v1/computing/content', {
      body: PushedBlockSchema,
      response: Type.Object({ hash: Type.String(), tag: Type.String() })
    }),
    async request => await catalog.push(request.user, request.body, people.accessCheck(request))
  )
  server.get(
    '/blocks/:tag',
    about('An app or engine with its manifest and files', { params: ByTag }),
    async ({ user, params }) => await catalog.get(user, params.tag)
  )
  kindRoutes(server, service, 'apps')
  kindRoutes(server, service, 'engines')
  templateRoutes(server, service)
}

function kindRoutes(
  server: Routes,
  { coordinator, catalog, templates, people }: Service,
  kind: 'apps' | 'engines'
): void {
  const { content } = coordinator
  const downloads = new ReadQueues(1)
  const one = kind === 'apps' ? 'an app' : 'an engine'
  const isWanted = ({ block }: OwnedBlock): boolean => (block.manifest.type === 'app') === (kind === 'apps')
  const builtin = kind === 'apps' ? [] : [...BUILT_IN.keys()]
  const find = async (user: User, tag: string): Promise<OwnedBlock> => {
    const found = builtin.find(engine => engine.tag === tag) ?? (await catalog.get(user, tag))
    if (isWanted(found)) return found
    throw new NightshiftError('NS_E_BLOCK_UNKNOWN', `${tag} is a block of type ${found.block.manifest.type}`)
  }

  server.post(
    `/${kind}`,
    about(`Push ${one}, in place of an earlier push of its version`, { body: Archive, bodyLimit: ARCHIVE_BYTES }),
    async ({ user, keyId, body }, reply) => {
      const gone = clientDisconnectSignal(reply)
      const push = async (dir: string): Promise<string> => {
        const blockDir = await readBlock(dir)
        if (body.untrustedFolder !== undefined)
          await rejectIfApprovalNeeded({ catalog, coordinator }, user, blockDir.block.manifest, body.untrustedFolder)
        const block = await withFilesStored(content, user, blockDir, gone)
        const wanted = { ...block, register: true, replace: true }
        const pushed = await catalog.push(user, wanted, people.accessCheck({ user, keyId }))
        if (blockDir.template !== undefined && blockDir.isTemplateOrphaned !== true)
          await templates.setBundled(user.id, blockDir.template, blockDir.block.manifest.name)
        return pushed.tag
      }
      const tag = await withBlockArchive(Buffer.from(body.data, 'base64'), push, gone)
      return publishedBlock(await find(user, tag))
    }
  )
  server.get(
    `/${kind}`,
    about(`Your ${kind} and public ones${kind === 'apps' ? '' : ', with those that are built in'}`, {
      querystring: BlockQuery,
      response: BlockPage
    }),
    async ({ user, query }) => {
      const found = [...(await catalog.list(user)), ...builtin].filter(
        block => isWanted(block) && (query.isPublic === undefined || block.isPublic === query.isPublic)
      )
      // Own and owner's blocks first: a member could otherwise fill the whole page (1,000 entries).
      const rankOf = ({ owner }: OwnedBlock): number => ([user.id, OWNER].includes(owner) ? 0 : 1)
      found.sort((a, b) => rankOf(a) - rankOf(b))
      const { items, pagination } = paged(found, query, BLOCK_ORDERINGS)
      return { [kind]: items.map(publishedBlock), pagination }
    }
  )
  server.get(`/${kind}/:tag`, about(`One of the ${kind}`, { params: ByTag }), async ({ user, params }) => {
    const block = publishedBlock(await find(user, params.tag))
    return kind === 'apps' ? { app: block } : block
  })
  server.get(`/${kind}/:tag/status`, about('Whether jobs may use it', { params: ByTag }), async ({ user, params }) => ({
    status: (await find(user, params.tag)).active ? 'active' : 'inactive'
  }))
  for (const [verb, summary, change, isOn] of [
    ['activate', 'Activate it', 'setActive', true],
    ['deactivate', 'Deactivate it for new jobs', 'setActive', false],
    ['publish', 'Let all users use it', 'setPublic', true],
    ['unpublish', 'Make it private', 'setPublic', false]
  ] as const)
    server.post(
      `/${kind}/:tag/${verb}`,
      about(summary, { params: ByTag, response: GenericResponse }),
      async ({ user, params }) => await done(catalog[change](user, (await find(user, params.tag)).tag, isOn))
    )
  server.delete(
    `/${kind}/:tag`,
    about('Delete it; jobs that have begun keep it', { params: ByTag, response: GenericResponse }),
    async ({ user, params }) => await done(catalog.delete(user, (await find(user, params.tag)).tag))
  )
  server.get(
    `/${kind}/:tag/download`,
    about('A tar of its directory, in base64', { params: ByTag }),
    async ({ user, params }, reply) => {
      // An active download holds the formatted manifest in memory; a queued one must not retain the block.
      const { tag, active } = await find(user, params.tag).then(({ tag, active }) => ({ tag, active }))
      const archive = downloads.of(user.id, async function* () {
        yield* blockArchive((await find(user, tag)).block, file => content.read(file.sha256))
      })
      const engineStatus = active ? 'active' : 'inactive'
      const response =
        kind === 'apps'
          ? jsonWith(DONE, 'data', archive)
          : jsonWith({ engineId: tag, engineTag: tag, engineLink: '', engineStatus }, 'engineData', archive)
      return await reply.type('application/json').send(Readable.from(response, { objectMode: false }))
    }
  )
}

/** Streams a JSON object with one extra base64 field of any length. */
async function* jsonWith(object: object, field: string, content: AsyncIterable<Uint8Array>): AsyncGenerator<string> {
  const base64 = new StringDecoder('base64')
  yield `${JSON.stringify(object).slice(0, -1)},"${field}":"`
  for await (const part of content) yield base64.write(Buffer.from(part))
  yield `${base64.end()}"}`
}

function publishedTemplate(stored: StoredTemplate): object {
  const { publicSince: _, createdAt, updatedAt, ...template } = stored
  return {
    dataSource: null,
    dataDestination: null,
    ...template,
    userName: template.owner,
    createdAt: timeOf(createdAt),
    updatedAt: timeOf(updatedAt)
  }
}

function templateRoutes(server: Routes, { catalog, templates }: Service): void {
  server.post(
    '/templates',
    about('Store a template', { body: AnyObjectSchema, response: GenericResponse }),
    async ({ user, body }) => await done(templates.set(user.id, body))
  )
  server.post(
    '/blocks/:tag/template',
    about('Store the template that comes with a block, unless its id is that of another', {
      params: ByTag,
      body: AnyObjectSchema,
      response: Type.Object({ isStored: Type.Boolean() })
    }),
    async ({ user, params, body }) => {
      const { name } = (await catalog.get(user, params.tag)).block.manifest
      return { isStored: await templates.setBundled(user.id, normaliseTemplate(body, 'the template'), name) }
    }
  )
  server.get(
    '/templates',
    about('Your templates and public ones', { querystring: PageQuery }),
    async ({ user, query }) => {
      const { items, pagination } = paged(await templates.list(user.id), query, TEMPLATE_ORDERINGS)
      return { templates: items.map(publishedTemplate), pagination }
    }
  )
  server.get('/templates/:id', about('A template', { params: ById }), async ({ user, params }) =>
    publishedTemplate(await templates.get(user.id, params.id))
  )
  server.delete(
    '/templates/:id',
    about('Delete a template', { params: ById, response: GenericResponse }),
    async ({ user, params }) => await done(templates.delete(user.id, params.id))
  )
}
