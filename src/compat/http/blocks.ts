import { PushedBlockSchema } from '../../api/routes/blocks.ts'
import { ById, type Routes } from '../../api/routes/common-schemas.ts'
import { builtinEngines } from '../../data/engines/engines.ts'
import type { Service } from '../../service/service.ts'

export function legacyBlockRoutes(server: Routes, { catalog, people }: Service): void {
  server.post('/blocks', { schema: { body: PushedBlockSchema } }, async request => {
    // In 7e27023 a push always replaced the same version.
    return await catalog.push(request.user, { ...request.body, replace: true }, people.accessCheck(request))
  })
  server.get('/blocks', async ({ user }) => ({
    blocks: (await catalog.list(user)).map(({ tag, active, block: { hash, manifest } }) => {
      const { type: kind, platform, description } = manifest
      return { tag, active, kind, platform, hash, description }
    })
  }))
  server.get(
    '/blocks/:id',
    { schema: { params: ById } },
    async ({ user, params }) => await catalog.get(user, params.id)
  )
  for (const verb of ['activate', 'deactivate'])
    server.post(`/blocks/:id/${verb}`, { schema: { params: ById } }, async ({ user, params }) => {
      const { tag } = await catalog.get(user, params.id)
      const active = verb === 'activate'
      await catalog.setActive(user, tag, active)
      return { tag, active }
    })
  server.get('/engines', async () => ({
    engines: builtinEngines
      .list()
      .map(({ kind, name, summary, help, paramsSchema }) => ({ kind, name, summary, help, paramsSchema }))
  }))
}
