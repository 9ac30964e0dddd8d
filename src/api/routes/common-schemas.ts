import type { IncomingMessage, ServerResponse } from 'node:http'
import { Kind, type Static, type TSchema, Type } from '@sinclair/typebox'
import type {
  FastifyBaseLogger,
  FastifyInstance,
  FastifySchema,
  FastifyTypeProvider,
  RawServerDefault,
  RouteShorthandOptions
} from 'fastify'
import { orderingOf, type Orderings } from '../../service/sorting.ts'

interface SchemaTypes extends FastifyTypeProvider {
  readonly validator: this['schema'] extends TSchema ? Static<this['schema']> : unknown
}

/** A Fastify scope whose handlers are typed from their schemas. */
export type Routes = FastifyInstance<RawServerDefault, IncomingMessage, ServerResponse, FastifyBaseLogger, SchemaTypes>

/**
 * Starts a route group under an OpenAPI tag. A route's `response` gives only its success schema (default: any object);
 * the error schema is added here.
 */
export function taggedRoutes(tag: string, scope: FastifyInstance): Routes {
  scope.addHook('onRoute', route => {
    const { response = AnyObjectSchema } = (route.schema ?? {}) as { readonly response?: object }
    const answers = Kind in response ? { 200: response } : response
    route.schema = { tags: [tag], ...route.schema, response: { ...answers, default: ErrorSchema } }
  })
  return scope.withTypeProvider<SchemaTypes>()
}

type RouteSettings = Pick<RouteShorthandOptions, 'config' | 'bodyLimit' | 'exposeHeadRoute'>

/** The options of a documented route, from the parts of its schema and its settings. */
export function about<Parts extends FastifySchema & RouteSettings>(summary: string, parts = {} as Parts) {
  const { config, bodyLimit, exposeHeadRoute, ...schema } = parts
  const settings: RouteSettings = { config, bodyLimit, exposeHeadRoute }
  return { ...settings, schema: { summary, ...(schema as Parts) } }
}

/** Like `about`, for a route that only administrators may call. */
export function forAdmins<Parts extends FastifySchema & RouteSettings>(summary: string, parts = {} as Parts) {
  return about(summary, { ...parts, config: { ...parts.config, isForAdmins: true } })
}

export const AnyObjectSchema = Type.Object({}, { additionalProperties: true })

export const ById = Type.Object({ id: Type.String({ minLength: 1, maxLength: 256 }) })

export const Time = Type.Union([Type.String({ format: 'date-time' }), Type.Null()], { description: 'RFC 3339, UTC' })

export const timeOf = (milliseconds: number | undefined): string | null =>
  milliseconds === undefined ? null : new Date(milliseconds).toISOString()

export const ErrorSchema = Type.Object(
  {
    code: Type.Integer({ description: 'kind of error, as in gRPC' }),
    message: Type.String({ description: 'what happened and why, for people' }),
    details: Type.Array(Type.Unknown()),
    error: Type.Object({
      code: Type.String({ description: 'stable code; docs/codes.md explains each', examples: ['NS_E_JOB_UNKNOWN'] }),
      message: Type.String(),
      remedy: Type.String({ description: 'what to do' })
    })
  },
  { description: 'Why the request was refused' }
)

/** Response of requests that return no data. */
export const GenericResponse = Type.Object(
  { ok: Type.Boolean(), requestId: Type.String(), message: Type.String(), error: Type.Null() },
  { description: 'Success' }
)
export const DONE: Static<typeof GenericResponse> = { ok: true, requestId: '', message: '', error: null }

export const done = async (work: Promise<unknown>): Promise<typeof DONE> => await work.then(() => DONE)

export const Pagination = Type.Object({
  total: Type.Integer(),
  offset: Type.Integer(),
  hasPrevious: Type.Boolean(),
  hasNext: Type.Boolean()
})

const OrderBy = Type.Optional(
  Type.String({ maxLength: 200, description: 'sort fields, in order of precedence', examples: ['createdAt desc'] })
)

/** Pagination parameters, in both of ByteNite's spellings. */
export const PageQuery = Type.Object({
  'pagination.limit': Type.Optional(Type.Integer({ minimum: 0, maximum: 1000 })),
  'pagination.offset': Type.Optional(Type.Integer({ minimum: 0 })),
  limit: Type.Optional(Type.Integer({ minimum: 0, maximum: 1000 })),
  offset: Type.Optional(Type.Integer({ minimum: 0 })),
  orderBy: OrderBy
})

export const PageBody = Type.Object({
  pagination: Type.Optional(
    Type.Object({
      limit: Type.Optional(Type.Integer({ minimum: 0, maximum: 1000 })),
      offset: Type.Optional(Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER }))
    })
  ),
  orderBy: OrderBy
})

const DEFAULT_LIMIT = 50

export function pageOf(query: Static<typeof PageQuery>): { readonly limit: number; readonly offset: number } {
  return {
    limit: query['pagination.limit'] ?? query.limit ?? DEFAULT_LIMIT,
    offset: query['pagination.offset'] ?? query.offset ?? 0
  }
}

export function paginationOf(
  total: number,
  { limit, offset }: { readonly limit: number; readonly offset: number }
): Static<typeof Pagination> {
  return { total, offset, hasPrevious: offset > 0, hasNext: offset + limit < total }
}

/** Sorts and paginates an in-memory list. */
export function paged<T>(all: readonly T[], query: Static<typeof PageQuery>, orderings: Orderings<T> = {}) {
  const page = pageOf(query)
  const ordering = orderingOf(query.orderBy, orderings)
  const ordered = ordering === undefined ? all : [...all].sort(ordering)
  return { pagination: paginationOf(all.length, page), items: ordered.slice(page.offset, page.offset + page.limit) }
}

/** OpenAPI tools apply an event stream's schema to each event. */
const EVENT = {
  type: 'object',
  required: ['data'],
  properties: { id: { type: 'string' }, event: { type: 'string' }, data: { type: 'string' } }
}

/** Response schema for content other than a single JSON object. */
export function streams(...types: readonly string[]): Record<string, object> {
  const schemaOf = (type: string): object => (type === 'text/event-stream' ? EVENT : { type: 'string' })
  const content = Object.fromEntries(types.map(type => [type, { schema: schemaOf(type) }]))
  return { 200: { description: 'The content', content } }
}
