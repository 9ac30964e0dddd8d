import { once } from 'node:events'
import { rename, writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { basename, dirname, join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import type { Nightshift } from '../../src/sdk/client/nightshift.ts'
import { requestOf } from '../../src/sdk/jobs/run-request.ts'
import type { JobOptions } from '../../src/sdk/jobs/options.ts'
import { prepareJob, uploadJob } from '../../src/sdk/jobs/prepare-job.ts'
import { startService } from '../sources/service.ts'
import { folder } from '../support/folder.ts'
import { heapBytes } from '../support/memory.ts'
import { TERMINAL } from '../../src/cli/terminal.ts'

const TEMPLATE = {
  id: 'hello',
  app: 'hello',
  partitioner: 'lines',
  assembler: 'passthrough',
  params: { partitioner: { count: 1000 }, app: { width: 3 }, assembler: {} }
}

it('the name of a job, which its receipt shows, has no password or signature of an address', async () => {
  const nameFor = async (input: string): Promise<unknown> =>
    (
      await uploadJob(
        TERMINAL,
        {} as Nightshift,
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

  it('takes from it what the command line leaves out', async () => {
    const { partitioner, params } = await prepareJob(TERMINAL, { app: await app(), param: ['partitioner.count=7'] })
    expect(partitioner).toBe('lines')
    expect(params).toEqual({ partitioner: { count: 7 }, app: { width: 3 }, assembler: {} })
  })

  it('is the same job from the command line and from a program', async () => {
    const block = { version: '1.0', entrypoint: 'main.py', platform: 'python-wasm' }
    const params = { partitioner: { count: 1000 }, app: { width: 3, height: 4 } }
    const dir = await folder({
      'manifest.json': { ...block, name: 'hello' },
      'app/main.py': 'pass\n',
      'join/manifest.json': { ...block, name: 'join', type: 'assembler' },
      'join/app/main.py': 'pass\n',
      'template.json': { ...TEMPLATE, assembler: './join', params, config: { trust: 'private', retries: 2 } }
    })
    const post = async (_: string, body: { manifest: { name: string } }) => ({ hash: body.manifest.name })
    const client = { hasContent: async () => true, post } as unknown as Nightshift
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

  it('takes no room for all numbers below one that is a name in its parameters', async () => {
    const dir = await app()
    const list = Array.from({ length: 5000 }, () => ({ 1000: 0 }))
    await writeFile(join(dir, 'template.json'), JSON.stringify({ ...TEMPLATE, params: { app: { list } } }))
    const before = heapBytes()
    const { params } = await prepareJob(TERMINAL, { app: dir })
    expect(heapBytes() - before).toBeLessThan(20_000_000)
    expect(params.app).toEqual({ list })
  })

  it('does not have its results or secrets sent to a place that its template names', async () => {
    const dir = await app()
    const place = { dataSourceDescriptor: 's3', params: { bucketName: 'x', endpoint: 'https://a.b', secretId: 'main' } }
    const template = { ...TEMPLATE, dataSource: place, dataDestination: place }
    await writeFile(join(dir, 'template.json'), JSON.stringify(template))
    expect(Object.keys((await prepareJob(TERMINAL, { app: dir })).template ?? {})).not.toContain('dataDestination')
    expect((await prepareJob(TERMINAL, { app: dir })).template?.dataSource).toBeUndefined()
    // one that is named may do so, and that is said
    const { fromTemplate } = await prepareJob(TERMINAL, { app: dir, template: join(dir, 'template.json') })
    expect(fromTemplate).toContain('input of s3://x/, result to s3://x/, cut by lines')
  })

  it('stays on the machines that its template allows', async () => {
    const dir = await app()
    await writeFile(join(dir, 'template.json'), JSON.stringify({ ...TEMPLATE, config: { trust: 'private' } }))
    const client = { hasContent: async () => true, post: async () => ({ hash: '' }) } as unknown as Nightshift
    const sent = async (trust?: string) =>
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

  it('asks for the sandbox that its template asks for', async () => {
    const [dir, config] = [await app(), { trust: 'private', isolation: 'namespaces' }]
    await writeFile(join(dir, 'template.json'), JSON.stringify({ ...TEMPLATE, config }))
    const client = { hasContent: async () => true, post: async () => ({ hash: '' }) } as unknown as Nightshift
    const prepared = await prepareJob(TERMINAL, { app: dir })
    expect((await uploadJob(TERMINAL, client, prepared, new AbortController().signal)).config).toEqual(config)
  })

  it('keeps to the budget and the checks of a template that is named, and of no other', async () => {
    const dir = await app()
    const [template, config] = [join(dir, 'template.json'), { budget: '2', maxPrice: '0.1', replicas: 3 }]
    await writeFile(template, JSON.stringify({ ...TEMPLATE, config }))
    const client = { hasContent: async () => true, post: async () => ({ hash: '' }) } as unknown as Nightshift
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

  it('is run as the stored template says that is named, whatever lies here or in the app', async () => {
    const dir = await app()
    const theirs = JSON.stringify({ ...TEMPLATE, config: { trust: 'open' } })
    for (const name of ['template.json', 'nightly']) await writeFile(join(dir, name), theirs)
    const client = { hasContent: async () => true, post: async () => ({ hash: '' }) } as unknown as Nightshift
    expect((await requestOf(client, { templateId: 'nightly', app: dir })).config).toEqual({})
    const before = process.cwd()
    process.chdir(dir)
    onTestFinished(() => process.chdir(before))
    await expect(prepareJob(TERMINAL, { template: 'nightly', data: dir })).rejects.toMatchObject({
      code: 'NS_E_NO_COORDINATOR'
    })
  })

  it('is the one that was pushed where its version is named, whatever folder lies here', async () => {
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

  it('is the one of its hash, whatever folder lies here', async () => {
    const [before, hash] = [process.cwd(), `sha256:${'0'.repeat(64)}`]
    const here = await folder()
    await rename(await app(), join(here, hash))
    process.chdir(here)
    onTestFinished(() => process.chdir(before))
    expect((await prepareJob(TERMINAL, { app: hash })).app).toBe(hash)
  })

  it('is no folder of this machine where a template of the coordinator names it', async () => {
    const dir = await app()
    const theirs = { ...TEMPLATE, app: dir, partitioner: dir }
    const server = createServer((_, response) => response.end(JSON.stringify(theirs))).listen(0, '127.0.0.1')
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

  it('sends no result from a cluster of this machine to where a coordinator elsewhere says', async () => {
    const dataDestination = { dataSourceDescriptor: 's3', params: { bucketName: 'yours', endpoint: 'https://a.b' } }
    const { endpoint } = await startService((_, answer) => answer.end(JSON.stringify({ ...TEMPLATE, dataDestination })))
    onTestFinished(() => void vi.unstubAllEnvs())
    vi.stubEnv('NIGHTSHIFT_CONFIG', await folder({ 'api.json': { url: endpoint, token: 'token' } }))
    for (const name of ['NIGHTSHIFT_DATA', 'NIGHTSHIFT_CLUSTER']) vi.stubEnv(name, await folder())
    const sent = async (runsHere: boolean) =>
      await uploadJob(
        TERMINAL,
        {} as Nightshift,
        await prepareJob(TERMINAL, { template: 'a', runsHere }),
        new AbortController().signal
      )
    expect((await sent(false)).dataDestination).toEqual(dataDestination)
    expect((await sent(true)).dataDestination).toBeUndefined()
  })

  it('does not give the parameters of its partitioner to another one', async () => {
    const { partitioner, params } = await prepareJob(TERMINAL, {
      app: await app(),
      partitioner: 'rows',
      param: ['partitioner.size="8 MiB"']
    })
    expect(partitioner).toBe('rows')
    expect(params).toEqual({ partitioner: { size: '8 MiB' }, app: { width: 3 }, assembler: {} })
  })

  it('does not limit the size that was typed by a number of lines that was not', async () => {
    const dir = await app()
    const { params, fromTemplate } = await prepareJob(TERMINAL, { app: dir, param: ['partitioner.size="8 MiB"'] })
    expect(params.partitioner).toEqual({ size: '8 MiB' })
    expect(fromTemplate).toBe(`cut by lines, app: width 3: from ${join(dir, 'template.json')}`)
  })

  it('says in one line what came from the template, and nothing when all was typed', async () => {
    const dir = await app()
    expect((await prepareJob(TERMINAL, { app: dir, param: ['app.width=4'] })).fromTemplate).toBe(
      `cut by lines, 1000 a chunk: from ${join(dir, 'template.json')}`
    )
    const typed = { app: dir, partitioner: 'rows', param: ['app.width=4'] }
    expect((await prepareJob(TERMINAL, typed)).fromTemplate).toBeUndefined()
  })
})
