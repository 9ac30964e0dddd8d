import { Type } from '@sinclair/typebox'
import { NightshiftError } from '../../model/errors.ts'
import { closed, PeerId } from '../../model/files.ts'
import { DAY_MS } from '../../model/units.ts'
import { hostPortToMultiaddr } from '../../network/join-token.ts'
import type { Service } from '../../service/service.ts'
import { about, ById, forAdmins, type Routes } from './common-schemas.ts'
import { MAX_DESCRIPTION_CHARS } from '../../model/invitation.ts'

const Addresses = Type.Optional(
  Type.Array(Type.String({ maxLength: 260, examples: ['lab.example.org:4600'] }), {
    maxItems: 4,
    description: "HOST:PORT to try before the coordinator's own addresses"
  })
)
const NewInvitation = Type.Object(
  {
    name: Type.Optional(Type.String({ maxLength: 64, description: "the coordinator's name; default: the last one" })),
    description: Type.Optional(
      Type.String({ maxLength: MAX_DESCRIPTION_CHARS, description: 'shown to volunteers; default: the last one' })
    ),
    lifeMs: Type.Optional(Type.Number({ minimum: 1, maximum: 36_500 * DAY_MS, description: 'default: until revoked' })),
    spending: Type.Optional(Type.Boolean({ description: 'whether volunteers may log in; default true' })),
    addresses: Addresses,
    web: Type.Optional(Type.Boolean({ description: 'serve the public page, where browsers can lend; default false' })),
    url: Type.Optional(Type.String({ maxLength: 300, description: 'where a reverse proxy serves that page' }))
  },
  closed
)
const WorkerLogin = Type.Object({ worker: PeerId, signature: Type.String({ pattern: '^[0-9a-f]{128}$' }) })
const NewLoginCode = Type.Object(
  { userId: Type.Optional(Type.String({ maxLength: 64, description: 'default: you' })), addresses: Addresses },
  closed
)
const CodeLogin = Type.Object({
  secret: Type.String({ maxLength: 64 }),
  machine: Type.String({ maxLength: 64, description: 'names the new key' })
})
const Login = Type.Object({ user: Type.String(), key: Type.String() })

/** Invitations for volunteers, and one-time login codes. */
export function invitationRoutes(server: Routes, { invitations }: Service): void {
  const anyone = { isPublic: true, rateLimit: { max: 30 } }
  server.post(
    '/invitations',
    forAdmins('Invite volunteers: "nightshift lend INVITATION"', { body: NewInvitation }),
    async ({ body }) => await invitations.create({ ...body, addresses: multiaddrsOf(body.addresses) })
  )
  server.get('/invitations', forAdmins('Invitations'), async () => ({ invitations: invitations.list() }))
  server.post(
    '/invitations/:id/revoke',
    forAdmins('Revoke an invitation', { params: ById }),
    async ({ params: { id } }) => {
      await invitations.revoke(id)
      return { revoked: id }
    }
  )
  server.get(
    '/invitations/:id',
    about('Check that an invitation is valid', { security: [], params: ById, config: anyone }),
    async ({ params }) => {
      const { name, spending } = invitations.valid(params.id)
      return { name, spending, description: invitations.description || undefined }
    }
  )
  server.post(
    '/invitations/:id/login',
    about("Get an API key by proving a worker's key", {
      security: [],
      params: ById,
      body: WorkerLogin,
      response: Login,
      config: anyone
    }),
    async ({ params, body }) =>
      await invitations.logInWorker(params.id, body.worker, Buffer.from(body.signature, 'hex'))
  )
  server.post(
    '/login_codes',
    forAdmins('Make a one-time code for "nightshift login"', { body: NewLoginCode }),
    async ({ user, keyId, body }) =>
      await invitations.createLoginCode(
        { userId: body.userId ?? user.id, by: { user, keyId } },
        multiaddrsOf(body.addresses)
      )
  )
  server.post(
    '/login_codes/redeem',
    about('Get an API key for a login code', { security: [], body: CodeLogin, response: Login, config: anyone }),
    async ({ body }) => await invitations.redeemLoginCode(body.secret, `login on ${body.machine}`)
  )
}

function multiaddrsOf(addresses: readonly string[] = []): readonly string[] {
  return addresses.map(text => {
    const address = hostPortToMultiaddr(text)
    if (address !== undefined) return address
    throw new NightshiftError('NS_E_USAGE', `${JSON.stringify(text)} is not a host and a port`, {
      remedy: 'write it like lab.example.org:4600'
    })
  })
}
