import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { ReceiptCheck } from '../../src/verification/check-receipt.ts'
import { readJobRecipe } from '../../src/coordinator/io/job-receipt.ts'
import type { ChunkOutcome, Job, Nightshift, OpenJob, RunRequest } from '../../src/index.ts'
import { peerVerifier } from '../../src/protocol/signing.ts'
import { connect, findCoordinator } from '../../src/sdk/client/connect.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'
import { pushPython } from '../support/push.ts'
import { deadline } from '../../src/util/deadline.ts'

const script = (version: string): string => `import os, time
text = open(os.environ["TASK_DIR"] + "/data.bin").read().strip()
assert text != "bad" or "${version}" != "old"
if text == "slow": time.sleep(3)
name = "answer.found" if text == "42" else "out"
open(os.environ["TASK_RESULTS_DIR"] + "/" + name, "w").write("${version} " + text)
`
const QUOTA_BYTES = 100_000

let network: LocalNetwork
let owner: Nightshift
let ada: Nightshift
let [app, newApp] = ['', '']
beforeAll(async () => {
  network = await localNetwork(1, '1000', undefined, { keepResultsGiB: QUOTA_BYTES / 2 ** 30 })
  owner = await findCoordinator(join(network.dir, 'coordinator'))
  await owner.post('/v1/auth/users', { id: 'ada' })
  const { apiKey } = await owner.post<{ apiKey: string }>('/v1/auth/api_key', { name: 'a', userId: 'ada' })
  await owner.post('/v1/wallet/topup', { amount: '100', userId: 'ada' })
  ada = await connect({ url: network.coordinator.apiUrl, key: apiKey })
  app = await pushPython(network.api, 'app', script('old'))
  newApp = await pushPython(network.api, 'app', script('new'), { manifest: { version: '2.0' } })
})
afterAll(async () => await network.close())

const open = async (name: string, config: RunRequest['config'] = {}): Promise<OpenJob> =>
  await ada.open({ name, app, config: { replicas: 1, retries: 0, ...config } })

async function run(words: string, config: RunRequest['config'] = {}): Promise<Job> {
  const input = Buffer.from(`${words.replaceAll(' ', '\n')}\n`)
  const engines = { partitioner: 'lines', params: { partitioner: { count: 1 } } }
  return await ada.run({ app, input, ...engines, config: { replicas: 1, parallel: 1, ...config } })
}

const textOf = async (outcome: ChunkOutcome | undefined): Promise<string | undefined> => await outcome?.files[0]?.text()

async function outcomesOf(job: Job, after?: number): Promise<ChunkOutcome[]> {
  const outcomes: ChunkOutcome[] = []
  for await (const outcome of job.asCompleted({ after })) outcomes.push(outcome)
  return outcomes
}

async function checkedReceipt({ id }: Job) {
  const check = new ReceiptCheck({ signer: { verify: peerVerifier() }, recipe: readJobRecipe })
  const { receipt } = await network.api.waitFor(id, job => job.receipt !== undefined, 60_000)
  const text: string = await network.api.call('GET', `/v1/computing/content/${receipt.sha256}`)
  for (const line of text.split('\n').slice(0, -1)) check.line(line)
  expect(check.end().named).toEqual([])
  return check.job
}

describe('an open job', () => {
  it('takes each key once, and gives a second reader what the first has not consumed', async () => {
    const job = await open('keys')
    await expect.poll(async () => await job.wanted()).toBe(3)
    expect(await job.add('a', { key: 'ä/1' })).toEqual({ key: 'ä/1', chunk: 0, isNew: true })
    expect(await job.add('a', { key: 'ä/1' })).toEqual({ key: 'ä/1', chunk: 0, isNew: false })
    const first = await job.next()
    expect(first).toMatchObject({ kind: 'accepted', key: 'ä/1', app: 'test-app@1.0', checked: false })
    expect(first?.workers).toEqual([network.workers[0]?.peerId])
    await expect(job.next(deadline(50))).rejects.toMatchObject({ name: 'TimeoutError' })
    await job.add(Buffer.from('b'.padEnd(9000)), { key: 'large', check: true })
    expect(await job.next()).toMatchObject({ key: 'large', checked: true })

    const again = await open('keys')
    expect(again.id).toBe(job.id)
    expect(await textOf(await again.next())).toBe('old b')
    await again.close()
    expect(await again.next()).toBeUndefined()
    expect(await again.add('a', { key: 'ä/1' })).toMatchObject({ isNew: false })
    await expect(again.add('c', { key: 'c' })).rejects.toMatchObject({ code: 'NS_E_JOB_STATE' })
    expect((await again.results()).map(({ name }) => name)).toEqual(['large/out', 'ä/1/out'])
    expect((await checkedReceipt(job))?.statement).toMatchObject({ decided: 2 })
  })

  it('keeps nothing of a call that it refuses', async () => {
    const job = await open('refusals')
    await job.pause()
    await job.add('a', { key: 'a' })
    const fine = { key: 'b', data: 'Yg==' }
    const unsent = { key: 'c', sha256: 'c'.repeat(64) }
    for (const [chunks, code] of [
      [[fine, { key: 'a', data: '' }], 'NS_E_CHUNK_CONFLICT'],
      [[fine, { key: 'b', data: '' }], 'NS_E_CHUNK_CONFLICT'],
      [[fine, unsent], 'NS_E_BLOB_MISSING'],
      [[fine, { key: 'c' }], 'NS_E_USAGE'],
      [[fine, { key: 'c', data: 'not base64' }], 'NS_E_USAGE'],
      [[fine, { key: 'c'.repeat(256), data: '' }], 'NS_E_USAGE'],
      [[fine, { key: '\ud800', data: '' }], 'NS_E_USAGE'],
      [Array.from({ length: 10_001 }, (_, i) => ({ key: String(i), data: '' })), 'NS_E_USAGE']
    ] as const)
      await expect(ada.jobs.add(job.id, chunks)).rejects.toMatchObject({ code })
    await expect(owner.jobs.add(job.id, [fine])).rejects.toMatchObject({ code: 'NS_E_FORBIDDEN' })
    await expect(ada.jobs.consume(job.id, 1)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
    await expect(ada.open({ name: 'refusals', app: newApp })).rejects.toMatchObject({ code: 'NS_E_CONFIG' })
    const otherParams = { name: 'refusals', app, params: { app: { n: 1 } } }
    await expect(ada.open(otherParams)).rejects.toMatchObject({ code: 'NS_E_CONFIG' })
    expect(await job.status()).toMatchObject({ chunks: { total: 1 }, open: { wanted: 0 } })
    await job.finish()
    expect(await job.wait()).toMatchObject({ outputs: 0, leftOut: { count: 1, ranges: [[0, 0]] } })
  })

  it('is found again only by a request for the same job', async () => {
    const same = { name: 'same', app, config: { replicas: 1, budget: '5', seed: 7, tolerance: 0.1 } }
    const job = await ada.open(same)
    const withConfig = (config: RunRequest['config']) => ({ ...same, config: { ...same.config, ...config } })
    const others = [
      ...[{ trust: 'local' } as const, { replicas: 2 }, { budget: '6' }, { taskTimeout: 9 }, { seed: 8 }].map(
        withConfig
      ),
      withConfig({ tolerance: undefined }),
      { ...same, assembler: 'concat' },
      { ...same, input: Buffer.from('more') }
    ]
    for (const other of others) await expect(ada.open(other)).rejects.toMatchObject({ code: 'NS_E_CONFIG' })
    expect((await ada.open(withConfig({ trust: 'open' }))).id).toBe(job.id)
    await job.update({ budget: '6', app: newApp })
    await expect(ada.open(withConfig({ budget: '6' }))).rejects.toMatchObject({ code: 'NS_E_CONFIG' })
    await expect(ada.open({ ...same, app: newApp })).rejects.toMatchObject({ code: 'NS_E_CONFIG' })
    for (const budget of ['6', undefined])
      expect((await ada.open({ ...withConfig({ budget }), app: newApp })).id).toBe(job.id)
    await job.abort()
  })

  it("is hidden from other members, who cannot add the owner's content either", async () => {
    const job = await owner.open({ name: 'private', app, input: Buffer.from('secret'), config: { replicas: 1 } })
    const [file] = (await job.next())?.files ?? []
    await expect(outcomesOf(ada.job(job.id))).rejects.toMatchObject({ code: 'NS_E_JOB_UNKNOWN' })
    const own = await open('private')
    expect(own.id).not.toBe(job.id)
    const stolen = [{ key: 'a', sha256: file?.sha256 }]
    await expect(ada.jobs.add(own.id, stolen)).rejects.toMatchObject({ code: 'NS_E_BLOB_MISSING' })
    expect(await job.add('secret', { key: 'data.bin' })).toMatchObject({ chunk: 0, isNew: false })
    await Promise.all([job.close(), own.close()])
  })

  it('reports a failed chunk, and runs it again with a new app', async () => {
    const job = await open('versions')
    await job.add('bad', { key: 'bad' })
    expect(await job.next()).toMatchObject({ kind: 'failed', key: 'bad', files: [] })
    await job.add('slow', { key: 'slow' })
    await expect.poll(async () => (await job.status()).chunks.active).toBe(1)
    const otherRules = await pushPython(network.api, 'app', script('new'), { manifest: { determinism: 'class' } })
    await expect(job.update({ app: otherRules })).rejects.toMatchObject({ code: 'NS_E_CONFIG' })
    expect(await job.update({ app: newApp })).toMatchObject({ app: 'test-app@2.0', earlierApps: [expect.any(String)] })
    await job.close()
    const outcomes = await outcomesOf(job, 1)
    expect(await Promise.all(outcomes.map(async it => `${it.app} ${await textOf(it)}`))).toEqual([
      'test-app@1.0 old slow',
      'test-app@2.0 new bad'
    ])
    expect((await checkedReceipt(job))?.decidedBy).toEqual([1, 1])
  })

  it('releases consumed results beyond the quota, but remembers their keys', async () => {
    const job = await open('long')
    const data = (key: number): string => String(key).repeat(QUOTA_BYTES / 5)
    // one at a time, so that the results come in the order of their keys
    for (let key = 0; key < 6; key++) {
      await job.add(data(key), { key: String(key) })
      await expect.poll(async () => (await job.status()).chunks.done).toBe(key + 1)
    }
    // only a paid result leaves
    await job.abort()
    await job.retry()
    expect(await job.status()).toMatchObject({ open: { released: 0 } })
    for (let key = 0; key < 3; key++) await job.next()
    await job.consume()
    await expect.poll(async () => (await job.status()).open?.released).toBe(3)
    expect(await job.add(data(0), { key: '0' })).toMatchObject({ isNew: false })
    await expect(outcomesOf(job, 0)).rejects.toMatchObject({ code: 'NS_E_JOB_STATE' })
    expect(await textOf(await job.next())).toBe(`old ${data(3)}`)
    await job.close()
    await expect(job.results()).rejects.toMatchObject({ code: 'NS_E_BLOB_MISSING' })
    expect(await job.status()).toMatchObject({ state: 'COMPLETED', outputs: 0 })
    const { isAssembled, files } = await job.partialResults()
    expect([isAssembled, files.map(({ name }) => name)]).toEqual([false, ['3/3/out', '4/4/out', '5/5/out']])
    expect((await checkedReceipt(job))?.statement).toMatchObject({ decided: 3, released: 3 })
  })
})

describe('any partitioned job', () => {
  it('finishes at the first result with the file, checks it, and can go on', async () => {
    const job = await run('a 42 slow c d', { until: '*.found' })
    const ended = await job.wait()
    expect(ended).toMatchObject({ found: 1, leftOut: { count: 3, ranges: [[2, 4]] }, canRetry: true })
    expect((await outcomesOf(job)).map(({ chunk, checked }) => [chunk, checked])).toEqual([
      [0, false],
      [1, true]
    ])
    expect((await job.results()).map(({ name }) => name)).toEqual(['answer.found', 'out'])
    await job.retry()
    expect(await job.wait()).toMatchObject({ chunks: { done: 5 } })
  })

  it('lets running tasks end before it finishes, if asked', async () => {
    const job = await run('slow a')
    const tasks = async (): Promise<unknown> => await ada.get(`/v1/computing/jobs/${job.id}/tasks`)
    await expect.poll(tasks).toMatchObject({ tasks: [{ state: 'RUNNING' }] })
    await job.finish('runs')
    expect(await job.wait()).toMatchObject({ outputs: 1, leftOut: { count: 1 } })
    expect(await job.finish()).toMatchObject({ state: 'COMPLETED' })
    await expect(ada.jobs.close(job.id)).rejects.toMatchObject({ code: 'NS_E_JOB_STATE' })
  })
})
