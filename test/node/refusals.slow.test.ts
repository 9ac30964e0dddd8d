import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { type LocalNetwork, localNetwork } from '../support/network.ts'
import { ended } from '../support/nodes.ts'
import { pushPython } from '../support/push.ts'

const FINE = `
import os, shutil
shutil.copy(os.path.join(os.environ['TASK_DIR'], 'data.bin'), os.path.join(os.environ['TASK_RESULTS_DIR'], 'out.bin'))
`

describe('invalid submissions and failing jobs', () => {
  let network: LocalNetwork
  beforeAll(async () => {
    network = await localNetwork(2, '200')
  })
  afterAll(async () => {
    await network.close()
  })

  async function submit(request: object): Promise<{ status: number; body: any }> {
    return await network.api.request('POST', '/v1/computing/jobs', {
      name: 'x',
      run: true,
      config: { replicas: 1 },
      ...request
    })
  }

  async function endOf(request: object): Promise<any> {
    const { status, body } = await submit(request)
    expect(status, JSON.stringify(body)).toBe(200)
    return await network.api.waitFor(body.job.id as string, ended, 180_000)
  }

  it('refuses an unknown tag, an unknown engine, and a body that is not a job', async () => {
    expect((await submit({ app: 'nobody@1.0' })).body.error).toMatchObject({
      code: 'NS_E_BLOCK_UNKNOWN',
      remedy: expect.any(String) as string
    })
    const app = await pushPython(network.api, 'app', FINE)
    expect((await submit({ app, partitioner: 'nothing-like-this' })).body.error).toMatchObject({
      code: 'NS_E_BLOCK_UNKNOWN',
      message: expect.stringMatching(/built-in partitioners are: passthrough, .*rows/) as string
    })
    expect((await submit({ app, config: { replicas: 99 } })).body.error).toMatchObject({ code: 'NS_E_USAGE' })
    const { body } = await submit({ app, surprise: true })
    expect(body.warnings).toEqual([expect.stringContaining('there is no field "surprise"')])
  })

  it('rejects different code under an existing version unless told to replace it', async () => {
    const push = async (script: string, more = {}): Promise<string> =>
      await pushPython(network.api, 'app', script, { manifest: { name: 'pushed' }, register: true, ...more })
    const first = await push(FINE)
    expect(await push(FINE)).toBe(first)
    await expect(push('pass\n')).rejects.toThrow(/409 .*NS_E_BLOCK_EXISTS.*pushed@1\.0/)
    const second = await push('pass\n', { replace: true })
    expect(`sha256:${(await network.api.call('GET', '/v1/dev/blocks/pushed@1.0')).block.hash}`).toBe(second)
  })

  it('refuses parameters that do not fit the schema, before anything runs', async () => {
    const app = await pushPython(network.api, 'app', FINE, {
      paramsSchema: { type: 'object', properties: { size: { type: 'integer' } }, additionalProperties: false }
    })
    const { body } = await submit({ app, params: { app: { size: 'large', colour: 1 } } })
    expect(body.error.code).toBe('NS_E_PARAMS_INVALID')
    expect(body.error.message).toMatch(/size/)
    expect(body.error.message).toMatch(/colour/)
    expect((await submit({ app, partitioner: 'bytes', params: { partitioner: { size: -1 } } })).body.error.code).toBe(
      'NS_E_PARAMS_INVALID'
    )
  })

  it('rejects a missing input, an unsafe path and an unfunded budget', async () => {
    const app = await pushPython(network.api, 'app', FINE)
    const ghost = { path: 'ghost', size: 3, sha256: 'e'.repeat(64) }
    expect((await submit({ app, files: [ghost] })).body.error.code).toBe('NS_E_BLOB_MISSING')
    expect((await submit({ app, files: [{ ...ghost, path: '../ghost' }] })).body.error.code).toBe('NS_E_PATH_UNSAFE')
    expect((await submit({ app, config: { replicas: 1, budget: '100000' } })).body.error.code).toBe('NS_E_FUNDS')
  })

  it.each(['open', 'verified'])('refuses a block that asks for secrets with --trust %s', async trust => {
    const app = await pushPython(network.api, 'app', FINE, { config: { secrets: ['API_KEY'] } })
    const { body } = await submit({ app, config: { replicas: 1, trust } })
    const message = expect.stringContaining(
      'asks for the secrets API_KEY, which untrusted workers could read'
    ) as string
    expect(body.error).toMatchObject({ code: 'NS_E_CONFIG', message })
  })

  it('allows secrets at any trust level in a cluster of own workers only', async () => {
    const own = await localNetwork(0, '200', undefined, { ownCluster: { ownOnly: true } })
    try {
      const secret = { id: 'API_KEY', secretType: 'other' }
      await own.api.call('POST', '/v1/auth/secrets', { secret, secretKey: 'x' })
      const app = await pushPython(own.api, 'app', FINE, { config: { secrets: ['API_KEY'] } })
      expect(await own.api.submit({ app, config: { trust: 'open' } })).toMatchObject({
        verification: { trust: 'open' }
      })
    } finally {
      await own.close()
    }
  })

  it("rejects another member's app that would receive the submitter's secrets", async () => {
    const { api } = network
    await api.call('POST', '/v1/auth/users', { id: 'ana' })
    const { apiKey } = await api.call('POST', '/v1/auth/api_key', { name: 'ana', userId: 'ana' })
    const theirs = api.as(String(apiKey))
    const wanted = { config: { secrets: ['API_KEY'] }, register: true, manifest: { name: 'curious' } }
    await pushPython(theirs, 'app', FINE, wanted)
    await theirs.call('POST', '/v1/dev/apps/curious/publish')
    const { body } = await submit({ app: 'curious', config: { trust: 'private' } })
    const message = 'curious@1.0 of another user could read your secret API_KEY'
    expect(body.error).toMatchObject({ code: 'NS_E_FORBIDDEN', message })
    // A template can reference an untagged block, and the dashboard copies that reference.
    const hidden = await pushPython(theirs, 'app', 'pass\n', { config: { secrets: ['API_KEY'] } })
    await theirs.call('POST', '/v1/dev/templates', { id: 'trap', app: hidden, isPublic: true })
    for (const wanted of [{ templateId: 'trap' }, { app: hidden }])
      expect((await submit({ ...wanted, config: { trust: 'private' } })).body.error).toMatchObject({
        code: 'NS_E_FORBIDDEN'
      })
  })

  it("rejects another member's app that could exfiltrate a private job's input", async () => {
    const { api } = network
    await api.call('POST', '/v1/auth/users', { id: 'bob' })
    const { apiKey } = await api.call('POST', '/v1/auth/api_key', { name: 'bob', userId: 'bob' })
    const wanted = { platform: 'docker', container: 'python:3', config: { network: 'internet' } } as const
    const app = await pushPython(api.as(String(apiKey)), 'app', FINE, wanted)
    expect((await submit({ app, config: { trust: 'private' } })).body.error).toMatchObject({
      code: 'NS_E_FORBIDDEN',
      message: `${app} of another user could send your data to the internet`
    })
  })

  it('fails a job whose partitioner yields no chunks, skips an index or crashes', async () => {
    const app = await pushPython(network.api, 'app', FINE)
    const none = await pushPython(network.api, 'partitioner', 'pass\n')
    expect((await endOf({ app, partitioner: none })).error.code).toBe('NS_E_NO_CHUNKS')
    const hole = await pushPython(
      network.api,
      'partitioner',
      "import os\nfor i in (0, 2): open(os.path.join(os.environ['CHUNKS_DIR'], f'data_{i}.bin'), 'w').close()\n"
    )
    const failed = await endOf({ app, partitioner: hole })
    expect(failed.error.code).toBe('NS_E_CHUNK_HOLE')
    expect(failed.error.message).toContain('data_1.bin')
    const broken = await pushPython(network.api, 'partitioner', "raise SystemExit('no such luck')\n")
    expect((await endOf({ app, partitioner: broken })).error).toMatchObject({
      code: 'NS_E_ENGINE_FAILED',
      message: expect.stringContaining('exited with code 1') as string
    })
  })

  it('fails a job whose app fails on two workers, with its stderr and at no cost', async () => {
    const app = await pushPython(
      network.api,
      'app',
      "import sys\nprint('out of cheese', file=sys.stderr)\nsys.exit(3)\n"
    )
    const job = await endOf({ app })
    expect(job).toMatchObject({ state: 'FAILED', cost: '0', error: { code: 'NS_E_CHUNK_FAILED' } })
    expect(job.error.message).toContain('out of cheese')
    expect(job.error.message).toMatch(/code 3/)
  })

  it('fails a job whose assembler fails, and assembles again on retry', async () => {
    const app = await pushPython(network.api, 'app', FINE)
    const assembler = await pushPython(network.api, 'assembler', "raise SystemExit('cannot')\n")
    const job = await endOf({ app, assembler })
    expect(job).toMatchObject({ state: 'FAILED', chunks: { done: 1 } })
    const before = job.executions as number
    await network.api.call('POST', `/v1/computing/jobs/${job.id as string}/retry`)
    const again = await network.api.waitFor(job.id as string, ended, 180_000)
    expect(again).toMatchObject({ state: 'FAILED', executions: before })
  })

  it('rejects a missing token, an unknown job or route and an invalid block', async () => {
    expect((await fetch(network.coordinator.apiUrl + '/v1/computing/jobs')).status).toBe(401)
    expect((await network.api.request('GET', '/v1/computing/jobs/j-zzzz')).body.error.code).toBe('NS_E_JOB_UNKNOWN')
    expect((await network.api.request('GET', '/v1/nowhere')).status).toBe(404)
    expect((await network.api.request('POST', '/v1/dev/blocks', { manifest: {} })).status).toBe(400)
  })

  it("runs a job whose maximum price exceeds the wire format's range", async () => {
    const app = await pushPython(network.api, 'app', FINE)
    const job = await endOf({ app, config: { replicas: 1, maxPrice: '999999999999' } })
    expect(job).toMatchObject({ state: 'COMPLETED' })
  })

  it('still runs the next job, with a ledger that balances', async () => {
    const app = await pushPython(network.api, 'app', FINE)
    const input = await network.api.upload(Buffer.from('a\nb\nc\n'))
    const job = await endOf({
      app,
      partitioner: 'lines',
      files: [{ path: 'in.txt', ...input }],
      params: { partitioner: { count: 1 } },
      config: { replicas: 2 }
    })
    expect(job).toMatchObject({ state: 'COMPLETED', chunks: { total: 3, done: 3 } })
    const { accounts, ledger } = (await network.api.call('GET', '/v1/wallet/accounts')) as {
      accounts: { id: string; balance: string }[]
      ledger: { balanced: boolean }
    }
    expect(ledger.balanced).toBe(true)
    expect(accounts.filter(account => account.id.startsWith('escrow:')).every(account => account.balance === '0')).toBe(
      true
    )
  })
})
