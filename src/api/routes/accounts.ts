import { type Static, Type } from '@sinclair/typebox'
import { BYC_PATTERN } from '../../model/bytechip.ts'
import { NightshiftError } from '../../model/errors.ts'
import { OWNER } from '../../service/users.ts'
import type { ApiKey, User, Secret } from '../../service/records.ts'
import { SECRET_TYPES } from '../../service/secrets.ts'
import type { Service } from '../../service/service.ts'
import { about, ById, DONE, done, forAdmins, GenericResponse, type Routes, Time, timeOf } from './common-schemas.ts'
import { IdempotencyHeaders, seedOf } from '../idempotency.ts'
import { credentialOf } from '../server.ts'
import { pick } from '../../util/pick.ts'

const Id = Type.String({ pattern: '^[A-Za-z0-9][A-Za-z0-9_.-]{0,63}$' })
const Name = Type.String({ minLength: 1, maxLength: 200 })

const UserSchema = Type.Object(
  {
    id: Type.String(),
    userName: Type.String(),
    displayName: Type.String(),
    email: Type.String(),
    role: Type.String(),
    createdAt: Time,
    lastLogin: Time,
    disabled: Type.Boolean(),
    monthlyLimit: Type.Union([Type.String(), Type.Null()], {
      description: 'ByteChips that their jobs may cost in a month; null: no limit'
    }),
    spent: Type.Record(Type.String(), Type.String(), {
      description: 'ByteChips by month, as 2026-12, with what running jobs have set aside'
    })
  },
  { additionalProperties: true }
)

export type UserView = Static<typeof UserSchema>

function publishedUser(
  { id, name, email, role, createdAt, lastLogin, disabled, profile }: User,
  { coordinator: { ledger } }: Service
): Static<typeof UserSchema> & Record<string, unknown> {
  const { limit, months } = ledger.spending(id)
  return {
    firstName: '',
    lastName: '',
    contactInfo: null,
    ...profile,
    id,
    userName: id,
    displayName: name,
    email,
    emailVerified: email !== '',
    photoUrl: '',
    providerId: '',
    customClaims: null,
    settings: null,
    isOnboarded: true,
    onboardingInfo: [],
    role: role === 'admin' ? 'ROLE_ADMIN' : 'ROLE_NONE',
    createdAt: timeOf(createdAt),
    lastLogin: timeOf(lastLogin),
    disabled: disabled === true,
    monthlyLimit: limit ?? null,
    spent: months
  }
}

/** Access tokens, API keys, secrets and user administration. */
export function accountRoutes(server: Routes, service: Service): void {
  tokenRoutes(server, service)
  secretRoutes(server, service)
  userRoutes(server, service)
}

const TokenReply = Type.Object({
  token: Type.String(),
  expiresIn: Type.String({ description: 'seconds' }),
  scope: Type.String()
})
const KeySchema = Type.Object({
  id: Type.String(),
  name: Type.String(),
  issuedAt: Time,
  expiresAt: Time,
  userId: Type.String(),
  revoked: Type.Boolean(),
  scope: Type.Optional(Type.String()),
  fingerprint: Type.String()
})
export type KeyView = Static<typeof KeySchema>

const publishedKey = (key: ApiKey): KeyView => ({
  id: key.id,
  name: key.name,
  issuedAt: timeOf(key.issuedAt),
  expiresAt: timeOf(key.expiresAt),
  userId: key.userId,
  revoked: key.revoked === true,
  scope: key.scope,
  fingerprint: key.hash.slice(0, 16)
})

function tokenRoutes(server: Routes, { people, key: serviceKey }: Service): void {
  const Body = Type.Object({ apiKey: Type.String({ minLength: 1, maxLength: 256 }) })
  server.post(
    '/access_token',
    about('Get an access token for an API key', {
      security: [],
      body: Body,
      response: TokenReply,
      config: { isPublic: true, rateLimit: { max: 60 } }
    }),
    async ({ body }) => {
      const { token, expiresInSeconds } = await people.signIn(body.apiKey)
      return { token, expiresIn: String(expiresInSeconds), scope: '' }
    }
  )
  server.post(
    '/signout',
    about('Revoke this access token', { response: GenericResponse }),
    async request => await done(people.signOut(credentialOf(request)))
  )
  server.get(
    '/skip',
    about('Redirect target for a signed-in user', { response: Type.Object({ redirectTo: Type.String() }) }),
    async ({ protocol, host }) => ({ redirectTo: `${protocol}://${host}/` })
  )
  for (const url of ['/signin', '/authenticate'])
    server.post(url, { config: { isPublic: true }, schema: { hide: true } }, () => {
      throw new NightshiftError('NS_E_UNAUTHORIZED', 'this coordinator does not support sign-in by e-mail', {
        remedy: 'get a token for an API key from /v1/auth/access_token; an administrator can make you a key'
      })
    })
  const KeyQuery = Type.Object({
    everybody: Type.Optional(Type.Boolean({ description: 'for administrators: the keys of all users' }))
  })
  server.get(
    '/api_keys',
    about('Your API keys', { querystring: KeyQuery, response: Type.Object({ apiKeys: Type.Array(KeySchema) }) }),
    async ({ user, query }) => {
      const keys = query.everybody === true && user.role === 'admin' ? people.keys() : people.keysOf(user.id)
      return { apiKeys: keys.map(publishedKey) }
    }
  )
  const NewKey = Type.Object({
    name: Name,
    expiresIn: Type.Optional(
      Type.Number({ exclusiveMinimum: 0, maximum: 3_153_600_000, description: 'seconds; default: never expires' })
    ),
    userId: Type.Optional(Id),
    scope: Type.Optional(Type.Literal('metrics', { description: 'the key can only read metrics' }))
  })
  server.post(
    '/api_key',
    about('Create an API key. It is shown only here', {
      headers: IdempotencyHeaders,
      body: NewKey,
      response: Type.Object({ apiKey: Type.String(), id: Type.String(), key: KeySchema })
    }),
    async request => {
      const { user, keyId } = request
      const { name, expiresIn, scope, userId = user.id } = request.body
      if (userId !== user.id && user.role !== 'admin')
        throw new NightshiftError('NS_E_FORBIDDEN', 'only administrators may make keys for others')
      // The owner's apps are more privileged than an administrator's.
      if (userId === OWNER && user.id !== OWNER)
        throw new NightshiftError('NS_E_FORBIDDEN', 'only the owner of the coordinator makes keys for themselves', {
          remedy: 'make one for yourself, or for another user'
        })
      const expiresAt = expiresIn === undefined ? undefined : Date.now() + expiresIn * 1000
      const seed = seedOf(serviceKey, request)
      const { key, record } = await people.createKey(userId, name, expiresAt, keyId, { scope, seed })
      return { apiKey: key, id: record.id, key: publishedKey(record) }
    }
  )
  server.post(
    '/api_keys/:id/revoke',
    about('Revoke an API key', { params: ById, response: GenericResponse }),
    async ({ user, params }) => await done(people.revokeKey(user, params.id))
  )
}

const SecretInput = Type.Object({
  secret: Type.Object({
    id: Id,
    name: Type.Optional(Type.String({ maxLength: 200 })),
    secretType: Type.String({ enum: [...SECRET_TYPES] }),
    accessKey: Type.Optional(Type.String({ maxLength: 4096 })),
    expiresAt: Type.Optional(Type.String({ format: 'date-time' })),
    params: Type.Optional(
      Type.Record(Type.String({ maxLength: 64 }), Type.String({ maxLength: 8192 }), {
        description: 'endpoint, region, and sessionToken, which is encrypted and never shown'
      })
    )
  }),
  secretKey: Type.String({ minLength: 1, maxLength: 65_536 })
})

const SecretPath = Type.Object({ type: Type.String(), id: Type.String() })

const publishedSecret = ({ expiresAt, createdAt, ...rest }: Secret) => ({
  ...rest,
  createdAt: timeOf(createdAt),
  expiresAt: timeOf(expiresAt)
})
export type SecretView = ReturnType<typeof publishedSecret>

function secretRoutes(server: Routes, { secrets }: Service): void {
  server.post(
    '/secrets',
    about('Store credentials for a data source or destination', { body: SecretInput, response: GenericResponse }),
    async ({ user, body: { secret, secretKey } }) => {
      const { expiresAt, name = secret.id, accessKey = '', params = {}, ...rest } = secret
      const ends = expiresAt === undefined ? {} : { expiresAt: Date.parse(expiresAt) }
      await secrets.set(user.id, { ...rest, name, accessKey, params, ...ends }, secretKey)
      return DONE
    }
  )
  server.get(
    '/secrets',
    about('Your secrets, without their secret keys', {
      querystring: Type.Object({ secretType: Type.Optional(Type.String()) })
    }),
    async ({ user, query }) => ({ secrets: (await secrets.list(user.id, query.secretType)).map(publishedSecret) })
  )
  server.delete(
    '/secrets/:type/:id',
    about('Delete a secret', { params: SecretPath, response: GenericResponse }),
    async ({ user, params }) => await done(secrets.delete(user.id, params.type, params.id))
  )
}

const Profile = Type.Object(
  {
    firstName: Type.Optional(Type.String({ maxLength: 200 })),
    lastName: Type.Optional(Type.String({ maxLength: 200 })),
    email: Type.Optional(Type.String({ maxLength: 320 })),
    contactInfo: Type.Optional(
      Type.Record(Type.String({ maxLength: 64 }), Type.String({ maxLength: 1000 }), { maxProperties: 50 })
    )
  },
  { additionalProperties: true }
)
const Limit = Type.Optional(Type.Union([Type.String({ pattern: BYC_PATTERN.source }), Type.Null()]))
const Role = Type.Union([Type.Literal('admin'), Type.Literal('member')])
const UserFields = {
  name: Type.Optional(Name),
  email: Type.Optional(Type.String({ maxLength: 320 })),
  role: Type.Optional(Role),
  monthlyLimit: Limit
}
const NewUser = Type.Object({ id: Id, ...UserFields })
const UserChange = Type.Object({ ...UserFields, disabled: Type.Optional(Type.Boolean()) })

function userRoutes(server: Routes, service: Service): void {
  const { people } = service
  const { ledger } = service.coordinator
  const One = Type.Object({ user: UserSchema })
  server.get('/user', about('The current user', { response: One }), async ({ user }) => ({
    user: publishedUser(user, service)
  }))
  server.route({
    method: ['PATCH', 'POST'],
    url: '/user',
    schema: { summary: 'Update your profile', body: Profile, response: One },
    handler: async ({ user, body }) => {
      const profile = { ...user.profile, ...pick(body, ['firstName', 'lastName', 'contactInfo']) }
      return { user: publishedUser(await people.changeUser(user.id, { profile, ...pick(body, ['email']) }), service) }
    }
  })
  server.get(
    '/users',
    forAdmins('All users', { response: Type.Object({ users: Type.Array(UserSchema) }) }),
    async () => ({ users: people.users().map(user => publishedUser(user, service)) })
  )
  server.post('/users', forAdmins('Add a user', { body: NewUser, response: One }), async ({ body }) => {
    const user = await people.addUser({ id: body.id, role: body.role ?? 'member', ...pick(body, ['name', 'email']) })
    await ledger.limitUser(user.id, body.monthlyLimit ?? undefined)
    return { user: publishedUser(user, service) }
  })
  server.patch(
    '/users/:id',
    forAdmins('Change a user: role, limit, or whether they may sign in', {
      params: ById,
      body: UserChange,
      response: One
    }),
    async ({ user: by, params, body: { monthlyLimit, disabled, ...fields } }) => {
      const change = {
        ...pick(fields, ['name', 'email', 'role']),
        ...(disabled === undefined ? {} : { disabled: disabled ? (true as const) : undefined })
      }
      const user = await people.changeUser(params.id, change, by)
      if (monthlyLimit !== undefined) await ledger.limitUser(user.id, monthlyLimit ?? undefined)
      return { user: publishedUser(user, service) }
    }
  )
}
