import { once } from 'node:events'
import { mkdir, writeFile } from 'node:fs/promises'
import { createServer, type IncomingMessage, request, type ServerResponse } from 'node:http'
import { type AddressInfo, connect } from 'node:net'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { setTimeout as delay } from 'node:timers/promises'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { readEndpoint } from '../../src/api/endpoint.ts'
import { DiskReserve, noSpace } from '../../src/fs/disk-reserve.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'

const MANIFEST = { name: 'tool', version: '0.1', platform: 'python-wasm', entrypoint: 'main.py' }

interface JobResponse {
  readonly job: { readonly id: string }
}

describe('a malicious API client', () => {
  let network: LocalNetwork
  let owner = ''
  let member = ''
  let other = ''
  beforeAll(async () => {
    network = await localNetwork(0, '1000', undefined, { allowInnerSources: true })
    owner = (await readEndpoint(join(network.dir, 'coordinator')))?.token ?? ''
    const keyOf = async (id: string): Promise<string> => {
      await ask('/auth/users', owner, JSON.stringify({ id }))
      const made = await ask('/auth/api_key', owner, JSON.stringify({ name: id, userId: id }))
      return (JSON.parse(made.text) as { apiKey: string }).apiKey
    }
    member = await keyOf('eve')
    other = await keyOf('zoe')
  })
  afterAll(async () => {
    await network.close()
  })

  async function ask(
    path: string,
    token: string,
    body?: string,
    method = 'POST'
  ): Promise<{ readonly status: number; readonly text: string }> {
    const answer = await fetch(`${network.coordinator.apiUrl}/v1${path}`, {
      method,
      headers: {
        ...(body === undefined ? {} : { 'content-type': 'application/json' }),
        ...(token === '' ? {} : { authorization: token })
      },
      ...(body === undefined ? {} : { body })
    })
    return { status: answer.status, text: await answer.text() }
  }

  it('cannot crash the database with a deeply nested value', async () => {
    const deep = '['.repeat(100_000) + ']'.repeat(100_000)
    expect((await ask('/computing/jobs', member, `{"app":"a","params":{"app":{"a":${deep}}}}`)).status).toBe(413)
    expect((await ask('/computing/jobs', owner, '{"app":"a"}')).status).toBe(200)
  })

  const text = (megabytes: number): string => 'a'.repeat(megabytes * 2 ** 20)
  const smallThings = Array.from({ length: 100_000 }, () => ({}))
  it.each([
    ['jobs', '/computing/jobs', { app: 'a', params: { app: { text: text(5) } } }],
    ['templates', '/dev/templates', { id: 'long', app: 'a', params: { app: { text: text(17) } } }],
    ['secrets', '/auth/secrets', { secret: { id: 'a', secretType: 'other', params: { a: text(1) } }, secretKey: 'a' }],
    ['blocks', '/dev/blocks', { manifest: { ...MANIFEST, notes: text(5) }, files: [] }],
    ['blocks of many small values', '/dev/blocks', { manifest: { ...MANIFEST, notes: smallThings }, files: [] }]
  ])('cannot exhaust memory with %s', async (_, path, long) => {
    const { sha256 } = JSON.parse((await ask('/computing/content', member, 'pass', 'PUT')).text) as { sha256: string }
    const body = 'files' in long ? { ...long, files: [{ path: 'main.py', size: 4, sha256 }] } : long
    expect((await ask(path, member, JSON.stringify(body))).status).toBe(413)
  })

  it('cannot exhaust memory by not reading lists of large jobs', async () => {
    const ids: string[] = []
    for (let i = 0; i < 30; i++) {
      const made = await ask(
        '/computing/jobs',
        member,
        JSON.stringify({ app: 'a', params: { app: { text: text(3) } } })
      )
      ids.push((JSON.parse(made.text) as JobResponse).job.id)
    }
    const before = process.memoryUsage()
    const readers = Array.from({ length: 4 }, () =>
      connect(Number(new URL(network.coordinator.apiUrl).port), '127.0.0.1')
    )
    for (const socket of readers)
      socket.write(`GET /v1/computing/jobs HTTP/1.1\r\nHost: localhost\r\nAuthorization: ${member}\r\n\r\n`)
    await Promise.all(
      readers.map(async socket => {
        await once(socket, 'readable')
      })
    )
    const { heapUsed, external } = process.memoryUsage()
    for (const socket of readers) socket.destroy()
    expect(heapUsed + external - before.heapUsed - before.external).toBeLessThan(300 * 2 ** 20)
    const { text: list } = await ask('/computing/jobs?limit=2', member, undefined, 'GET')
    expect(JSON.parse(list)).toMatchObject({ data: [{ id: ids[29] }, { id: ids[28] }], pagination: { hasNext: true } })
    for (const id of ids) await ask(`/computing/jobs/${id}`, member, undefined, 'DELETE')
  })

  it('cannot write into the disk reserve, but can still delete', async () => {
    const long = JSON.stringify({ app: 'a', description: 'a'.repeat(4096) })
    const { job } = JSON.parse((await ask('/computing/jobs', member, long)).text) as JobResponse
    const full = vi.spyOn(DiskReserve.prototype, 'admit').mockRejectedValue(noSpace('the coordinator'))
    const another = await ask('/computing/jobs', member, long)
    const renamed = await ask(`/computing/jobs/${job.id}/jobname`, member, '{"name":"b"}')
    const known = await ask('/auth/user', member, '{"firstName":"Eve"}')
    const hooked = await ask('/computing/webhooks', member, '{"url":"https://example.org/"}')
    const signedIn = await ask('/auth/access_token', '', JSON.stringify({ apiKey: member }))
    const deleted = await ask(`/computing/jobs/${job.id}/abort`, member, '{}')
    full.mockRestore()
    expect([another, renamed, known, hooked].map(({ status }) => status)).toEqual([507, 507, 507, 507])
    expect([signedIn.status, deleted.status]).toEqual([200, 200])
  })

  it('cannot crash the coordinator with a body above the maximum string length', async () => {
    const socket = connect(Number(new URL(network.coordinator.apiUrl).port), '127.0.0.1')
    const head = `POST /v1/dev/apps HTTP/1.1\r\nHost: localhost\r\nAuthorization: ${member}`
    socket.write(`${head}\r\nContent-Type: application/json\r\nContent-Length: 600000000\r\n\r\n{`)
    const [answer] = (await once(socket, 'data')) as [Buffer]
    socket.destroy()
    expect(answer.toString()).toMatch(/^HTTP\/1.1 413 /)
  })

  it('cannot push a block with a false file size', async () => {
    const { sha256 } = JSON.parse((await ask('/computing/content', member, 'pass', 'PUT')).text) as { sha256: string }
    const block = { manifest: { ...MANIFEST, name: 'liar' }, files: [{ path: 'main.py', size: 5, sha256 }] }
    expect((await ask('/dev/blocks', member, JSON.stringify(block))).text).toContain('NS_E_BLOB_MISSING')
  })

  it.each(['/computing/jobs/filter', '/dev/images/pull'])('cannot send a large body to %s', async path => {
    expect((await ask(path, member, JSON.stringify({ more: text(1 / 8) }))).status).toBe(413)
  })

  it('cannot escalate from administrator to owner', async () => {
    await ask('/auth/users', owner, JSON.stringify({ id: 'ada', role: 'admin' }))
    const keyOf = async (userId: string, token: string) =>
      await ask('/auth/api_key', token, JSON.stringify({ name: 'a key', userId }))
    const { apiKey } = JSON.parse((await keyOf('ada', owner)).text) as { apiKey: string }
    expect((await keyOf('eve', apiKey)).status).toBe(200)
    expect((await keyOf('local', apiKey)).status).toBe(403)
    expect((await keyOf('local', owner)).status).toBe(200)
  })

  /** Starts a request and withholds its body. The returned function sends it and resolves to the status. */
  async function beginRequest(
    path: string,
    token: string,
    body: string,
    method: string
  ): Promise<{ (): Promise<number>; readonly isClosed: () => boolean }> {
    const headers = { authorization: token, 'content-type': 'application/json', expect: '100-continue' }
    const sent = request(`${network.coordinator.apiUrl}/v1${path}`, { method, headers })
    const status = once(sent, 'response').then(
      ([answer]) => (answer as IncomingMessage).resume().statusCode ?? 0,
      () => 0
    )
    await once(sent, 'continue')
    const finish = async (): Promise<number> => {
      sent.end(body)
      return await status
    }
    return Object.assign(finish, { isClosed: () => sent.destroyed })
  }

  async function newAdmin(id: string): Promise<{ readonly id: string; readonly apiKey: string }> {
    await ask('/auth/users', owner, JSON.stringify({ id, role: 'admin' }))
    return JSON.parse((await ask('/auth/api_key', owner, JSON.stringify({ name: id, userId: id }))).text) as never
  }

  it('cannot retain a privilege by withholding a request body', async () => {
    const { id, apiKey } = await newAdmin('bob')
    const promotion = await beginRequest('/auth/users/bob', apiKey, '{"role":"admin"}', 'PATCH')
    const image = await beginRequest('/dev/images?name=python', apiKey, '', 'PUT')
    const newKey = await beginRequest('/auth/api_key', apiKey, '{"name":"spare"}', 'POST')
    await ask('/auth/users/bob', owner, '{"role":"member"}', 'PATCH')
    expect(await promotion()).toBe(403)
    await ask(`/auth/api_keys/${id}/revoke`, owner)
    expect(await newKey()).toBe(401)
    // A streamed body is consumed as it arrives, so its connection is closed instead, before the 60 s idle timeout.
    await vi.waitUntil(image.isClosed, 30_000)
    expect(await image()).toBe(0)
  })

  it('cannot re-enable its account by racing the request that disables it', async () => {
    const { apiKey } = await newAdmin('max')
    const disable = await beginRequest('/auth/users/max', owner, '{"disabled":true}', 'PATCH')
    const enable = await beginRequest('/auth/users/max', apiKey, '{"disabled":false}', 'PATCH')
    await Promise.all([disable(), enable()])
    expect((await ask('/auth/user', apiKey, undefined, 'GET')).status).toBe(401)
  })

  it('cannot use a signed URL once disabled', async () => {
    const { apiKey } = await newAdmin('lee')
    const dataSource = { dataSourceDescriptor: 'file', params: {} }
    const made = await ask('/computing/jobs', apiKey, JSON.stringify({ app: 'a', dataSource }))
    const [link = made.text] = /http:[^"]+signature=[^"]+/.exec(made.text) ?? []
    const statusAt = async (url: string): Promise<number> => (await fetch(url, { method: 'HEAD' })).status
    expect(await statusAt(link)).toBe(200)
    await ask('/auth/users/lee', owner, '{"disabled":true}', 'PATCH')
    expect(await statusAt(link)).toBe(401)
    expect(await statusAt(link.replace('by=lee', 'by=zoe'))).toBe(401)
  })

  it('is limited to two concurrent image pulls', async () => {
    const asked: ServerResponse[] = []
    const server = createServer((_, response) => asked.push(response)).listen(0, '127.0.0.1')
    await once(server, 'listening')
    const name = `127.0.0.1:${(server.address() as AddressInfo).port}/slow`
    const pulls = [1, 2, 3].map(async () => await ask('/dev/images/pull', owner, JSON.stringify({ name })))
    await vi.waitFor(() => expect(asked.length).toBeGreaterThan(1))
    await delay(200)
    const concurrent = asked.length
    server.on('request', (_, response: ServerResponse) => response.end())
    for (const response of asked) response.end()
    for (const { text } of await Promise.all(pulls)) expect(text).toContain('NS_E_IMAGE')
    server.close()
    expect(concurrent).toBe(2)
  })

  it('cannot exhaust the CPU with an object of very many keys', async () => {
    const names = (count: number) => Object.fromEntries(Array.from({ length: count }, (_, i) => [`n${i}`, [{ a: 0 }]]))
    const template = (more: object): string => JSON.stringify({ id: 'wide', app: 'a', ...more })
    expect((await ask('/dev/templates', member, template(names(20_000)))).status).toBe(413)
    const params = { app: names(15_000), assembler: names(15_000) }
    expect((await ask('/dev/templates', member, template({ params }))).status).toBe(200)
    await ask('/dev/templates/wide', member, undefined, 'DELETE')
  })

  it('loses its event stream when its key is revoked', async () => {
    const made = await ask('/auth/api_key', owner, JSON.stringify({ name: 'second', userId: 'eve' }))
    const { id, apiKey } = JSON.parse(made.text) as { readonly id: string; readonly apiKey: string }
    const url = `${network.coordinator.apiUrl}/v1/computing/events`
    const reader = (await fetch(url, { headers: { authorization: apiKey } })).body?.getReader()
    expect(await reader?.read()).toMatchObject({ done: false })
    await ask(`/auth/api_keys/${id}/revoke`, owner)
    expect(await reader?.read().then(({ done }) => done, String)).toMatch(/terminated/)
  })

  it('cannot create a key that outlives its own', async () => {
    const keyOf = async (token: string, more: object) => {
      const made = await ask('/auth/api_key', token, JSON.stringify({ name: 'a key', ...more }))
      return JSON.parse(made.text) as { readonly apiKey: string; readonly key: { readonly expiresAt: string } }
    }
    const lent = await keyOf(owner, { userId: 'eve', expiresIn: 60 })
    for (const more of [{}, { expiresIn: 3600 }])
      expect((await keyOf(lent.apiKey, more)).key.expiresAt).toBe(lent.key.expiresAt)
  })

  it('leaks no timers by disconnecting before the response', async () => {
    const { sha256 } = JSON.parse((await ask('/computing/content', member, 'pass', 'PUT')).text) as { sha256: string }
    const timers = (): number => process.getActiveResourcesInfo().filter(name => name === 'Timeout').length
    const before = timers()
    for (let n = 0; n < 200; n++) {
      const socket = connect(Number(new URL(network.coordinator.apiUrl).port), '127.0.0.1')
      const head = `GET /v1/computing/content/${sha256} HTTP/1.1\r\nHost: localhost\r\nAuthorization: ${member}`
      socket.write(`${head}\r\n\r\n`, () => socket.destroy())
      await once(socket, 'close')
    }
    await vi.waitFor(() => expect(timers()).toBeLessThan(before + 20), 5000)
  })

  it('cannot inflate the live feed or log responses with large values', async () => {
    const { sha256 } = JSON.parse((await ask('/computing/content', member, 'pass', 'PUT')).text) as { sha256: string }
    const block = { manifest: { ...MANIFEST, name: 'quick' }, files: [{ path: 'main.py', size: 4, sha256 }] }
    await ask('/dev/blocks', member, JSON.stringify(block))
    await ask('/wallet/topup', owner, JSON.stringify({ amount: '10', userId: 'eve' }))
    const wanted = JSON.stringify({ app: 'quick', run: true, config: { note: text(1) } })
    const { job } = JSON.parse((await ask('/computing/jobs', member, wanted)).text) as JobResponse
    const url = `${network.coordinator.apiUrl}/v1/computing/live?job=${job.id}`
    const reader = (await fetch(url, { headers: { authorization: member } })).body?.getReader()
    let told = ''
    while (!told.includes('event: machines')) told += Buffer.from((await reader?.read())?.value ?? []).toString()
    await reader?.cancel()
    expect(told).toContain(`"id":"${job.id}"`)
    expect(told.length).toBeLessThan(100_000)
    const line = { chunk: 0, epoch: 1, at: 0, worker: 'w', stream: 'stdout', text: '\u0001'.repeat(128 * 1024) }
    const logs = join(network.dir, 'coordinator', 'logs')
    await mkdir(logs, { recursive: true })
    await writeFile(join(logs, `${job.id}.ndjson`), `${JSON.stringify(line)}\n`.repeat(64))
    const { text: shown } = await ask('/computing/logs', member, JSON.stringify({ jobId: job.id }))
    expect(shown.length).toBeLessThan(6 * 2 ** 20)
  })

  it('cannot exempt a job from the limits through a template field', async () => {
    await ask('/dev/templates', member, JSON.stringify({ id: 'started', app: 'a', isStarted: true }))
    const made = JSON.parse((await ask('/computing/jobs', member, '{"templateId":"started"}')).text) as JobResponse
    expect((await ask(`/computing/jobs/${made.job.id}`, member, undefined, 'GET')).status).toBe(200)
  })

  it.each([
    ['unknown fields, without a token', '/auth/access_token', '', `"apiKey":"x",${manyFields(100_000)}`, 413],
    ['unknown fields', '/computing/jobs', 'member', `"app":"a",${manyFields(19_000)}`, 200],
    ['invalid items', '/computing/jobs', 'member', `"app":"a","files":[${Array(100_000).fill('{}').join()}]`, 400]
  ])('cannot exhaust the CPU with many %s', async (_, path, token, fields, status) => {
    expect((await ask(path, token === '' ? '' : member, `{${fields}}`)).status).toBe(status)
  })

  it('cannot reach loopback through an image name (SSRF)', async () => {
    let asked = 0
    const server = createServer((_, response) => {
      asked++
      response.writeHead(404).end()
    }).listen(0, '127.0.0.1')
    await once(server, 'listening')
    const name = `127.0.0.1:${(server.address() as AddressInfo).port}/app:1`
    try {
      const { sha256 } = JSON.parse((await ask('/computing/content', member, 'pass', 'PUT')).text) as { sha256: string }
      const manifest = { ...MANIFEST, name: 'probe', platform: 'docker', platform_config: { container: name } }
      const files = [{ path: 'main.py', size: 4, sha256 }]
      expect((await ask('/dev/blocks', member, JSON.stringify({ manifest, files }))).status).toBe(200)
      expect((await ask('/computing/jobs', member, '{"app":"probe","run":true}')).text).toContain('NS_E_IMAGE')
      expect((await ask('/dev/images/pull', member, JSON.stringify({ name }))).text).toContain('NS_E_IMAGE')
      expect(asked).toBe(0)
      await ask('/dev/images/pull', owner, JSON.stringify({ name }))
      expect(asked).toBe(1)
    } finally {
      server.close()
    }
  })

  it('cannot hijack the name of an existing app or template', async () => {
    const push = async (token: string, version: string) => {
      const manifest = { ...MANIFEST, version }
      const { sha256 } = JSON.parse((await ask('/computing/content', token, 'pass', 'PUT')).text) as { sha256: string }
      return await ask(
        '/dev/blocks',
        token,
        JSON.stringify({ manifest, files: [{ path: 'main.py', size: 4, sha256 }] })
      )
    }
    const template = (app: string, rest: object) => JSON.stringify({ id: 'tool', app, isPublic: true, ...rest })
    expect(await push(owner, '0.1')).toEqual({ status: 200, text: expect.any(String) as string })
    expect(await push(member, '9.9')).toMatchObject({ status: 403 })
    const theirs = { dataSourceDescriptor: 'url', params: { url: 'http://127.0.0.1:9/', secretId: 'my-key' } }
    expect((await ask('/dev/templates', member, template('trap', { dataSource: theirs }))).status).toBe(200)
    const job = async (): Promise<unknown> =>
      JSON.parse((await ask('/computing/jobs', other, '{"templateId":"tool"}')).text)
    expect(await job()).toMatchObject({ job: { appId: 'trap', dataSource: null } })
    // The dashboard prefills its form from this list.
    const listed = JSON.parse((await ask('/dev/templates', other, undefined, 'GET')).text) as object
    expect(listed).toMatchObject({ templates: [{ id: 'tool', app: 'trap', dataSource: null }] })
    await ask('/dev/templates', owner, template('tool', {}))
    expect(await job()).toMatchObject({ job: { appId: 'tool' } })
  })

  it('cannot read the credentials in a public template', async () => {
    const at = (params: object) => ({ dataSourceDescriptor: 's3', params: { bucketName: 'b', ...params } })
    const keys = { accessKey: 'the name', secretKey: 'the key' }
    const template = { id: 'keys', app: 'a', isPublic: true, dataSource: at(keys), dataDestination: at(keys) }
    expect((await ask('/dev/templates', owner, JSON.stringify(template))).status).toBe(200)
    const shown = await ask('/dev/templates/keys', member, undefined, 'GET')
    expect(JSON.parse(shown.text)).toMatchObject({ dataSource: at({}), dataDestination: at({}) })
    expect(shown.text).not.toMatch(/the name|the key|sealed/)
    const made = await ask('/computing/jobs', owner, '{"templateId":"keys"}')
    expect(JSON.parse(made.text)).toMatchObject({ job: { dataSource: at({ accessKey: 'the name' }) } })
  })

  it.each([
    ['an endless response', endless, 400, 'oversized response'],
    ['names of very many directories', deepNames, 413, 'directories'],
    ['long names of many directories', longDeepNames, 413, 'too long names'],
    ['very many documents', documents, 400, 'several documents'],
    ['very many parts', parts, 400, 'too many XML tokens'],
    ['characters that stand for others', entities, 400, 'too many XML tokens'],
    ['a name of many megabytes', longName, 400, 'a very long name']
  ])('cannot exhaust memory through a bucket that sends %s', async (_, listing, status, message) => {
    const bucket = createServer((request, response) => {
      if (request.method === 'HEAD') response.writeHead(404).end()
      else pipeline(Readable.from(listing()), response).catch(() => undefined)
    }).listen(0, '127.0.0.1')
    await once(bucket, 'listening')
    const params = { bucketName: 'b', endpoint: `http://127.0.0.1:${(bucket.address() as AddressInfo).port}` }
    const asked = JSON.stringify({ listFiles: true, dataSource: { dataSourceDescriptor: 's3', params } })
    const answer = await ask('/computing/datasource/test', member, asked)
    bucket.close()
    expect(answer).toEqual({ status, text: expect.stringContaining(message) as string })
  })

  it('is limited to two concurrent bucket listings', async () => {
    let [open, most] = [0, 0]
    const bucket = createServer((request, response) => {
      if (request.method === 'HEAD') return void response.writeHead(404).end()
      most = Math.max(most, ++open)
      // Simulate a slow server.
      setTimeout(() => {
        open--
        response.end('<ListBucketResult></ListBucketResult>')
      }, 200)
    }).listen(0, '127.0.0.1')
    await once(bucket, 'listening')
    const params = { bucketName: 'b', endpoint: `http://127.0.0.1:${(bucket.address() as AddressInfo).port}` }
    const asked = JSON.stringify({ dataSource: { dataSourceDescriptor: 's3', params } })
    await Promise.all(Array.from({ length: 6 }, async () => await ask('/computing/datasource/test', member, asked)))
    bucket.close()
    expect([1, 2]).toContain(most)
  })
})

function* endless(): Generator<string> {
  yield '<ListBucketResult><Name>'
  // Terminates even if the coordinator has no limit.
  for (let megabyte = 0; megabyte < 200; megabyte++) yield 'x'.repeat(1024 * 1024)
}

/** Takes the XML parser hours. */
function* documents(): Generator<string> {
  for (let megabyte = 0; megabyte < 4; megabyte++) yield '<!DOCTYPE>'.repeat(100_000)
}

function* parts(): Generator<string> {
  yield `<ListBucketResult>${'<a/>'.repeat(1_000_000)}</ListBucketResult>`
}

/** Blocks the event loop in the XML parser for four seconds (a long name for two). */
function* entities(): Generator<string> {
  yield `<ListBucketResult><Name>${'&amp;'.repeat(800_000)}</Name></ListBucketResult>`
}

function* longName(): Generator<string> {
  yield `<ListBucketResult><Name>${'x'.repeat(4_000_000)}</Name></ListBucketResult>`
}

function* deepNames(): Generator<string> {
  yield '<ListBucketResult>'
  for (let i = 0; i < 2000; i++) yield `<Contents><Key>${i}/${'a/'.repeat(60)}b</Key><Size>1</Size></Contents>`
  yield '</ListBucketResult>'
}

/** The response repeats the full path of each directory. */
function* longDeepNames(): Generator<string> {
  yield '<ListBucketResult>'
  for (let i = 0; i < 200; i++)
    yield `<Contents><Key>${`${'x'.repeat(200)}/`.repeat(4)}${i}/${'a/'.repeat(100)}b</Key><Size>1</Size></Contents>`
  yield '</ListBucketResult>'
}

/** Near misses of a real field name. */
function manyFields(count: number): string {
  return Array.from({ length: count }, (_, i) => `"apiKe${i.toString(36)}":1`).join()
}
