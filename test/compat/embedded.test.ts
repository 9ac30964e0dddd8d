import { readFile, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { programFor } from '../../src/cli/program.ts'
import { createLogger, type ServedCoordinator, type ServedOptions, startCoordinator } from '../../src/index.ts'
import { until } from '../support/command.ts'
import { folder, removeFolders } from '../support/folder.ts'
import { Api } from '../support/nodes.ts'

describe('a program written for 7e27023', () => {
  let options: ServedOptions
  let coordinator: ServedCoordinator
  let api: Api

  beforeAll(async () => {
    options = {
      dataDir: join(await folder(), 'data'),
      listen: ['/ip4/127.0.0.1/tcp/0'],
      peers: [],
      mdns: false,
      profile: 'local',
      openingBalance: '25',
      trusted: [],
      apiHost: '127.0.0.1',
      apiPort: 0,
      log: createLogger('silent')
    }
    coordinator = await startCoordinator(options)
    api = await Api.of(options.dataDir)
  })
  afterAll(async () => {
    await coordinator.close()
    await removeFolders()
  })

  it('pushes a block twice, and follows a job under the old state names', async () => {
    const manifest = { name: 'old', version: '1.0', type: 'app', platform: 'python-wasm', entrypoint: 'main.py' }
    for (const code of ['pass', 'print(1)']) {
      const blob = await api.call('PUT', '/v1/blobs', Buffer.from(code))
      expect(await api.call('GET', `/v1/blobs/${blob.sha256}`)).toBe(code)
      await api.call('POST', '/v1/blocks', { manifest, files: [{ path: 'main.py', ...blob }] })
    }
    const { status, body } = await api.request('POST', '/v1/jobs', { name: 'waits', app: 'old', config: {} })
    const job = `/v1/jobs/${body.id}`
    expect(status).toBe(201)
    await until(async () => (await api.call('GET', job)).state === 'HELD', 100_000)
    expect(await api.job(String(body.id))).toMatchObject({ state: 'STALLED' })
    expect(await api.request('GET', `${job}/receipt`)).toMatchObject({
      status: 409,
      body: { error: { code: 'NS_E_JOB_STATE' } }
    })
    expect(await api.call('POST', `${job}/abort`)).toMatchObject({ state: 'CANCELLED', trustedRuns: 0 })
    expect(await api.call('GET', `${job}/events`)).toMatch(/^event: job\ndata: {.*"CANCELLED".*}\n\n$/)
    expect(await api.call('GET', `${job}/logs`)).toBe('')
  })

  it('reads journal entries with the old limit', async () => {
    const { entries } = await api.call('GET', '/v1/wallet/transactions?limit=5000&account=mint')
    expect(entries).toMatchObject([{ transfers: [{ debit: 'mint', amount: '25' }] }])
  })

  it('shares its routes neither with members nor with the API description', async () => {
    await api.call('POST', '/v1/auth/users', { id: 'ada' })
    const member = api.as(String((await api.call('POST', '/v1/auth/api_key', { userId: 'ada', name: 'test' })).apiKey))
    for (const path of ['jobs', 'wallet', 'wallet/peers', `blobs/${'0'.repeat(64)}`])
      expect((await member.request('GET', `/v1/${path}`)).status).toBe(403)
    expect((await member.request('POST', '/v1/wallet/deposit', {})).status).toBe(403)
    expect(await member.call('GET', '/v1/wallet/transactions')).not.toHaveProperty('entries')
    expect(JSON.stringify(await api.call('GET', '/docs/openapi.json'))).not.toMatch(/\/v1\/(jobs|blobs|wallet\/net)/)
  })

  it('is refused where the old behaviour was a security hole', async () => {
    await expect(startCoordinator({ ...options, apiHost: '0.0.0.0' })).rejects.toMatchObject({ code: 'NS_E_CONFIG' })
    expect((await api.request('PUT', '/v1/images', Buffer.from('tar'))).body.error.code).toBe('NS_E_USAGE')
  })

  it('gets a quarantine for damaged data, where a new program gets an error', async () => {
    const { dataDir, log } = options
    await coordinator.close()
    await writeFile(join(dataDir, 'state/CURRENT'), 'damaged')
    await expect(startCoordinator({ dataDir, log })).rejects.toMatchObject({ code: 'NS_E_DATA_CORRUPT' })
    coordinator = await startCoordinator(options)
    api = await Api.of(dataDir)
    expect(await api.call('GET', '/v1/status')).toMatchObject({
      state: 'quarantined',
      condition: { code: 'QUARANTINED' }
    })
    expect(await api.request('POST', '/v1/jobs', {})).toMatchObject({
      status: 503,
      body: { error: { code: 'NS_E_QUARANTINED' } }
    })
    await api.call('POST', '/v1/quarantine/end')
    await coordinator.quarantine!.ended
  })
})

it('keeps old commands and flags out of help', async () => {
  for (const word of ['worker', 'wallet', 'up']) {
    const { commands } = await programFor(['node', 'nightshift', word], () => async () => undefined)
    expect(commands.find(command => command.name() === word)?.helpInformation()).not.toMatch(/--tariff|deposit|--liars/)
  }
})

it('loads no node code when the package is imported', async () => {
  const files = new Set(['dist/index.js'])
  const sources: string[] = []
  for (const file of files) {
    const code = await readFile(file, 'utf8')
    for (const [, path = ''] of code.matchAll(/\b(?:from|import) ?"(\.[^"]+\.js)"/g))
      files.add(join(dirname(file), path))
    // A chunk that only re-exports has no source map.
    const map = JSON.parse(await readFile(`${file}.map`, 'utf8').catch(() => '{}')) as { sources?: string[] }
    for (const source of map.sources ?? []) sources.push(join(dirname(file), source))
  }
  expect(sources).toContain('src/sdk/client/connect.ts')
  expect(sources.filter(source => /libp2p|fastify|^src\/(coordinator|worker|storage)\//.test(source))).toEqual([])
})
