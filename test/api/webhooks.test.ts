import { createHmac } from 'node:crypto'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer, type IncomingHttpHeaders, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import { serveCoordinator, type ServedCoordinator } from '../../src/api/coordinator.ts'
import { createLogger } from '../../src/util/logger.ts'
import { Api } from '../support/nodes.ts'
import { pushPython } from '../support/push.ts'

interface Message {
  readonly headers: IncomingHttpHeaders
  readonly body: string
}

let dir: string
let coordinator: ServedCoordinator
let receiver: Server
let api: Api
const messages: Message[] = []
let status = 200
let unanswered = 0

async function start(): Promise<void> {
  coordinator = await serveCoordinator({
    dataDir: join(dir, 'coordinator'),
    listen: ['/ip4/127.0.0.1/tcp/0'],
    peers: [],
    mdns: false,
    profile: 'local',
    apiPort: 0,
    openingBalance: '100',
    trusted: [],
    allowInnerSources: true,
    log: createLogger('silent')
  })
  api = await Api.of(join(dir, 'coordinator'))
}

beforeAll(async () => {
  dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
  receiver = createServer((request, response) => {
    if (request.url === '/never') {
      unanswered++
      return
    }
    void text(request).then(body => {
      messages.push({ headers: request.headers, body })
      response.writeHead(status).end()
    })
  }).listen(0, '127.0.0.1')
  await Promise.all([start(), once(receiver, 'listening')])
})
afterAll(async () => {
  await coordinator.close()
  receiver.closeAllConnections()
  receiver.close()
  await rm(dir, { recursive: true, force: true })
})

it('signs a job notification and retries it across a restart', async () => {
  const url = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}/jobs`
  const { webhook, secret } = await api.call('POST', '/v1/computing/webhooks', { url })
  await api.call('POST', `/v1/computing/webhooks/${webhook.id}/test`)
  expect(messages.splice(0)).toMatchObject([{ body: expect.stringContaining('"test"') }])

  status = 503
  const { id } = await api.submit({ name: 'short', app: await pushPython(api, 'app', 'pass\n'), config: {} })
  await api.call('POST', `/v1/computing/jobs/${id}/abort`)
  await vi.waitFor(() => expect(messages).toHaveLength(1))
  await vi.waitFor(async () => {
    const { webhooks } = await api.call('GET', '/v1/computing/webhooks')
    expect(webhooks[0].lastError).toBe('its server answered 503')
  })
  await coordinator.close()
  status = 200
  await start()
  await vi.waitFor(() => expect(messages.length).toBeGreaterThan(1))

  const [first, again] = messages
  expect(again?.headers['webhook-id']).toBe(first?.headers['webhook-id'])
  expect(JSON.parse(again?.body ?? '')).toMatchObject({ type: 'job.aborted', data: { jobId: id, state: 'CANCELLED' } })
  const signed = ['webhook-id', 'webhook-timestamp']
    .map(name => again?.headers[name])
    .concat(again?.body)
    .join('.')
  const key = Buffer.from((secret as string).replace('whsec_', ''), 'base64')
  expect(again?.headers['webhook-signature']).toBe(`v1,${createHmac('sha256', key).update(signed).digest('base64')}`)
})

it('truncates a long URL in a failure notification', async () => {
  const base = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}`
  const { webhook } = await api.call('POST', '/v1/computing/webhooks', { url: `${base}/jobs` })
  const app = await pushPython(api, 'app', 'pass\n')
  const dataSource = { dataSourceDescriptor: 'url', params: { url: `${base}/${'ä'.repeat(4000)}aaa` } }
  const { job } = await api.call('POST', '/v1/computing/jobs', { app, dataSource, run: true })
  const told = (): string => messages.find(({ body }) => body.includes(job.id as string))?.body ?? ''
  await vi.waitFor(() => expect(told()).toContain('aaa: its server answered 431'))
  expect(told().length).toBeLessThan(5000)
  await api.call('DELETE', `/v1/computing/webhooks/${webhook.id}`)
})

it('does not delay a user behind the unresponsive webhooks of another', async () => {
  const base = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}`
  const app = await pushPython(api, 'app', 'pass\n')
  const endJob = async (who: Api): Promise<void> => {
    const { id } = await who.submit({ name: 'short', app, config: {} })
    await who.call('POST', `/v1/computing/jobs/${id}/abort`)
  }
  await api.call('POST', '/v1/auth/users', { id: 'zoe' })
  await api.call('POST', '/v1/wallet/topup', { userId: 'zoe', amount: '50' })
  const made = await api.call('POST', '/v1/auth/api_key', { name: 'z', userId: 'zoe' })
  const zoe = api.as(made.apiKey as string)
  for (let i = 0; i < 10; i++) await api.call('POST', '/v1/computing/webhooks', { url: `${base}/never` })
  await zoe.call('POST', '/v1/computing/webhooks', { url: `${base}/jobs` })
  await endJob(api)
  await vi.waitFor(() => expect(unanswered).toBeGreaterThan(3))
  messages.length = 0
  await endJob(zoe)
  await vi.waitFor(() => expect(messages).toHaveLength(1), 8000)
})
