import { join } from 'node:path'
import { Readable } from 'node:stream'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { Job, Nightshift, RunRequest } from '../../src/index.ts'
import { connect, findCoordinator } from '../../src/sdk/client/connect.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'
import { pushPython } from '../support/push.ts'

const SCRIPT = `import os
text = open(os.environ["TASK_DIR"] + "/data.bin").read().strip()
assert text != "bad"
seen = [os.environ.get(name, "-") for name in ("CHUNK_NUMBER", "CHUNK_COUNT", "CHUNK_SEED")]
open(os.environ["TASK_RESULTS_DIR"] + "/row", "w").write(" ".join([text, *seen]) + "\\n")
`

let network: LocalNetwork
let owner: Nightshift
let ada: Nightshift
let [placed, movable] = ['', '']
beforeAll(async () => {
  // room for the results of 12 chunks
  network = await localNetwork(1, '1000', undefined, { keepResultsGiB: 100_000 / 2 ** 30 })
  owner = await findCoordinator(join(network.dir, 'coordinator'))
  await owner.post('/v1/auth/users', { id: 'ada' })
  const { apiKey } = await owner.post<{ apiKey: string }>('/v1/auth/api_key', { name: 'a', userId: 'ada' })
  await owner.post('/v1/wallet/topup', { amount: '10', userId: 'ada' })
  ada = await connect({ url: network.coordinator.apiUrl, key: apiKey })
  placed = await pushPython(network.api, 'app', SCRIPT)
  movable = await pushPython(network.api, 'app', SCRIPT, { manifest: { name: 'movable', ignores_position: true } })
})
afterAll(async () => await network.close())

const rows = (words: string): Buffer => Buffer.from(`${words.replaceAll(' ', '\n')}\n`)

async function run(words: string, { config, ...more }: RunRequest = {}): Promise<Job> {
  const engines = { partitioner: 'lines', assembler: 'concat', params: { partitioner: { count: 1 } } }
  return await ada.run({ app: placed, input: rows(words), ...engines, config: { replicas: 1, ...config }, ...more })
}

const outputOf = async (job: Job): Promise<string[]> =>
  ((await (await job.results())[0]?.text()) ?? '').trim().split('\n')

async function planned({ id }: Job, words: string, change: RunRequest = {}): Promise<unknown> {
  const file = await ada.upload(Readable.from([rows(words)]))
  return (await ada.jobs.plan({ reuse: id, files: [{ path: 'rows', ...file }], ...change })).reuse?.notReused
}

it('reuses a result only if the app would see the same and it was verified as strictly', async () => {
  const first = await run('a b c')
  const [a, , c] = await outputOf(first)
  const engine = { partitioner: 'lines', params: { partitioner: { count: 1 } } }
  for (const [words, change, notReused] of [
    ['a b c', { config: { taskTimeout: 9 } }, {}],
    ['a x c', {}, { INPUT_CHANGED: 1 }],
    ['b a c', {}, { POSITION_CHANGED: 2 }],
    ['a b c d', {}, { POSITION_CHANGED: 3, INPUT_CHANGED: 1 }],
    ['a b c', { params: { app: { n: 1 } } }, { PARAMS_CHANGED: 3 }],
    ['a b c', { config: { seed: 1 } }, { SEED_CHANGED: 3 }],
    ['a b c', { app: movable, ...engine }, { APP_CHANGED: 3 }],
    ['a b c', { app: await pushPython(network.api, 'app', `${SCRIPT}#`), ...engine }, { APP_CHANGED: 3 }],
    ['a b c', { config: { replicas: 2 } }, { LESS_VERIFIED: 3 }],
    ['a b c', { config: { confidence: 99 } }, { LESS_VERIFIED: 3 }],
    ['a b c', { config: { trust: 'private' } }, { LESS_VERIFIED: 3 }]
  ] as const)
    expect(await planned(first, words, change), JSON.stringify(change)).toEqual(notReused)

  const second = await ada.run({ reuse: first.id, input: rows('a x c') })
  expect(await outputOf(second)).toEqual([a, expect.stringMatching(/^x 1 3 /), c])
  await ada.jobs.remove(first.id)
  const third = await ada.run({ reuse: second.id, input: rows('a x c') })
  expect(await third.wait()).toMatchObject({ executions: 0, cost: '0', reuse: { chunks: 3 } })
  expect((await third.status()).verification.coverage).toEqual((await second.wait()).verification.coverage)
  expect(await outputOf(third)).toEqual(await outputOf(second))
  expect(await ada.jobs.chunk(third.id, 0)).toMatchObject({ reused: { job: first.id } })
  await expect(ada.run({ reuse: third.id })).rejects.toMatchObject({ code: 'NS_E_BLOB_MISSING' })
})

it('changes the tolerance on retry, and reuses no result that was accepted under a wider one', async () => {
  const job = await run('a bad', { config: { retries: 0 } })
  await job.wait().catch(() => undefined)
  await ada.jobs.retry(job.id, undefined, { tolerance: 0.01, allowPartial: true })
  expect(await job.wait()).toMatchObject({ state: 'COMPLETED', settings: { tolerance: 0.01 } })
  expect(await planned(job, 'a bad')).toEqual({ NO_RESULT: 1 })
  expect(await planned(job, 'a bad', { config: { tolerance: 0.001 } })).toEqual({ NO_RESULT: 1, LESS_VERIFIED: 1 })
})

it('hides the position from an app that ignores it, and reuses its results wherever they are', async () => {
  const first = await run('a b', { app: movable })
  const [a, b] = await outputOf(first)
  expect(a).toMatch(/^a - - [0-9a-f]{64}$/)
  const second = await ada.run({ reuse: first.id, input: rows('x b y a a') })
  expect(await outputOf(second)).toEqual([expect.any(String), b, expect.any(String), a, a])
  expect(await second.status()).toMatchObject({ executions: 2 })
})

it.each(['open', 'local'] as const)(
  'gives each copy of replicate its position and seed, with trust %s',
  async trust => {
    const copies = { partitioner: 'replicate', params: { partitioner: { n: 2 } } }
    const seen = (await outputOf(await run('a', { app: movable, ...copies, config: { trust } }))).map(row =>
      row.split(' ')
    )
    expect(seen.map(row => row.slice(0, 3).join(' '))).toEqual(['a 0 2', 'a 1 2'])
    expect(seen[0]?.[3]).not.toBe(seen[1]?.[3])
  }
)

it('repeats CHUNK_SEED for a seed, also in a reference run, but not the seed of the audits', async () => {
  const jobs = [
    await run('a', { config: { seed: 0 } }),
    await run('a', { config: { seed: 0, trust: 'local' } }),
    await run('a')
  ]
  const [one, again, other] = await Promise.all(jobs.map(outputOf))
  expect(again).toEqual(one)
  expect(other).not.toEqual(one)
  const receipts = jobs.map(
    async ({ id }) => await ada.get<{ statement: { seed: string } }>(`/v1/computing/jobs/${id}/receipt`)
  )
  expect(new Set((await Promise.all(receipts)).map(({ statement }) => statement.seed)).size).toBe(3)
})

it('gives what is finished of a failed job, completes it as partial, and then in full', async () => {
  const job = await run('a bad c')
  await expect(job.wait()).rejects.toMatchObject({ code: 'NS_E_CHUNK_FAILED' })
  const partial = await job.partialResults()
  expect(partial).toMatchObject({ isAssembled: true, missing: [[1, 1]] })
  const [a, c] = (await partial.files[0]?.text())?.split('\n') ?? []
  await job.retry({ allowPartial: true })
  expect(await outputOf(job)).toEqual([a, c])
  const fixed = await pushPython(network.api, 'app', SCRIPT.replace('"bad"', '""'))
  await ada.jobs.retry(job.id, fixed, { taskTimeout: 100, memoryMiB: 600 })
  expect(await outputOf(job)).toEqual([a, expect.stringMatching(/^bad 1 /), c])
  expect(await planned(job, 'a bad c')).toEqual({ APP_CHANGED: 2 })
  await expect(job.retry()).rejects.toMatchObject({ code: 'NS_E_JOB_STATE' })
})

it('gives the results by chunk if the assembler fails', async () => {
  const job = await run('a b', { assembler: await pushPython(network.api, 'assembler', 'raise SystemExit(1)') })
  await expect(job.wait()).rejects.toMatchObject({ code: 'NS_E_ENGINE_FAILED' })
  const { files, isAssembled } = await job.partialResults()
  expect([isAssembled, ...files.map(({ name }) => name)]).toEqual([false, '0/row', '1/row'])
  expect(await files[1]?.text()).toMatch(/^b 1 2 /)
})

it("refuses an impossible change, or one to another's job, and changes nothing", async () => {
  const job = await run('a', { config: { maxPrice: '0.000000001' } })
  await expect.poll(async () => (await job.status()).reason?.code).toBe('PRICE_TOO_HIGH')
  const { settings, reason } = await job.status()
  const owners = await owner.run({ app: placed, config: { replicas: 7 } })
  for (const [client, id, code] of [
    [owner, job.id, 'NS_E_FORBIDDEN'],
    [ada, owners.id, 'NS_E_JOB_UNKNOWN']
  ] as const) {
    await expect(client.jobs.update(id, { budget: '5' })).rejects.toMatchObject({ code })
    await expect(client.jobs.retry(id, undefined, { budget: '5' })).rejects.toMatchObject({ code })
    await expect(client.jobs.pause(id)).rejects.toMatchObject({ code })
    await expect(client.run({ app: placed, reuse: id })).rejects.toMatchObject({ code })
  }
  await expect(ada.jobs.partial(owners.id)).rejects.toMatchObject({ code: 'NS_E_JOB_UNKNOWN' })
  await owners.abort()
  for (const [bad, code] of [
    [{ jobTimeout: 0.5 }, 'NS_E_CONFIG'],
    [{ retries: -1 }, 'NS_E_USAGE'],
    [{ replicas: 2 }, 'NS_E_USAGE']
  ] as const)
    await expect(job.update({ priority: 3, ...bad })).rejects.toMatchObject({ code })
  await expect(ada.run({ reuse: job.id })).rejects.toMatchObject({ code: 'NS_E_JOB_STATE' })
  expect((await job.status()).settings).toEqual(settings)

  const maxPrice = /--max-price (\S+)/.exec(reason?.text ?? '')?.[1]
  await job.update({ maxPrice })
  expect((await job.wait()).history).toMatchObject([{ user: 'ada', changes: [{ name: 'maxPrice', to: maxPrice }] }])
})

it('deletes the oldest results above the quota and those of a removed job, but no output', async () => {
  const isStored = async (job: Job): Promise<() => Promise<boolean>> => {
    await job.wait()
    const [file] = (await ada.jobs.chunk(job.id, 0)).result ?? []
    return async () => (await network.api.request('GET', `/v1/computing/content/${file?.sha256}`)).status === 200
  }
  const old = await run('o p')
  const hasOld = await isStored(old)
  const recent = await run('a b c d e f g h i j k')
  const hasRecent = await isStored(recent)
  await expect.poll(hasOld).toBe(false)
  expect(await planned(old, 'o p')).toEqual({ NOT_KEPT: 2 })
  expect(await outputOf(old)).toHaveLength(2)
  expect(await hasRecent()).toBe(true)
  await ada.jobs.remove(recent.id)
  await expect.poll(hasRecent).toBe(false)
})

it('warns when a webhook is added that can never be delivered', async () => {
  const added = await ada.post<{ warning?: string }>('/v1/computing/webhooks', { url: network.coordinator.apiUrl })
  expect(added.warning).toContain('--allow-inner-sources')
})
