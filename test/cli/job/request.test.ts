import { once } from 'node:events'
import { rename, writeFile } from 'node:fs/promises'
import type { AddressInfo } from 'node:net'
import { basename, dirname, join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import type { Nightshift } from '../../../src/sdk/client/nightshift.ts'
import { requestOf } from '../../../src/sdk/jobs/run-request.ts'
import type { JobOptions } from '../../../src/sdk/jobs/options.ts'
import { prepareJob, uploadJob } from '../../../src/sdk/jobs/prepare-job.ts'
import { startService } from '../../data/sources/service.ts'
import { folder } from '../../support/folder.ts'
import { heapBytes } from '../../support/memory.ts'
import { TERMINAL } from '../../../src/cli/terminal.ts'
import { mockCoordinator } from '../../support/mock-coordinator.ts'
import { PROTOCOL_VERSION } from '../../../src/model/versions.ts'

const TEMPLATE = {
  id: 'hello',
  app: 'hello',
  partitioner: 'lines',
  assembler: 'passthrough',
  params: { partitioner: { count: 1000 }, app: { width: 3 }, assembler: {} }
}

const ACCEPTING = { post: async () => ({}) } as unknown as Nightshift

/** Its coordinator has every file already. */
function clientWithContent(post: (path: string, body: never) => Promise<object>): Nightshift {
  const within = () => ({ post: async () => ({ missing: [] }) })
  return { within, post } as unknown as Nightshift
}

it('omits URL passwords and signatures from the job name', async () => {
  const nameFor = async (input: string): Promise<unknown> =>
    (
      await uploadJob(
        TERMINAL,
        ACCEPTING,
        await prepareJob(TERMINAL, { app: 'a@1', input }),
        new AbortController().signal
      )
    ).name
  expect(await nameFor('https://example.org/logs/a.txt?sig=one/secret')).toBe('a@1 on a.txt')
  expect(await nameFor('https://me:secret@example.org')).toBe('a@1 on example.org')
})

describe('a job whose app has a template', () => {
  const app = async (): Promise<string> =>
    await folder({
      'manifest.json': { name: 'hello', version: '1.0', entrypoint: 'main.py', platform: 'python-wasm' },
      'app/main.py': 'pass\n',
      'template.json': TEMPLATE
    })

  it('takes defaults from the template', async () => {
    const { partitioner, params } = await prepareJob(TERMINAL, { app: await app(), param: ['partitioner.count=7'] })
    expect(partitioner).toBe('lines')
    expect(params).toEqual({ partitioner: { count: 7 }, app: { width: 3 }, assembler: {} })
  })

  it('is the same from the CLI and the SDK', async () => {
    const block = { version: '1.0', entrypoint: 'main.py', platform: 'python-wasm' }
    const params = { partitioner: { count: 1000 }, app: { width: 3, height: 4 } }
    const dir = await folder({
      'manifest.json': { ...block, name: 'hello' },
      'app/main.py': 'pass\n',
      'join/manifest.json': { ...block, name: 'join', type: 'assembler' },
      'join/app/main.py': 'pass\n',
      'template.json': { ...TEMPLATE, assembler: './join', params, config: { trust: 'private', retries: 2 } }
    })
    const post = async (_: string, body: { manifest?: { name: string } }) => ({ hash: body.manifest?.name })
    const client = clientWithContent(post)
    const typed = await prepareJob(TERMINAL, { app: dir, param: ['app.width=5', 'partitioner.size="8 MiB"'] })
    for (const job of [
      await uploadJob(TERMINAL, client, typed, new AbortController().signal),
      await requestOf(client, { app: dir, params: { app: { width: 5 }, partitioner: { size: '8 MiB' } } })
    ]) {
      expect(job).toMatchObject({ app: 'sha256:hello', partitioner: 'lines', assembler: 'sha256:join' })
      expect(job.params).toEqual({ app: { width: 5, height: 4 }, partitioner: { size: '8 MiB' }, assembler: {} })
      expect(job.config).toEqual({ trust: 'private', retries: 2 })
    }
  })

  it('does not allocate dense arrays for numeric parameter keys', async () => {
    const dir = await app()
    const list = Array.from({ length: 5000 }, () => ({ 1000: 0 }))
    await writeFile(join(dir, 'template.json'), JSON.stringify({ ...TEMPLATE, params: { app: { list } } }))
    const before = heapBytes()
    const { params } = await prepareJob(TERMINAL, { app: dir })
    expect(heapBytes() - before).toBeLessThan(20_000_000)
    expect(params.app).toEqual({ list })
  })

  it('ignores the data source and destination of an implicit template', async () => {
    const dir = await app()
    const place = { dataSourceDescriptor: 's3', params: { bucketName: 'x', endpoint: 'https://a.b', secretId: 'main' } }
    const template = { ...TEMPLATE, dataSource: place, dataDestination: place }
    await writeFile(join(dir, 'template.json'), JSON.stringify(template))
    expect(Object.keys((await prepareJob(TERMINAL, { app: dir })).template ?? {})).not.toContain('dataDestination')
    expect((await prepareJob(TERMINAL, { app: dir })).template?.dataSource).toBeUndefined()
    // An explicit template may set them, and the CLI reports it.
    const { fromTemplate } = await prepareJob(TERMINAL, { app: dir, template: join(dir, 'template.json') })
    expect(fromTemplate).toContain('input of s3://x/, result to s3://x/, cut by lines')
  })

  it('inherits the trust level unless overridden', async () => {
    const dir = await app()
    await writeFile(join(dir, 'template.json'), JSON.stringify({ ...TEMPLATE, config: { trust: 'private' } }))
    const client = clientWithContent(async () => ({ hash: '' }))
    const sent = async (trust?: 'open') =>
      (await uploadJob(TERMINAL, client, await prepareJob(TERMINAL, { app: dir, trust }), new AbortController().signal))
        .config
    expect(await sent()).toEqual({ trust: 'private' })
    expect(await sent('open')).toEqual({ trust: 'open' })
    expect((await prepareJob(TERMINAL, { app: dir })).fromTemplate).toContain('trust private')
    const { config } = await requestOf(client, { app: dir, config: { retries: 1 } })
    expect(config).toEqual({ trust: 'private', retries: 1 })
    const unset = await requestOf(client, { app: dir, config: { trust: undefined } })
    expect(unset.config).toEqual({ trust: 'private' })
  })

  it('inherits the isolation level', async () => {
    const [dir, config] = [await app(), { trust: 'private', isolation: 'namespaces' }]
    await writeFile(join(dir, 'template.json'), JSON.stringify({ ...TEMPLATE, config }))
    const client = clientWithContent(async () => ({ hash: '' }))
    const prepared = await prepareJob(TERMINAL, { app: dir })
    expect((await uploadJob(TERMINAL, client, prepared, new AbortController().signal)).config).toEqual(config)
  })

  it('takes budget and verification settings only from an explicit template', async () => {
    const dir = await app()
    const [template, config] = [join(dir, 'template.json'), { budget: '2', maxPrice: '0.1', replicas: 3 }]
    await writeFile(template, JSON.stringify({ ...TEMPLATE, config }))
    const client = clientWithContent(async () => ({ hash: '' }))
    const sent = async (options: JobOptions) =>
      (
        await uploadJob(
          TERMINAL,
          client,
          await prepareJob(TERMINAL, { app: dir, ...options }),
          new AbortController().signal
        )
      ).config
    expect(await sent({})).toEqual({})
    expect(await sent({ template })).toEqual(config)
    expect(await sent({ template, budget: '1', confidence: 99.9 })).toEqual({
      budget: '1',
      maxPrice: '0.1',
      confidence: 99.9
    })
    expect((await prepareJob(TERMINAL, { app: dir, template })).fromTemplate).toContain(
      'budget 2, maxPrice 0.1, replicas 3'
    )
  })

  it("prefers a stored template to a local file of that name or the app's template", async () => {
    const dir = await app()
    const theirs = JSON.stringify({ ...TEMPLATE, config: { trust: 'open' } })
    for (const name of ['template.json', 'nightly']) await writeFile(join(dir, name), theirs)
    const client = clientWithContent(async () => ({ hash: '' }))
    expect((await requestOf(client, { templateId: 'nightly', app: dir })).config).toEqual({})
    const before = process.cwd()
    process.chdir(dir)
    onTestFinished(() => process.chdir(before))
    await expect(prepareJob(TERMINAL, { template: 'nightly', data: dir })).rejects.toMatchObject({
      code: 'NS_E_NO_COORDINATOR'
    })
  })

  it('resolves name@version to the pushed app, not a local directory', async () => {
    const dir = await app()
    await rename(dir, `${dir}@1.0`)
    const before = process.cwd()
    process.chdir(dirname(dir))
    try {
      const tag = `${basename(dir)}@1.0`
      expect((await prepareJob(TERMINAL, { app: tag })).app).toBe(tag)
      expect((await prepareJob(TERMINAL, { app: `./${tag}` })).app).toMatchObject({ dir: `./${tag}` })
    } finally {
      process.chdir(before)
      await rename(`${dir}@1.0`, dir)
    }
  })

  it('resolves a hash to the pushed app, not a local directory', async () => {
    const [before, hash] = [process.cwd(), `sha256:${'0'.repeat(64)}`]
    const here = await folder()
    await rename(await app(), join(here, hash))
    process.chdir(here)
    onTestFinished(() => process.chdir(before))
    expect((await prepareJob(TERMINAL, { app: hash })).app).toBe(hash)
  })

  it('never resolves names in a stored template to local directories', async () => {
    const dir = await app()
    const theirs = { ...TEMPLATE, app: dir, partitioner: dir }
    const server = mockCoordinator((_, response) => response.end(JSON.stringify(theirs))).listen(0, '127.0.0.1')
    await once(server, 'listening')
    try {
      const { port } = server.address() as AddressInfo
      const data = await folder({ 'api.json': { url: `http://127.0.0.1:${port}`, token: 'token' } })
      expect(await prepareJob(TERMINAL, { template: 'theirs', data })).toMatchObject({ app: dir, partitioner: dir })
      expect(await prepareJob(TERMINAL, { template: 'theirs', data, app: dir })).toMatchObject({ app: { dir } })
    } finally {
      server.closeAllConnections()
      server.close()
    }
  })

  it("ignores a remote template's destination when run on a local cluster", async () => {
    const dataDestination = { dataSourceDescriptor: 's3', params: { bucketName: 'yours', endpoint: 'https://a.b' } }
    const { endpoint } = await startService((_, answer) =>
      answer.end(JSON.stringify({ ...TEMPLATE, dataDestination, protocol: PROTOCOL_VERSION }))
    )
    onTestFinished(() => void vi.unstubAllEnvs())
    vi.stubEnv('NIGHTSHIFT_CONFIG', await folder({ 'api.json': { url: endpoint, token: 'token' } }))
    for (const name of ['NIGHTSHIFT_DATA', 'NIGHTSHIFT_CLUSTER']) vi.stubEnv(name, await folder())
    const sent = async (runsHere: boolean) =>
      await uploadJob(
        TERMINAL,
        ACCEPTING,
        await prepareJob(TERMINAL, { template: 'a', runsHere }),
        new AbortController().signal
      )
    expect((await sent(false)).dataDestination).toEqual(dataDestination)
    const say = vi.spyOn(TERMINAL, 'say').mockReturnValue()
    expect((await sent(true)).dataDestination).toBeUndefined()
    expect(say).toHaveBeenCalledWith(expect.stringContaining(endpoint))
  })

  it("drops the template's partitioner parameters if the partitioner is overridden", async () => {
    const { partitioner, params } = await prepareJob(TERMINAL, {
      app: await app(),
      partitioner: 'rows',
      param: ['partitioner.size="8 MiB"']
    })
    expect(partitioner).toBe('rows')
    expect(params).toEqual({ partitioner: { size: '8 MiB' }, app: { width: 3 }, assembler: {} })
  })

  it("drops the template's line count if a chunk size is given", async () => {
    const dir = await app()
    const { params, fromTemplate } = await prepareJob(TERMINAL, { app: dir, param: ['partitioner.size="8 MiB"'] })
    expect(params.partitioner).toEqual({ size: '8 MiB' })
    expect(fromTemplate).toBe(`cut by lines, app: width 3: from ${join(dir, 'template.json')}`)
  })

  it('summarizes inherited values in one line, if there are any', async () => {
    const dir = await app()
    expect((await prepareJob(TERMINAL, { app: dir, param: ['app.width=4'] })).fromTemplate).toBe(
      `cut by lines, 1000 a chunk: from ${join(dir, 'template.json')}`
    )
    const typed = { app: dir, partitioner: 'rows', param: ['app.width=4'] }
    expect((await prepareJob(TERMINAL, typed)).fromTemplate).toBeUndefined()
  })
})
