import { once } from 'node:events'
import { mkdir, writeFile } from 'node:fs/promises'
import { connect } from 'node:net'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { createCoordinatorApi } from '../../../src/api/coordinator-api.ts'
import { listen } from '../../../src/api/server.ts'
import { startCoordinator } from '../../../src/node/coordinator-node.ts'
import type { NodeService } from '../../../src/node/node-service.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { folder } from '../../support/folder.ts'
import { isKept } from '../../support/memory.ts'
import { Api } from '../../support/nodes.ts'
import { pushPython } from '../../support/push.ts'

// Deleted objects count against no quota, so the hundreds of responses that a user can leave unread must not retain
// them.

/** Larger than the kernel's socket buffers. */
const LONG = 'a'.repeat(16 * 2 ** 20)
const closers: (() => Promise<void>)[] = []
let dataDir: string
let service: NodeService
let api: Api
let port: number

beforeAll(async () => {
  dataDir = join(await folder({}), 'coordinator')
  const log = createLogger('silent')
  const alone = { listen: ['/ip4/127.0.0.1/tcp/0'], peers: [], mdns: false, profile: 'local', trusted: [] } as const
  const node = await startCoordinator({ ...alone, dataDir, log, openingBalance: '100' })
  service = node.service
  const server = await listen(createCoordinatorApi(service, { log, localToken: 'own' }), { port: 0, dataDir }, 'own')
  closers.push(server.close, node.close)
  port = Number(new URL(server.url).port)
  api = await Api.of(dataDir)
})
afterAll(async () => {
  for (const close of closers) await close()
})

/** Sends a request without reading the response. Resolves when the response starts. */
async function leaveUnread(path: string, times = 1): Promise<void> {
  for (let n = 0; n < times; n++) {
    const socket = connect(port, '127.0.0.1').on('error', () => undefined)
    onTestFinished(() => void socket.destroy())
    socket.write(`GET /v1${path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: own\r\n\r\n`)
    await once(socket, 'readable')
  }
}

/** Sends a request that queues behind the unread responses. */
async function leaveWaiting(path: string): Promise<void> {
  void leaveUnread(path).catch(() => undefined)
  await api.call('GET', '/v1/dev/apps')
  await api.call('GET', '/v1/dev/apps')
}

async function runJob(): Promise<string> {
  const app = await pushPython(api, 'app', 'pass\n')
  return (await api.call('POST', '/v1/computing/jobs', { app, run: true })).job.id as string
}

const partsOf = (id: string): readonly WeakRef<object>[] =>
  [service.jobList.order(id), service.coordinator.jobs.record(id)].map(part => new WeakRef(part as object))

async function expectCollected(parts: readonly WeakRef<object>[]): Promise<void> {
  await vi.waitFor(
    async () => {
      for (const part of parts) expect(await isKept(part)).toBe(false)
    },
    { timeout: 180_000, interval: 1000 }
  )
}

async function endAndRemove(id: string, ask: () => Promise<void>): Promise<void> {
  const parts = partsOf(id)
  await api.call('POST', `/v1/computing/jobs/${id}/abort`)
  await api.call('GET', `/v1/computing/jobs/${id}/receipt`)
  await ask()
  await api.call('DELETE', `/v1/computing/jobs/${id}`)
  await expectCollected(parts)
}

it('a queued job list does not retain a deleted job', async () => {
  await api.call('POST', '/v1/computing/jobs', { app: 'a', params: { app: { text: LONG } } })
  await api.call('POST', '/v1/computing/jobs', { app: 'a', params: { app: { text: LONG } } })
  await leaveUnread('/computing/jobs', 4)
  await endAndRemove(await runJob(), async () => await leaveWaiting('/computing/jobs'))
})

it('queued chunk results do not retain a deleted job', async () => {
  await leaveUnread(`/computing/jobs/${await runJob()}/chunk-results`, 8)
  const id = await runJob()
  await endAndRemove(id, async () => await leaveUnread(`/computing/jobs/${id}/chunk-results`))
})

it('unread chunk results do not retain a deleted job', async () => {
  const id = await runJob()
  const { jobs } = service.coordinator
  const results = vi.spyOn(jobs, 'results').mockImplementation(async function* () {
    const record = jobs.record(id)
    for (;;) yield { chunk: record?.chunkCount ?? 0, files: [{ path: LONG.slice(0, 2 ** 20), size: 0, sha256: '' }] }
  })
  onTestFinished(() => results.mockRestore())
  await endAndRemove(id, async () => await leaveUnread(`/computing/jobs/${id}/chunk-results`))
})

it('an unread log does not retain a deleted job', async () => {
  const id = await runJob()
  const line = { chunk: 0, epoch: 1, at: 0, worker: 'w', stream: 'stdout', text: LONG.slice(0, 64 * 1024) }
  await mkdir(join(dataDir, 'logs'), { recursive: true })
  await writeFile(join(dataDir, 'logs', `${id}.ndjson`), `${JSON.stringify(line)}\n`.repeat(256))
  await endAndRemove(id, async () => await leaveUnread(`/computing/jobs/${id}/logs`))
})

it('a queued download does not retain a deleted app', async () => {
  const push = async (name: string, code: string): Promise<void> => {
    const file = await api.call('PUT', '/v1/computing/content', Buffer.from(code))
    const manifest = { name, version: '0.1', platform: 'python-wasm', entrypoint: 'main.py' }
    await api.call('POST', '/v1/dev/blocks', { manifest, files: [{ path: 'main.py', ...file }] })
  }
  await push('long', LONG)
  await leaveUnread('/dev/apps/long/download')
  await push('short', 'pass')
  const block = await service.coordinator.blocks.find('short').then(found => new WeakRef(found))
  await leaveUnread('/dev/apps/short/download')
  await api.call('DELETE', '/v1/dev/apps/short')
  await expectCollected([block])
})
