import fastify from 'fastify'
import { expect, it, onTestFinished, vi } from 'vitest'
import { taggedRoutes } from '../../../src/api/routes/common-schemas.ts'
import { dataRoutes } from '../../../src/api/routes/data.ts'
import { CoordinatorAccess } from '../../../src/coordinator/access/coordinator-access.ts'
import { ServiceKey } from '../../../src/service/service-key.ts'
import type { Service } from '../../../src/service/service.ts'
import { Bench } from '../../coordinator/support.ts'

it('limits concurrent output listings per user', async () => {
  const bench = await Bench.open()
  const server = fastify({ forceCloseConnections: true })
  onTestFinished(async () => {
    await server.close()
    await bench.close()
  })
  const coordinator = new CoordinatorAccess(bench.io)
  const ids = Array.from({ length: 10 }, (_, i) => `j-${String(i).padStart(16, 'a')}`)
  for (const id of ids) await bench.job(id, 'COMPLETED')
  const file = await bench.put('text')
  const reading: (() => void)[] = []
  vi.spyOn(coordinator.jobs, 'outputs').mockImplementation(async () => {
    await new Promise<void>(read => reading.push(read))
    return [file]
  })
  server.decorateRequest('user')
  server.addHook('onRequest', async request => {
    request.user = { id: 'eve', name: '', email: '', role: 'member', createdAt: 0 }
  })
  const jobList = {
    get: (_: unknown, id: string) => ({ order: { id, createdAt: 0 }, job: coordinator.jobs.get(id) }),
    sourceOf: (_: string): unknown => coordinator.jobs
  }
  const downloads = { expect: (..._: unknown[]): void => undefined }
  const service = { coordinator, jobList, downloads, key: new ServiceKey(Buffer.alloc(32)) } as unknown as Service
  dataRoutes(taggedRoutes('data', server), service)
  const url = await server.listen({ host: '127.0.0.1', port: 0 })
  const ask = async (id: string): Promise<unknown> => await (await fetch(`${url}/jobs/${id}/results`)).json()
  const answers = Promise.all(ids.map(ask))
  for (let read = 0; read < ids.length; read++) {
    await vi.waitFor(() => expect(reading).toHaveLength(Math.min(read + 4, ids.length)))
    reading[read]?.()
  }
  expect(await answers).toEqual(ids.map(() => expect.objectContaining({ results: [expect.anything()] }) as unknown))
})
