import { mkdtemp, readdir, readFile, rm } from 'node:fs/promises'
import { connect, createServer, type AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { once } from 'node:events'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { openConnections } from '../../src/network/network-guard.ts'
import { openRemoteStore } from '../../src/data/sources/remote-stores.ts'
import { streamOf } from '../support/bytes.ts'
import { type CrashRig, crashRig } from '../support/crash.ts'
import { type DataServer, SERVERS, startDataServer, NOT_INSTALLED_HINT } from '../support/data-servers.ts'
import { HASHER } from '../support/hasher.ts'
import { Api, ended, type StartedNode } from '../support/nodes.ts'
import { compileWat, pushWasm } from '../support/wasm.ts'

const FILES = ['ä b.txt', 'three.txt', 'two.txt']

describe.skipIf(SERVERS.s3 === undefined)(
  `a job from bucket to bucket${SERVERS.s3 === undefined ? `: minio ${NOT_INSTALLED_HINT}` : ''}`,
  () => {
    let dir: string
    let server: DataServer
    let gate: StallingProxy
    let rig: CrashRig
    let coordinator: StartedNode
    let api: Api
    let worker: StartedNode
    const startWorker = async (): Promise<void> => {
      const peers = coordinator.addresses.flatMap(address => ['--peer', address])
      worker = await rig.start('worker', 'w', [...peers, '--slots', '1'])
    }
    const start = async (): Promise<void> => {
      coordinator = await rig.start('coordinator', 'c', ['--allow-inner-sources'])
      api = await Api.of(coordinator.dataDir)
    }
    beforeEach(async () => {
      dir = await mkdtemp(join(tmpdir(), 'nightshift-buckets-'))
      server = await startDataServer('s3', dir)
      gate = await startProxy(server.url)
      const connections = openConnections(true)
      const place = {
        kind: 's3',
        bucket: 'data',
        path: 'in',
        region: 'us-east-1',
        endpoint: server.url,
        login: server.login
      } as const
      const store = await openRemoteStore(place, connections)
      for (const path of FILES)
        await store.write(path, streamOf(path), Buffer.byteLength(path), new AbortController().signal)
      await connections.close()
      rig = await crashRig()
      await start()
      await startWorker()
    })
    afterEach(async () => {
      await rig.close()
      await gate.close()
      await server.close()
      await rm(dir, { recursive: true, force: true })
    })

    const storeSecret = async (id: string, secretKey: string): Promise<void> => {
      const { accessKey } = server.login
      const secret = { id, secretType: 'aws', accessKey, params: { endpoint: gate.url } }
      await api.call('POST', '/v1/auth/secrets', { secret, secretKey })
    }
    async function runJob(): Promise<string> {
      const location = (name: string, secretId: string) => ({
        dataSourceDescriptor: 'aws',
        params: { '@type': 'type.googleapis.com/bytenite.data_source.S3DataSource', bucketName: 'data', name, secretId }
      })
      const { job } = (await api.call('POST', '/v1/customer/jobs', {
        app: await pushWasm(api, 'hasher', await compileWat(HASHER)),
        dataSource: location('/in/*.txt', 'reader'),
        dataDestination: location('/out', 'writer'),
        config: { replicas: 1 }
      })) as { job: { id: string } }
      await api.call('POST', `/v1/customer/jobs/${job.id}/run`, {})
      return job.id
    }
    const delivered = async (): Promise<readonly string[]> =>
      (await readdir(join(dir, 'data', 'out'), { recursive: true }).catch(() => [])).filter(path =>
        path.endsWith('.bin')
      )

    it('completes when the coordinator is killed during fetch and during delivery', async () => {
      await storeSecret('reader', server.login.secretKey)
      await storeSecret('writer', server.login.secretKey)
      const fetching = gate.hold(/^GET \/data\/in\/two\.txt/)
      const id = await runJob()
      await fetching
      await coordinator.stop('SIGKILL')
      const delivering = gate.hold(/^PUT \/data\/out\/(?!\.nightshift-probe)/)
      await start()
      await delivering
      expect(await delivered()).toEqual([])
      await coordinator.stop('SIGKILL')
      gate.open()
      await start()
      expect(await api.waitFor(id, ended, 180_000), rig.tails()).toMatchObject({ state: 'COMPLETED' })
      expect(await delivered()).toHaveLength(FILES.length)

      const { secretKey } = server.login
      const told = await Promise.all(
        [
          `/v1/customer/jobs/${id}`,
          `/v1/computing/jobs/${id}`,
          `/v1/computing/jobs/${id}/receipt`,
          '/v1/auth/secrets'
        ].map(async path => (await api.call('GET', path)) as unknown)
      )
      expect(JSON.stringify(told) + rig.logs()).not.toContain(secretKey)
      for (const path of await readdir(rig.dir, { recursive: true })) {
        const content = await readFile(join(rig.dir, path)).catch(() => Buffer.alloc(0))
        expect(content.includes(secretKey), `${path} has the secret`).toBe(false)
        if (path.startsWith('w')) expect(content.includes(gate.url), `the worker's ${path} has the address`).toBe(false)
      }
    })

    it('keeps the results when its destination refuses them, and writes them at the next try', async () => {
      await storeSecret('reader', server.login.secretKey)
      await storeSecret('writer', server.login.secretKey)
      // a secret that is wrong at the start would fail the job before any work
      await worker.stop('SIGKILL')
      const id = await runJob()
      await api.waitFor(id, job => job.chunks.total > 0, 60_000)
      await storeSecret('writer', 'a wrong one')
      await startWorker()
      const { error, state, cost } = await api.waitFor(id, ended, 180_000)
      expect({ state, error }).toMatchObject({ state: 'FAILED', error: { code: 'NS_E_OUTPUT_UNWRITABLE' } })
      await storeSecret('writer', server.login.secretKey)
      await api.call('POST', `/v1/customer/jobs/${id}/run`, {})
      const done = await api.waitFor(id, job => job.state === 'COMPLETED', 60_000)
      expect(done.cost, 'nothing is computed or paid twice').toBe(cost)
      expect(await delivered()).toHaveLength(FILES.length)
    })
  }
)

interface StallingProxy {
  readonly url: string
  /** Stalls all matching requests. Resolves when the first arrives. */
  readonly hold: (request: RegExp) => Promise<void>
  readonly open: () => void
  readonly close: () => Promise<void>
}

/** Starts a TCP proxy to `target`. */
async function startProxy(target: string): Promise<StallingProxy> {
  const { hostname, port } = new URL(target)
  let held: { readonly request: RegExp; readonly reached: () => void } | undefined
  const server = createServer(client => {
    const upstream = connect(Number(port), hostname)
    for (const [socket, other] of [
      [client, upstream],
      [upstream, client]
    ] as const)
      socket.on('error', () => other.destroy()).on('close', () => other.destroy())
    upstream.pipe(client)
    client.on('data', data => {
      if (held?.request.test(data.toString('latin1')) === true) held.reached()
      else upstream.write(data)
    })
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    hold: async request =>
      await new Promise(reached => {
        held = { request, reached }
      }),
    open: () => {
      held = undefined
    },
    close: async () => {
      server.close()
    }
  }
}
