import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { type AddressInfo, connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createCoordinatorApi } from '../../src/api/coordinator-api.ts'
import { parseReference } from '../../src/runtime/images/references.ts'
import { isLoopback } from '../../src/runtime/images/registry.ts'
import { startCoordinator } from '../../src/node/coordinator-node.ts'
import { createLogger } from '../../src/util/logger.ts'
import { archiveOf, makeImage, tar } from '../containers/support/image.ts'
import {
  sendRequest,
  checkRefusal,
  renewed,
  type Request,
  requestOf,
  routesOf,
  type Served,
  TOKEN
} from './http-requests.ts'
import { mutateBytes } from './mutate.ts'
import type { Target } from './run.ts'

/** A coordinator retains every job, so it is replaced regularly to keep the leak check meaningful. */
const REQUESTS_PER_NODE = 500

const QUERIES: readonly Readonly<Record<string, string>>[] = [
  {},
  { limit: '10' },
  { limit: '5', state: 'settled' },
  { account: 'user:local', limit: '-1' },
  { chunk: '0', follow: 'true' },
  { name: '127.0.0.1:1/app:1' }
]

interface Rig extends Served {
  readonly jobId: string
  readonly check: () => void
  readonly close: () => Promise<void>
}

async function abortJob(server: Served['server'], id: string): Promise<void> {
  const headers = { authorization: `Bearer ${TOKEN}` }
  await server.inject({ method: 'POST', url: `/v1/computing/jobs/${id}/abort`, headers })
}

async function openRig(image: Uint8Array): Promise<Rig> {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-fuzz-'))
  const node = await startCoordinator({
    dataDir: dir,
    listen: ['/ip4/127.0.0.1/tcp/0'],
    peers: [],
    mdns: false,
    profile: 'local',
    openingBalance: '1000',
    trusted: [],
    log: createLogger('silent')
  })
  const server = createCoordinatorApi(node.service, { log: createLogger('silent'), localToken: TOKEN })
  await server.ready()
  const authorization = `Bearer ${TOKEN}`
  const blob: { sha256: string; size: number } = (
    await server.inject({
      method: 'PUT',
      url: '/v1/computing/content',
      headers: { authorization, 'content-type': 'application/octet-stream' },
      payload: Buffer.from('a\nb\nc\n')
    })
  ).json()
  const block = {
    manifest: {
      name: 'words',
      version: '1.0',
      type: 'app',
      description: '',
      entrypoint: 'app.wasm',
      platform: 'wasm',
      platform_config: { container: '127.0.0.1:1/app:1' },
      device_requirements: { min_cpu: 1 },
      determinism: 'bitwise'
    },
    files: [{ path: 'app.wasm', ...blob }],
    paramsSchema: { type: 'object', properties: { size: { type: 'integer' } } },
    register: true,
    credentials: { username: 'me', token: 'secret' }
  }
  const pushed: { hash: string } = (
    await server.inject({ method: 'POST', url: '/v1/dev/blocks', headers: { authorization }, payload: block })
  ).json()
  const job = {
    run: true,
    name: 'words',
    description: 'counts',
    app: `sha256:${pushed.hash}`,
    partitioner: 'lines',
    assembler: 'concat',
    params: { partitioner: { count: 1 }, app: { size: 2 }, assembler: {} },
    files: [{ path: 'in.txt', ...blob }],
    config: {
      taskTimeout: 60,
      jobTimeout: 0,
      retries: 2,
      replicas: 2,
      confidence: 99,
      trust: 'open',
      budget: '1',
      maxPrice: '0.5',
      estimate: 1,
      isolation: 'process'
    }
  }
  const { job: submitted }: { job: { id: string } } = (
    await server.inject({ method: 'POST', url: '/v1/computing/jobs', headers: { authorization }, payload: job })
  ).json()
  await abortJob(server, submitted.id)
  return {
    server,
    jobId: submitted.id,
    // An existing job, block and blob.
    names: { id: submitted.id, tag: 'words@1.0', sha256: blob.sha256 },
    // Event streams never end; `rawHttp` covers them.
    routes: routesOf(server, 20).filter(({ url }) => !/^\/v1\/\w+\/(live|events)$/.test(url)),
    queries: QUERIES,
    samples: {
      'POST /v1/computing/jobs': job,
      'POST /v1/computing/jobs/plan': { ...job, chunks: 3 },
      'POST /v1/dev/blocks': block,
      'POST /v1/dev/images/pull': { name: '127.0.0.1:1/app:1' },
      'PUT /v1/dev/images': image
    },
    check: () => {
      const { balanced, ...found } = node.service.coordinator.ledger.check()
      if (!balanced) throw new Error(JSON.stringify(found))
    },
    close: async () => {
      await server.close()
      await node.close()
      await rm(dir, { recursive: true, force: true })
    }
  }
}

/** Whether pulling this image would contact the internet, which tests must not do. */
function isRemoteImage(name: unknown): boolean {
  try {
    return typeof name === 'string' && !isLoopback(parseReference(name).registry)
  } catch {
    return false
  }
}

function pulls({ url }: Request): boolean {
  return url.includes('/images/pull')
}

function imageNameIn(body: unknown): unknown {
  try {
    return (JSON.parse(String(body)) as { name?: unknown } | null)?.name
  } catch {
    return undefined
  }
}

/** The id of the created job; undefined for a job list. */
function idOf(body: string): string | undefined {
  return (JSON.parse(body) as { job?: { id: string } }).job?.id
}

async function anImage(): Promise<Uint8Array> {
  return await archiveOf(makeImage([await tar([{ name: 'bin/app', content: 'hello' }])]), '127.0.0.1:1/app:1')
}

/** Fuzzes bodies, parameters, queries and headers on every route of a real coordinator. */
export async function http(): Promise<Target> {
  const image = await anImage()
  const rigs = await renewed(async () => await openRig(image), REQUESTS_PER_NODE)
  return {
    name: 'HTTP requests',
    every: 20,
    feed: async dice => {
      const rig = await rigs.next()
      const request = requestOf(dice, rig)
      if (pulls(request) && isRemoteImage(imageNameIn(request.payload))) return false
      // A retry may have revived the job, whose events and logs would then never end.
      if (['GET', 'HEAD'].includes(request.method)) await abortJob(rig.server, rig.jobId)
      const { taken, status, body } = await sendRequest(rig.server, request)
      // Abort new jobs so that no request waits on them. A dashboard URL also ends in /jobs.
      const isOfJobs = request.url.startsWith('/v1/') && request.url.endsWith('/jobs')
      const made = status === 200 && body !== '' && isOfJobs ? idOf(body) : undefined
      if (made !== undefined) await abortJob(rig.server, made)
      rig.check()
      return taken
    },
    close: rigs.close
  }
}

/** How long to wait for a response to a possibly incomplete request. */
const RESPONSE_TIMEOUT_MS = 200

/** Sends mutated raw requests to the HTTP port. */
export async function rawHttp(): Promise<Target> {
  const rig = await openRig(await anImage())
  await rig.server.listen({ host: '127.0.0.1', port: 0 })
  const { port } = rig.server.server.address() as AddressInfo
  const head = `Host: 127.0.0.1\r\nAuthorization: Bearer ${TOKEN}\r\n`
  const requests = [
    `GET /v1/computing/status HTTP/1.1\r\n${head}\r\n`,
    `GET /v1/computing/jobs/${rig.jobId}/events HTTP/1.1\r\n${head}\r\n`,
    `GET /v1/computing/live?job=${rig.jobId} HTTP/1.1\r\n${head}\r\n`,
    `POST /v1/computing/jobs/plan HTTP/1.1\r\n${head}Content-Type: ` +
      'application/json\r\nContent-Length: 23\r\n\r\n{"name":"x","chunks":3}',
    `PUT /v1/computing/content HTTP/1.1\r\n${head}Content-Type: ` +
      'application/octet-stream\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n',
    'GET /v1/computing/status HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n'
  ].map(request => Buffer.from(request))
  return {
    name: 'bytes to the HTTP port',
    every: 1000,
    feed: async dice => {
      const request = dice.pick(requests)
      const answer = await sent(port, dice.chance(0.9) ? mutateBytes(dice, request) : request)
      const [, status = ''] = /^HTTP\/1\.1 (\d{3}) /.exec(answer) ?? []
      if (answer !== '' && status === '') throw new Error(`the answer is no HTTP: ${answer.slice(0, 200)}`)
      if (Number(status) >= 400) checkRefusal(request.toString('latin1'), Number(status), bodyIn(answer), false)
      return status.startsWith('2')
    },
    close: rig.close
  }
}

async function sent(port: number, bytes: Uint8Array): Promise<string> {
  const socket = connect({ host: '127.0.0.1', port })
  const parts: Buffer[] = []
  socket.on('data', (part: Buffer) => {
    parts.push(part)
  })
  // The server may close mid-write.
  socket.on('error', () => {
    socket.destroy()
  })
  const closed = once(socket, 'close')
  socket.setTimeout(RESPONSE_TIMEOUT_MS, () => {
    socket.destroy()
  })
  socket.end(bytes)
  await closed
  return Buffer.concat(parts).toString('latin1')
}

/** The body of the first response, delimited by Content-Length. */
function bodyIn(answer: string): string {
  const at = answer.indexOf('\r\n\r\n') + 4
  const [, length] = /content-length: (\d+)/i.exec(answer.slice(0, at)) ?? []
  return answer.slice(at, length === undefined ? undefined : at + Number(length))
}
