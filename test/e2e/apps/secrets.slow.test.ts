import { execFile } from 'node:child_process'
import { createHash } from 'node:crypto'
import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { loadIdentity } from '../../../src/network/identity.ts'
import { openTransport } from '../../../src/network/transport.ts'
import { openBlobStore } from '../../../src/storage/blob-store.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { argumentsWith } from '../../support/arguments.ts'
import { Api, ended, type StartedNode, startNode } from '../../support/nodes.ts'
import { pushPython } from '../../support/push.ts'
import { PROTOCOL_VERSION } from '../../../src/model/versions.ts'

const run = promisify(execFile)

/** Secret values. Their ids are not valid shell variable names. */
const KEY = 'zebra-Vr7aKt2Qm9Lx4Yw'
const TOKEN = 'otter-Hn3dFs8Uc6Jb1Pe'
const SECRETS_HASH = createHash('sha256').update(`AKIA:${KEY}:${TOKEN}`).digest('hex')

const PYTHON = `
import hashlib, os, time
names = ['my-bucket_ACCESS_KEY', 'MY_BUCKET_SECRET_KEY', 'api.token']
open(os.path.join(os.environ['TASK_RESULTS_DIR'], 'seen'), 'w').write(
    hashlib.sha256(':'.join(os.environ[name] for name in names).encode()).hexdigest())
print('ready', flush=True)
time.sleep(1)
`
const SHELL = `
printf %s "$MY_BUCKET_ACCESS_KEY:$MY_BUCKET_SECRET_KEY:$API_TOKEN" | sha256sum | head -c 64 > "$TASK_RESULTS_DIR/seen"
echo ready
sleep 1
`
const SECRETS = { config: { secrets: ['my-bucket', 'api.token'] } }

describe.runIf(process.platform === 'linux')('an app that is given secrets', () => {
  let dir = ''
  let coordinator: StartedNode
  let worker: StartedNode
  let api: Api
  let workerArgs: readonly string[] = []

  const startCoordinator = async (): Promise<StartedNode> => {
    const { peerId } = await loadIdentity(join(dir, 'mine'))
    return await startNode('coordinator', join(dir, 'c'), ['--log-level', 'debug', '--own', peerId])
  }

  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-e2e-'))
    await mkdir(join(dir, 'mine'))
    coordinator = await startCoordinator()
    const peers = coordinator.addresses.flatMap(address => ['--peer', address])
    workerArgs = ['--log-level', 'debug', '--own', coordinator.peerId, ...peers]
    worker = await startNode('worker', join(dir, 'mine'), workerArgs)
    api = await Api.of(join(dir, 'c'))
    for (const [id, secretType, accessKey, secretKey] of [
      ['my-bucket', 'aws', 'AKIA', KEY],
      ['api.token', 'other', '', TOKEN]
    ])
      await api.call('POST', '/v1/auth/secrets', { secret: { id, secretType, accessKey }, secretKey })
  })

  afterAll(async () => {
    await Promise.all([worker.stop('SIGKILL'), coordinator.stop('SIGKILL')])
    await rm(dir, { recursive: true, force: true })
  })

  async function submit(app: string, config: object = { trust: 'private' }): Promise<string> {
    return (await api.submit({ name: 'x', app, config })).id as string
  }

  async function resultText(id: string): Promise<string> {
    const [file] = (await api.call('GET', `/v1/computing/jobs/${id}/results`)).results as { link: string }[]
    return await (await fetch(file?.link ?? '')).text()
  }

  /** Files, logs and process arguments that contain a secret. */
  async function leaks(): Promise<readonly string[]> {
    const found = await run('grep', ['-rlaE', `${KEY}|${TOKEN}`, dir]).then(
      ({ stdout }) => stdout.split('\n').filter(line => line !== ''),
      (error: { code: number }) => {
        if (error.code === 1) return []
        throw error as unknown as Error
      }
    )
    const logs = [coordinator, worker].filter(node => node.log().includes(KEY) || node.log().includes(TOKEN))
    return [...found, ...logs.map(({ dataDir }) => `log of ${dataDir}`), ...argumentsWith(KEY), ...argumentsWith(TOKEN)]
  }

  it.each([
    ['python-wasm', PYTHON, {}],
    ['host', SHELL, { entrypoint: 'main.sh' }]
  ])('receives secrets as environment variables on %s, without leaks', async (platform, script, m) => {
    const app = await pushPython(api, 'app', script, { ...SECRETS, platform, manifest: m, files: { 'main.sh': SHELL } })
    const id = await submit(app)
    const whileRunning: string[] = []
    await api.waitFor(
      id,
      job => {
        whileRunning.push(...argumentsWith(KEY), ...argumentsWith(TOKEN))
        return ended(job as { state: string })
      },
      180_000
    )
    expect(whileRunning).toEqual([])
    expect(await resultText(id)).toBe(SECRETS_HASH)
    expect(await leaks()).toEqual([])
  })

  it('receives secrets again after both nodes are killed', async () => {
    const id = await submit(await pushPython(api, 'app', PYTHON.replace('sleep(1)', 'sleep(2)'), SECRETS))
    await api.waitFor(id, ({ chunks }) => chunks.active > 0, 60_000)
    const [, port = '0'] = /\/tcp\/(\d+)/.exec(coordinator.addresses[0] ?? '') ?? []
    await Promise.all([worker.stop('SIGKILL'), coordinator.stop('SIGKILL')])
    const { peerId } = await loadIdentity(join(dir, 'mine'))
    coordinator = await startNode('coordinator', join(dir, 'c'), [
      ...['--log-level', 'debug', '--own', peerId, '--listen', `/ip4/127.0.0.1/tcp/${port}`]
    ])
    worker = await startNode('worker', join(dir, 'mine'), workerArgs)
    api = await Api.of(join(dir, 'c'))
    expect(await api.waitFor(id, ended, 180_000)).toMatchObject({ state: 'COMPLETED' })
    expect(await resultText(id)).toBe(SECRETS_HASH)
    expect(await leaks()).toEqual([])
  })

  it('is rejected if untrusted workers may run it, or if a secret is missing', async () => {
    const app = await pushPython(api, 'app', PYTHON, SECRETS)
    await expect(submit(app, { trust: 'verified' })).rejects.toThrow(/NS_E_CONFIG.*which untrusted workers could read/)
    const other = await pushPython(api, 'app', PYTHON, { config: { secrets: ['none'] } })
    await expect(submit(other)).rejects.toThrow(/NS_E_SECRET.*there is no secret none/)
  })

  it('does not expose secrets to a peer without a lease', async () => {
    const id = await submit(await pushPython(api, 'app', PYTHON, SECRETS))
    const blobs = await openBlobStore(join(dir, 'stranger/blobs'))
    const up = Promise.withResolvers<string>()
    const untrustedPeer = await openTransport({
      dataDir: join(dir, 'stranger'),
      listen: [],
      peers: coordinator.addresses,
      mdns: false,
      profile: 'local',
      role: 'worker',
      hello: () => ({ version: PROTOCOL_VERSION, role: 'worker', agent: 'test' }),
      blobs,
      authorize: () => false,
      events: { onPeerUp: up.resolve, onPeerDown: () => undefined, onFrame: () => undefined },
      log: createLogger('silent')
    })
    try {
      await expect(untrustedPeer.secrets(await up.promise, id, deadline(60_000))).rejects.toMatchObject({
        code: 'NS_E_UNAUTHORIZED',
        message: expect.stringContaining('trusted workers with a lease of the job') as string
      })
    } finally {
      await untrustedPeer.close()
      await blobs.close()
    }
    await api.waitFor(id, ended, 180_000)
  })
})
