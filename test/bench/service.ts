import { setMaxListeners } from 'node:events'
import { createReadStream, createWriteStream } from 'node:fs'
import { mkdtemp, open, readFile, rm, stat } from 'node:fs/promises'
import { get } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import { GetObjectCommand, S3Client } from '@aws-sdk/client-s3'
import { Upload } from '@aws-sdk/lib-storage'
import { readEndpoint } from '../../src/api/endpoint.ts'
import { openConnections } from '../../src/network/network-guard.ts'
import { openRemoteStore, readRemoteFile } from '../../src/data/sources/remote-stores.ts'
import { openBlobStore } from '../../src/storage/blob-store.ts'
import { SERVERS, startDataServer, NOT_INSTALLED_HINT } from '../support/data-servers.ts'
import { Api, startNode } from '../support/nodes.ts'
import { compileWat, NOOP, pushWasm } from '../support/wasm.ts'
import { type Measurement, median } from './measurement.ts'

export async function benchService(): Promise<readonly Measurement[]> {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-bench-'))
  try {
    return [...(await buckets(dir)), ...(await apiLoad(dir))]
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
}

const MIB = 1024 * 1024
const FILE_BYTES = 256 * MIB

/** Compares S3 download into, and upload from, the blob store with the bare AWS SDK. */
async function buckets(dir: string): Promise<readonly Measurement[]> {
  if (SERVERS.s3 === undefined) {
    console.log(`data from and to S3 is not measured: minio ${NOT_INSTALLED_HINT}`)
    return []
  }
  const server = await startDataServer('s3', join(dir, 's3'))
  const connections = openConnections(true)
  const blobs = await openBlobStore(join(dir, 'blobs'))
  const { signal } = new AbortController()
  try {
    const file = join(dir, 'input')
    await writeNoise(file)
    const { accessKey, secretKey } = server.login
    const region = 'us-east-1'
    const client = new S3Client({
      region,
      endpoint: server.url,
      forcePathStyle: true,
      credentials: { accessKeyId: accessKey, secretAccessKey: secretKey }
    })
    const place = { kind: 's3', bucket: 'data', path: 'in', region, endpoint: server.url, login: server.login } as const
    const store = await openRemoteStore(place, connections)
    const send = async (Key: string): Promise<void> => {
      await new Upload({ client, params: { Bucket: 'data', Key, Body: createReadStream(file) } }).done()
    }
    await send('in/file')
    const times = { sdkIn: [] as number[], ownIn: [] as number[], sdkOut: [] as number[], ownOut: [] as number[] }
    for (let round = 0; round < 3; round++) {
      times.sdkIn.push(
        await secondsOf(async () => {
          const { Body } = await client.send(new GetObjectCommand({ Bucket: 'data', Key: 'in/file' }))
          await pipeline(Body as Readable, createWriteStream(join(dir, 'copy')))
          const copy = await open(join(dir, 'copy'))
          await copy.sync()
          await copy.close()
        })
      )
      let sha256 = ''
      times.ownIn.push(
        await secondsOf(async () => {
          const [found] = await store.list(signal)
          if (found === undefined) throw new Error('the file is not there')
          sha256 = (await blobs.put(readRemoteFile(found, signal), { maxBytes: FILE_BYTES, signal })).sha256
          await blobs.sync()
        })
      )
      times.sdkOut.push(await secondsOf(async () => await send(`sdk-${round}`)))
      times.ownOut.push(
        await secondsOf(async () => await store.write(`own-${round}`, blobs.open(sha256), FILE_BYTES, signal))
      )
      await blobs.delete(sha256)
    }
    const speed = (seconds: readonly number[]): string => `${(FILE_BYTES / MIB / median(seconds)).toFixed(0)} MiB/s`
    return [
      figure(
        '256 MiB in from S3',
        speed(times.ownIn),
        speed(times.sdkIn),
        median(times.sdkIn) / median(times.ownIn),
        0.8
      ),
      figure(
        '256 MiB out to S3',
        speed(times.ownOut),
        speed(times.sdkOut),
        median(times.sdkOut) / median(times.ownOut),
        0.8
      )
    ]
  } finally {
    await blobs.close()
    await connections.close()
    await server.close()
  }
}

async function writeNoise(path: string): Promise<void> {
  const part = Buffer.alloc(MIB)
  const file = await open(path, 'w')
  for (let i = 0; i < FILE_BYTES / MIB; i++) {
    part.writeUInt32LE(i)
    await file.write(part)
  }
  await file.close()
  if ((await stat(path)).size !== FILE_BYTES) throw new Error('the disk is full')
}

const JOBS = 10_000
const PAGES = 500
const STREAMS = 500
const WATCH_S = 10

/** Measures job list latency and the cost of many event streams while a job runs. */
async function apiLoad(dir: string): Promise<readonly Measurement[]> {
  const quiet = ['--log-level', 'warn']
  const coordinator = await startNode('coordinator', join(dir, 'c'), ['--opening-balance', '1000000', ...quiet])
  const peers = coordinator.addresses.flatMap(address => ['--peer', address])
  const worker = await startNode('worker', join(dir, 'w'), [...peers, '--slots', '1', ...quiet])
  const readers = new AbortController()
  setMaxListeners(0, readers.signal)
  try {
    const api = await Api.of(coordinator.dataDir)
    const app = await pushWasm(api, 'noop', await compileWat(NOOP))
    await makeJobs(api, app)
    const config = { replicas: 1, estimate: 0.002, budget: '1000' }
    const params = { partitioner: { n: 200_000 }, app: {}, assembler: {} }
    const { id } = await api.submit({ name: 'long', app, partitioner: 'replicate', params, config })
    await api.waitFor(id as string, job => job.chunks.done > 0, 120_000)

    const times: number[] = []
    for (let i = 0; i < PAGES; i++)
      times.push(
        1000 *
          (await secondsOf(async () => {
            await api.call('GET', `/v1/computing/jobs?limit=50&offset=${i * 10}`)
          }))
      )
    const p99 = times.sort((a, b) => a - b)[Math.floor(PAGES * 0.99)] ?? NaN

    const pid = coordinator.process.pid ?? 0
    const alone = await coresOf(pid)
    const { url, token } = (await readEndpoint(coordinator.dataDir)) ?? { url: '', token: '' }
    let messages = 0
    let opened = 0
    for (let i = 0; i < STREAMS; i++) {
      const headers = { authorization: token, accept: 'text/event-stream' }
      get(`${url}/v1/computing/events`, { headers, signal: readers.signal, agent: false }, response => {
        opened++
        response.on('data', () => messages++).on('error', () => undefined)
      }).on('error', () => undefined)
    }
    while (opened < STREAMS) await sleep(100)
    const watched = await coresOf(pid)
    if (messages < STREAMS) throw new Error(`only ${messages} messages came`)
    const cost = Math.max(watched - alone, 0.001)
    return [
      figure(`a page of 50 of ${JOBS} jobs, 99th percentile`, `${p99.toFixed(1)} ms`, '20 ms', 20 / p99, 1),
      figure(`${STREAMS} event streams`, `${(100 * cost).toFixed(1)} % of a core`, '10 %', 0.1 / cost, 1)
    ]
  } finally {
    readers.abort()
    await worker.stop()
    await coordinator.stop()
  }
}

/** Fills the history with finished jobs. */
async function makeJobs(api: Api, app: string): Promise<void> {
  let left = JOBS
  const make = async (): Promise<void> => {
    while (left-- > 0) {
      const { id } = await api.submit({ name: `job ${left}`, app, config: { trust: 'private' } })
      // Fails harmlessly if the job has already finished.
      await api.request('POST', `/v1/computing/jobs/${id as string}/abort`)
    }
  }
  await Promise.all(Array.from({ length: 16 }, make))
}

/** Average CPU use over `WATCH_S`, in cores. */
async function coresOf(pid: number): Promise<number> {
  const ticks = async (): Promise<number> => {
    const text = await readFile(`/proc/${pid}/stat`, 'utf8')
    const fields = text.slice(text.lastIndexOf(')') + 2).split(' ')
    return Number(fields[11]) + Number(fields[12])
  }
  const before = await ticks()
  await sleep(WATCH_S * 1000)
  return ((await ticks()) - before) / 100 / WATCH_S
}

async function secondsOf(work: () => Promise<unknown>): Promise<number> {
  const start = performance.now()
  await work()
  return (performance.now() - start) / 1000
}

function figure(name: string, value: string, baseline: string, ratio: number, goal: number): Measurement {
  return { name, value, baseline, ratio, goal }
}
