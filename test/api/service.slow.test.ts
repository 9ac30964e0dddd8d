import { createHash } from 'node:crypto'
import { mkdir, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { pack } from 'tar-stream'
import { toString } from 'uint8arrays/to-string'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { connect } from '../../src/sdk/client/connect.ts'
import { readEndpoint } from '../../src/api/endpoint.ts'
import { CHUNK_STEPS } from '../../src/model/states.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'

interface PublishedJob {
  readonly id: string
  readonly name: string
  readonly state: string
  readonly stateTimestamps: Readonly<Record<string, string>>
  readonly createdAt: string
  readonly startedAt: string
  readonly endedAt: string
  readonly dataSource: { readonly params: { readonly tempUrl: string } }
  readonly run: object | null
}

/** A client written from ByteNite's documentation alone. */
class PublishedClient {
  token = ''
  readonly #url: string

  constructor(url: string) {
    this.#url = url
  }

  async call<T>(method: string, path: string, body?: unknown): Promise<{ readonly status: number; readonly body: T }> {
    const response = await fetch(`${this.#url}/v1${path}`, {
      method,
      headers: { authorization: this.token, ...(body === undefined ? {} : { 'content-type': 'application/json' }) },
      ...(body === undefined ? {} : { body: JSON.stringify(body) })
    })
    return { status: response.status, body: (await response.json()) as T }
  }

  async finished(id: string): Promise<PublishedJob> {
    return await vi.waitFor(
      async () => {
        const { job } = (await this.call<{ job: PublishedJob }>('GET', `/customer/jobs/${id}`)).body
        expect(job.state, JSON.stringify(job.run)).toMatch(/COMPLETE|FAILED/)
        return job
      },
      { timeout: 120_000, interval: 100 }
    )
  }
}

const MANIFEST = { name: 'upper', version: '0.1', platform: 'python-wasm', entrypoint: 'main.py' }
const MAIN = `import os
text = open(os.path.join(os.environ['TASK_DIR'], 'data.bin')).read()
open(os.path.join(os.environ['TASK_RESULTS_DIR'], 'upper.txt'), 'w').write(text.upper())`

/** A ByteNite-style app that uppercases its input, as a base64 tar. */
async function appArchive(main = MAIN): Promise<string> {
  const tar = pack()
  tar.entry({ name: 'manifest.json' }, JSON.stringify(MANIFEST))
  tar.entry({ name: 'app/main.py' }, main)
  tar.entry({ name: 'template.json' }, JSON.stringify({ id: 'upper', app: 'upper@0.1' }))
  tar.finalize()
  const parts: Uint8Array[] = []
  for await (const part of tar) parts.push(part as Uint8Array)
  return Buffer.concat(parts).toString('base64')
}

describe('the ByteNite API', () => {
  let network: LocalNetwork
  let client: PublishedClient
  beforeAll(async () => {
    network = await localNetwork(1)
    client = new PublishedClient(network.coordinator.apiUrl)
    const local = await readEndpoint(join(network.dir, 'coordinator'))
    client.token = local?.token ?? ''
    const made = await client.call<{ apiKey: string }>('POST', '/auth/api_key', { name: 'test' })
    expect(made.status).toBe(200)
    const signedIn = await client.call<{ token: string }>('POST', '/auth/access_token', { apiKey: made.body.apiKey })
    expect(signedIn.body).toMatchObject({ expiresIn: '3600' })
    client.token = signedIn.body.token
    const pushed = await client.call('POST', '/dev/apps', { data: await appArchive() })
    expect(pushed.body).toMatchObject({ name: 'upper', version: '0.1', status: 'active' })
  })
  afterAll(async () => {
    await network.close()
  })

  it('replaces an app when its version is pushed again', async () => {
    const hashOfApp = async () =>
      (await client.call<{ block: { hash: string } }>('GET', '/dev/blocks/upper')).body.block.hash
    const before = await hashOfApp()
    const pushed = await client.call('POST', '/dev/apps', { data: await appArchive(`${MAIN}\n# changed`) })
    expect(pushed).toMatchObject({ status: 200, body: { name: 'upper', version: '0.1' } })
    expect(await hashOfApp()).not.toBe(before)
  })

  it.each([
    ['dataSource', { dataSourceDescriptor: 'S3bucket' }, '"S3bucket" is not a known storage type'],
    ['dataSource', { dataSourceDescriptor: 's3', params: { bucket: 'a' } }, 's3 needs the parameter "bucketName"'],
    ['dataSource', { dataSourceDescriptor: 'bucket' }, 'the temporary bucket takes results'],
    ['dataDestination', { dataSourceDescriptor: 'url', params: { url: 'https://example.org/' } }, 'cannot be written']
  ])('rejects an invalid %s at submission: %j', async (field, place, message) => {
    const made = await client.call('POST', '/computing/jobs', { app: 'upper', run: true, [field]: place })
    expect(made).toMatchObject({
      status: 400,
      body: { error: { code: 'NS_E_CONFIG', message: expect.stringContaining(message), remedy: expect.any(String) } }
    })
  })

  it('runs a job on an uploaded file and serves its results through signed URLs', async () => {
    const made = await client.call<{ job: PublishedJob }>('POST', '/customer/jobs', {
      template_id: 'upper',
      name: 'one',
      data_source: { dataSourceDescriptor: 'file', params: { '@type': 'type.googleapis.com/x.LocalFileDataSource' } },
      data_destination: { dataSourceDescriptor: 'bucket' }
    })
    expect(made).toMatchObject({ status: 200, body: { job: { state: 'JOB_STATE_NEW', templateId: 'upper' } } })
    const { id, dataSource } = made.body.job
    const early = await client.call('GET', `/customer/jobs/${id}/results`)
    expect(early).toMatchObject({ status: 400, body: { message: expect.stringContaining('not yet been completed') } })
    const put = await fetch(dataSource.params.tempUrl, {
      method: 'PUT',
      body: 'hello',
      headers: { 'content-disposition': 'attachment' }
    })
    expect(put.status).toBe(200)
    await client.call('PATCH', `/customer/jobs/${id}/uploadcompleted`)
    const renamed = await client.call('PATCH', `/customer/jobs/${id}/jobname`, { name: 'two', user: 'somebody-else' })
    expect(renamed.body).toMatchObject({ job: { name: 'two' }, templateInfo: { owner: 'local' } })
    const run = await client.call('POST', `/customer/jobs/${id}/run`, {
      config: { taskTimeout: '60', isTestJob: false }
    })
    expect(run.body).toEqual({ ok: true, requestId: '', message: '', error: null })
    const ended = await client.finished(id)
    expect(ended).toMatchObject({ state: 'JOB_STATE_COMPLETE', errorMessage: '' })
    expect((await fetch(dataSource.params.tempUrl, { method: 'PUT', body: 'late' })).status).not.toBe(200)
    await vi.waitFor(async () => expect(await readdir(join(network.dir, 'coordinator/uploads'))).toEqual([]))
    const times = [
      'NEW',
      'STARTED',
      'PARTITIONING',
      'PARTITIONED',
      'TASKS_COMPLETED',
      'MERGING',
      'DOWNLOADING',
      'COMPLETE'
    ]
    const passed = times.map(state => ended.stateTimestamps[`JOB_STATE_${state}`])
    expect(passed).toEqual(passed.toSorted())
    expect(passed).toEqual([ended.createdAt, ended.startedAt, ...Array(5).fill(expect.any(String)), ended.endedAt])
    const { results, archive } = (
      await client.call<{ results: { link: string }[]; archive: string }>('GET', `/customer/jobs/${id}/results`)
    ).body
    const link = results[0]?.link ?? ''
    expect(await (await fetch(link)).text()).toBe('HELLO')
    expect((await fetch(link.replace('upper.txt', 'other.txt'))).status).toBe(401)
    const zip = Buffer.from(await (await fetch(archive)).arrayBuffer())
    expect(zip.toString('latin1')).toMatch(/^PK.*upper\.txt/s)
    expect((await fetch(archive.replace(id, 'j-aaaaaaaaaaaaaaaa'))).status).toBe(401)
  })

  it('nets the transactions of each job to its cost', async () => {
    const { api } = network
    const { job } = await api.call('POST', '/v1/computing/jobs', { app: 'upper', run: true })
    const id = String(job.id)
    await client.finished(id)
    const cost = Number((await api.call('GET', `/v1/computing/jobs/${id}`)).job.paymentAmount)
    const { totalBalance: balance } = await api.call('GET', '/v1/wallet/balance')
    expect(cost).toBeGreaterThan(0)
    expect(await api.call('POST', '/v1/wallet/transactions/filter', { jobId: id, net: true })).toMatchObject({
      data: [{ transactionType: 'payment', amount: expect.closeTo(cost, 8), balance }]
    })
    const { data } = await api.call('GET', '/v1/wallet/transactions?net=true&orderBy=createdAt')
    expect(data[0]).toMatchObject({ transactionType: 'topup', balance: expect.closeTo(1000, 7) })
    expect(await api.call('GET', '/v1/wallet/transactions/csv')).toContain(',refund,')
    expect(await api.call('GET', '/v1/wallet/transactions/csv?net=true')).not.toContain(',refund,')
  })

  it('runs a job from file to result through the client library', async () => {
    const nightshift = await connect({ url: network.coordinator.apiUrl, key: client.token })
    const folder = join(network.dir, 'upper')
    await mkdir(join(folder, 'app'), { recursive: true })
    await writeFile(join(folder, 'manifest.json'), JSON.stringify(MANIFEST))
    await writeFile(join(folder, 'app/main.py'), MAIN)
    await writeFile(join(network.dir, 'words.txt'), 'a\nb\nc\n')

    const job = await nightshift.run({
      app: folder,
      input: join(network.dir, 'words.txt'),
      partitioner: 'lines',
      params: { partitioner: { count: 2 } },
      assembler: 'concat'
    })
    const [file] = await job.results()
    expect(await file?.text()).toBe('A\nB\nC\n')
    expect(await job.status()).toMatchObject({ state: 'COMPLETED', name: 'upper', chunks: { total: 2 } })

    const broken = await nightshift.run({ app: 'upper@0.1', input: Buffer.from([0xff]), config: { retries: 0 } })
    await expect(broken.results()).rejects.toMatchObject({
      code: 'NS_E_CHUNK_FAILED',
      remedy: expect.any(String) as string
    })
    await expect(nightshift.run({ app: 'nothing@1.0' })).rejects.toMatchObject({ code: 'NS_E_BLOCK_UNKNOWN' })
  })

  it('deduplicates by idempotency key and warns about unknown fields', async () => {
    // Knowing the user and the key must not be enough to squat the job id.
    const guessed = toString(createHash('sha256').update('local\ntonight').digest().subarray(0, 10), 'base32')
    const other = new PublishedClient(network.coordinator.apiUrl)
    await client.call('POST', '/auth/users', { id: 'eve' })
    other.token = (
      await client.call<{ apiKey: string }>('POST', '/auth/api_key', { name: 'eve', userId: 'eve' })
    ).body.apiKey
    expect((await other.call('POST', '/computing/jobs', { jobId: `j-${guessed}`, app: 'upper' })).status).toBe(200)
    const send = async (): Promise<any> => {
      const response = await fetch(`${network.coordinator.apiUrl}/v1/computing/jobs`, {
        method: 'POST',
        headers: { authorization: client.token, 'content-type': 'application/json', 'idempotency-key': 'tonight' },
        body: JSON.stringify({ templateId: 'upper', config: { budgte: 1 } })
      })
      return await response.json()
    }
    const first = await send()
    expect(first.job.id).not.toBe(`j-${guessed}`)
    expect(first.warnings).toEqual(['there is no field "config.budgte", did you mean "budget"?'])
    expect((await send()).job.id).toBe(first.job.id)
  })

  it('makes a published app visible but read-only to other users', async () => {
    const other = new PublishedClient(network.coordinator.apiUrl)
    await client.call('POST', '/auth/users', { id: 'ana' })
    other.token = (
      await client.call<{ apiKey: string }>('POST', '/auth/api_key', { name: 'ana', userId: 'ana' })
    ).body.apiKey
    const plan = async (): Promise<number> =>
      (await other.call('POST', '/computing/jobs/plan', { app: 'upper' })).status
    expect((await other.call('GET', '/dev/apps/upper')).status).toBe(404)
    expect(await plan()).toBe(404)
    await client.call('POST', '/dev/apps/upper/publish')
    expect((await other.call('GET', '/dev/apps/upper')).body).toMatchObject({ app: { owner: 'local', isPublic: true } })
    expect(await plan()).toBe(200)
    for (const [method, path] of [
      ['POST', '/dev/apps/upper/deactivate'],
      ['DELETE', '/dev/apps/upper']
    ] as const)
      expect((await other.call(method, path)).status).toBe(403)
    expect((await other.call('POST', '/dev/apps', { data: await appArchive() })).status).toBe(403)
  })

  it('streams job and task events to authorized users in the requested format', async () => {
    await client.call('POST', '/auth/users', { id: 'bo' })
    const { apiKey } = (await client.call<{ apiKey: string }>('POST', '/auth/api_key', { name: 'bo', userId: 'bo' }))
      .body
    const end = new AbortController()
    const told = { events: '', lines: '', stranger: '' }
    const watch = async (reader: keyof typeof told, authorization: string, accept: string): Promise<void> => {
      const headers = { authorization, accept }
      const { body } = await fetch(`${network.coordinator.apiUrl}/v1/computing/events`, { headers, signal: end.signal })
      const parts = body?.pipeThrough(new TextDecoderStream()).getReader()
      for (let part = await parts?.read(); part?.done === false; part = await parts?.read()) told[reader] += part.value
    }
    const watching = [
      watch('events', client.token, 'text/event-stream'),
      watch('lines', client.token, '*/*'),
      watch('stranger', apiKey, 'text/event-stream')
    ]
    const { id } = (await client.call<{ job: PublishedJob }>('POST', '/computing/jobs', { app: 'upper', run: true }))
      .body.job
    await vi.waitFor(
      () => {
        for (const text of [told.events, told.lines]) expect(text).toMatch(/"state":"JOB_STATE_COMPLETE"/)
      },
      { timeout: 60_000, interval: 50 }
    )
    end.abort()
    await Promise.allSettled(watching)
    const about = told.lines.split('\n').flatMap(line => {
      if (line === '') return []
      const { result } = JSON.parse(line) as { result: { data: { id: string; jobId?: string } } }
      return [result.data.jobId ?? result.data.id]
    })
    expect(new Set(about)).toEqual(new Set([id]))
    expect(told.events).toMatch(/^event: job\ndata: \{"result":/m)
    expect(told.events).toMatch(/event: task\ndata: /)
    expect(told.stranger).toBe(': still here\n\n')
  })

  it('streams chunk progress and list changes to early and late subscribers', async () => {
    const end = new AbortController()
    /** Tracks the step of each chunk from live events, as the dashboard does. */
    const open = (id: string) => {
      const steps: number[] = []
      let lists = 0
      const follow = async (): Promise<void> => {
        const { body } = await fetch(`${network.coordinator.apiUrl}/v1/computing/live?job=${id}`, {
          headers: { authorization: client.token },
          signal: end.signal
        })
        const reader = body?.pipeThrough(new TextDecoderStream()).getReader()
        let text = ''
        for (let part = await reader?.read(); part?.done === false; part = await reader?.read()) {
          const events = (text + part.value).split('\n\n')
          text = events.pop() ?? ''
          for (const event of events) {
            if (event.startsWith('event: lists')) lists++
            if (!event.startsWith('event: chunks')) continue
            const { all, changes = [] } = JSON.parse(event.split('data: ')[1] ?? '') as {
              all?: string
              changes?: number[]
            }
            if (all !== undefined) steps.splice(0, Infinity, ...Buffer.from(all, 'base64'))
            for (let i = 0; i < changes.length; i += 2) steps[changes[i] ?? 0] = changes[i + 1] ?? 0
          }
        }
      }
      return { steps, lists: () => lists, done: follow() }
    }
    const job = {
      app: 'upper',
      partitioner: 'replicate',
      params: { partitioner: { n: 4 } },
      config: { replicas: 1 },
      run: true
    }
    const { id } = (await client.call<{ job: PublishedJob }>('POST', '/computing/jobs', job)).body.job
    const first = open(id)
    const done = CHUNK_STEPS.indexOf('done')
    await vi.waitFor(
      () => {
        expect(first.steps).toContain(done)
      },
      { timeout: 60_000, interval: 20 }
    )
    const second = open(id)
    await client.finished(id)
    await vi.waitFor(() => {
      for (const { steps } of [first, second]) expect(steps).toEqual(Array(4).fill(done))
    })
    const changeLists = async (method: string, path: string, body?: object): Promise<string> => {
      const before = [first, second].map(({ lists }) => lists())
      const { job } = (await client.call<{ job?: PublishedJob }>(method, path, body)).body
      await vi.waitFor(() => {
        for (const [i, { lists }] of [first, second].entries()) expect(lists()).toBeGreaterThan(before[i] ?? 0)
      })
      return job?.id ?? ''
    }
    await changeLists('DELETE', `/computing/jobs/${id}`)
    const draft = await changeLists('POST', '/computing/jobs', { app: 'upper' })
    await changeLists('DELETE', `/computing/jobs/${draft}`)
    end.abort()
    await Promise.allSettled([first.done, second.done])
  })

  it('lists built-in engines with their help text', async () => {
    const { engines } = (await client.call<{ engines: object[] }>('GET', '/dev/engines?limit=1000')).body
    const lines = { id: 'lines', type: 'partitioner', platform: 'builtin', help: expect.any(String) as string }
    expect(engines).toContainEqual(expect.objectContaining(lines))
    expect((await client.call('GET', '/dev/engines/lines')).body).toMatchObject(lines)
  })

  it('sorts job lists and lists running tasks', async () => {
    const names = async (orderBy: string): Promise<readonly string[]> => {
      const { data } = (await client.call<{ data: PublishedJob[] }>('GET', `/computing/jobs?orderBy=${orderBy}`)).body
      return data.map(({ name }) => name).filter(name => name.startsWith('sorted'))
    }
    for (const name of ['sorted b', 'sorted c', 'sorted a'])
      await client.call('POST', '/computing/jobs', { app: 'upper', name })
    expect(await names('')).toEqual(['sorted a', 'sorted c', 'sorted b'])
    expect(await names('created_at')).toEqual(['sorted b', 'sorted c', 'sorted a'])
    expect(await names('state,%20name%20desc')).toEqual(['sorted c', 'sorted b', 'sorted a'])
    const filter = { text: 'Sorted', orderBy: '-name', pagination: { limit: 1 } }
    expect((await client.call('POST', '/computing/jobs/filter', filter)).body).toMatchObject({
      pagination: { total: 3, hasNext: true },
      data: [{ name: 'sorted c' }]
    })
    expect(await client.call('GET', '/computing/jobs?orderBy=colour')).toMatchObject({
      status: 400,
      body: { error: { message: 'this list cannot be ordered by "colour"' } }
    })
    expect((await client.call('POST', '/customer/jobs/runningTasks')).body).toMatchObject({
      pagination: { total: 0 },
      tasks: []
    })
  })

  it('redeems a coupon once and records the transaction', async () => {
    await client.call('PUT', '/wallet/exchange_rate', { currency: 'usd', price: 0.05 })
    expect((await client.call('GET', '/wallet/exchange_rate?currencyAmount=10')).body).toEqual({
      currency: 'USD',
      currencyAmount: 10,
      exchangeRate: 20,
      amount: 200
    })
    const { code } = (await client.call<{ code: string }>('POST', '/wallet/coupons', { amount: '25' })).body
    const before = (await client.call<{ totalBalance: number }>('GET', '/wallet/balance')).body.totalBalance
    for (const _ of [1, 2])
      expect((await client.call('POST', '/wallet/redeem_coupon', { code })).body).toMatchObject({ amount: 25 })
    const { data } = (await client.call<{ data: object[] }>('GET', '/wallet/transactions?limit=1')).body
    expect(data).toMatchObject([
      { transactionType: 'coupon', amount: 25, balance: expect.closeTo(before + 25, 6) as number }
    ])
    expect((await client.call('POST', '/wallet/redeem_coupon', { code: 'WRONG' })).body).toMatchObject({
      error: { code: 'NS_E_COUPON' }
    })
  })
})
