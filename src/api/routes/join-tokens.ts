import { Type } from '@sinclair/typebox'
import { NightshiftError } from '../../model/errors.ts'
import { DAY_MS } from '../../model/units.ts'
import type { Service } from '../../service/service.ts'
import { ById, forAdmins, type Routes } from './common-schemas.ts'

const NewToken = Type.Object(
  {
    name: Type.String({ minLength: 1, maxLength: 200 }),
    lifeMs: Type.Optional(Type.Number({ minimum: 1, maximum: 36_500 * DAY_MS, description: 'default: until revoked' }))
  },
  { additionalProperties: false }
)
const CreatedToken = Type.Object({ id: Type.String(), name: Type.String(), token: Type.String() })

export function joinTokenRoutes(server: Routes, { joinTokens }: Service): void {
  server.post(
    '/join-tokens',
    forAdmins('Create a join token for ephemeral workers', { body: NewToken, response: CreatedToken }),
    async ({ body }) => await joinTokens.create(body.name, body.lifeMs)
  )
  server.get('/join-tokens', forAdmins('Join tokens'), async () => ({ tokens: joinTokens.list() }))
  server.post(
    '/join-tokens/:id/revoke',
    forAdmins('Revoke a join token and remove its workers', { params: ById }),
    async ({ params: { id } }) => {
      if (!joinTokens.list().some(token => token.id === id))
        throw new NightshiftError('NS_E_KEY_UNKNOWN', `there is no join token ${id}`, {
          remedy: '"nightshift join-token list" shows the ids'
        })
      await joinTokens.revoke(id)
      return { revoked: id }
    }
  )
}
