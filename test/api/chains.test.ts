import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import { connect, findCoordinator } from '../../src/sdk/client/connect.ts'
import type { Nightshift } from '../../src/sdk/client/nightshift.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'
import { compileWat, NOOP, pushWasm } from '../support/wasm.ts'

let network: LocalNetwork
let owner: Nightshift
let app = ''
beforeAll(async () => {
  network = await localNetwork(0)
  owner = await findCoordinator(join(network.dir, 'coordinator'))
  app = await pushWasm(network.api, 'noop', await compileWat(NOOP))
})
afterAll(async () => await network.close())

/** Without workers, such a job never ends. */
const submitEndless = async (): Promise<string> => (await owner.jobs.submit({ app })).id

it('refuses predecessors that are unknown, drafts, aborted or of another user, and stores nothing', async () => {
  await owner.post('/v1/auth/users', { id: 'ada' })
  const { apiKey } = await owner.post<{ apiKey: string }>('/v1/auth/api_key', { name: 'a', userId: 'ada' })
  const ada = await connect({ url: network.coordinator.apiUrl, key: apiKey })
  const draftOf = async (client: Nightshift): Promise<string> =>
    (await client.post<{ job: { id: string } }>('/v1/computing/jobs', { app })).job.id
  const own = await submitEndless()
  const aborted = (await owner.jobs.abort(await submitEndless())).id
  const before = await owner.jobs.list()
  for (const [client, id, code] of [
    [owner, 'j-0', 'NS_E_JOB_UNKNOWN'],
    [owner, '', 'NS_E_USAGE'],
    [owner, await draftOf(owner), 'NS_E_JOB_STATE'],
    [owner, aborted, 'NS_E_JOB_STATE'],
    [owner, await draftOf(ada), 'NS_E_FORBIDDEN'],
    [ada, own, 'NS_E_JOB_UNKNOWN']
  ] as const) {
    await expect(client.run({ app, after: [id] })).rejects.toMatchObject({ code })
    await expect(client.run({ app, input: `job:${id}` })).rejects.toMatchObject({ code })
  }
  await expect(owner.run({ app, inputFrom: own, input: Buffer.from('x') })).rejects.toMatchObject({
    code: 'NS_E_CONFIG'
  })
  expect(await owner.jobs.list()).toHaveLength(before.length)
})

it('explains a chain, and aborts it with its first job', async () => {
  const first = await submitEndless()
  const other = await submitEndless()
  const second = await owner.run({ app, input: `job:${first.slice(2, 10)}`, after: [other] })
  const third = await owner.run({ app, after: [second.id] })
  expect((await owner.jobs.explain(third.id)).chain).toMatchObject([
    { id: first },
    { id: other },
    { id: second.id, after: [other, first], inputFrom: first },
    { id: third.id, after: [second.id], state: 'SUBMITTED', reason: { code: 'PREDECESSOR_PENDING' } }
  ])
  await owner.jobs.abort(first)
  await expect(third.wait()).rejects.toMatchObject({ code: 'NS_E_ABORTED' })
  await owner.jobs.remove(first)
})

it('refuses chunks for a waiting open job, and names the job that it waits for', async () => {
  const first = await submitEndless()
  const { id } = await owner.open({ app, name: 'waiting', after: [first] })
  const refusal = { code: 'NS_E_JOB_STATE', remedy: expect.stringContaining(`job wait ${first}`) }
  await expect(owner.jobs.add(id, [])).rejects.toMatchObject(refusal)
  await owner.jobs.abort(first)
})

it('keeps a failed predecessor, and its own copy of a large input, while a job waits', async () => {
  const failed = await owner.run({ app, input: Buffer.from([0x1f, 0x8b, 8, 0]), partitioner: 'lines' })
  const input = join(network.dir, 'large')
  await writeFile(input, Buffer.alloc(17 * 1024 ** 2, 'a'), { mode: 0o600 })
  const upload = vi.spyOn(owner, 'upload')
  const waiting = await owner.run({ app, input, after: [failed.id] })
  expect(upload).toHaveBeenCalledOnce()
  for await (const { reason } of waiting.events()) if (reason?.code === 'PREDECESSOR_FAILED') break
  await expect(owner.jobs.remove(failed.id)).rejects.toMatchObject({ code: 'NS_E_JOB_STATE' })
  await waiting.abort()
  await owner.jobs.remove(failed.id)
})
