import { Type } from '@sinclair/typebox'
import { NightshiftError } from '../../model/errors.ts'
import { PoolEnvironmentSchema, PoolSettingsSchema, ScalingSchema, WorkerSizeSchema } from '../../model/pool.ts'
import type { Service } from '../../service/service.ts'
import { OWNER } from '../../service/users.ts'
import { about, ById, forAdmins, type Routes } from './common-schemas.ts'

const NewPool = Type.Object({ settings: PoolSettingsSchema, env: PoolEnvironmentSchema })
const ScalingQuery = Type.Object({
  ...WorkerSizeSchema.properties,
  token: Type.Optional(Type.String({ description: 'count only the workers of the join token with this id or name' }))
})

/** A pool runs programs as the owner, so these routes need the token from the coordinator's data directory. */
export function poolRoutes(server: Routes, { pools }: Service): void {
  server.addHook('onRequest', async ({ user, keyId, tokenId }) => {
    if (user.id === OWNER && keyId === undefined && tokenId === undefined) return
    throw new NightshiftError('NS_E_FORBIDDEN', "pools are for the coordinator's owner, on its machine", {
      remedy: 'run "nightshift pool" there, without an API key'
    })
  })
  server.get('/pools', about('Slurm pools'), async () => ({ pools: pools.list() }))
  server.post('/pools', about('Add a Slurm pool', { body: NewPool }), async ({ body }) => ({
    pool: await pools.add(body.settings, body.env)
  }))
  server.post('/pools/:id/resume', about('Resume a paused pool', { params: ById }), async ({ params }) => ({
    pool: await pools.resume(params.id)
  }))
  server.delete(
    '/pools/:id',
    about('Remove a pool and cancel its allocations', { params: ById }),
    async ({ params }) => ({ pool: await pools.remove(params.id) })
  )
}

export function scalingRoute(server: Routes, { pools }: Service): void {
  server.get(
    '/scaling',
    forAdmins('Ephemeral workers wanted, for autoscalers', {
      querystring: ScalingQuery,
      response: ScalingSchema,
      config: { isForMonitoring: true }
    }),
    async ({ query: { token, ...size } }) => pools.scaling(size, token)
  )
}
