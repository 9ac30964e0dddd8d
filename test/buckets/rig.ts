import type { ChildProcess } from 'node:child_process'
import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdir, mkdtemp, readdir, readFile, rm, statfs, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { locationOf } from '../../src/model/address.ts'
import type { JobView } from '../../src/model/job-view.ts'
import { LIMITS } from '../../src/model/limits.ts'
import { MIB } from '../../src/model/units.ts'
import { loadIdentity } from '../../src/network/identity.ts'
import { selfSignedCertificate } from '../support/certificate.ts'
import { installed, QUIET_MINIO, SERVERS } from '../support/data-servers.ts'
import { HAS_ISLANDS, Island, PUBLIC_IP } from '../support/island.ts'
import { Api, ended, launch, type StartedNode } from '../support/nodes.ts'
import { pushWasm } from '../support/wasm.ts'
import { invertAlone, inverter, writeInverterApp } from './inverter.ts'
import { S3Proxy } from './s3-proxy.ts'

const RCLONE = installed('rclone', 'rclone/bin')
const PROGRAMS = { minio: SERVERS.s3, seaweedfs: installed('weed', 'seaweedfs/bin') }
export type S3Server = keyof typeof PROGRAMS
export const canRun = (server: S3Server): boolean =>
  HAS_ISLANDS && RCLONE !== undefined && PROGRAMS[server] !== undefined

const PORTS = { s3: 9000, proxy: 9100, peers: 4001, api: 4002 }
const KEYS = { accessKey: 'tester', secretKey: 'a-secret-of-the-tests' }
export const ENDPOINTS = {
  server: `http://127.0.0.1:${PORTS.s3}`,
  proxy: `http://127.0.0.1:${PORTS.proxy}`,
  /** the same proxy, where a volunteer may reach it */
  public: `https://${PUBLIC_IP}`,
  privateTls: `https://127.0.0.1:${PORTS.proxy + 1}`
}
const MAIN = resolve('dist/cli/main.js')
const OWN = ['own', 'own2']

export const sha256 = (bytes: Uint8Array): string => createHash('sha256').update(bytes).digest('hex')
/** The runs on workers, without the coordinator's audits. */
export const runsOf = ({ executions, referenceRuns }: JobView): number => executions - referenceRuns
/** Hashes by path. */
export type Hashes = Record<string, string>

/** An S3 server with the bucket "data", a coordinator and workers, all on an island. rclone is the client. */
export class BucketRig {
  readonly dir: string
  readonly island: Island
  readonly proxy = new S3Proxy()
  readonly workers = new Map<string, StartedNode>()
  coordinator!: StartedNode
  api!: Api
  #server: ChildProcess | undefined
  #apiPort = 0
  #earlierLogs = ''

  private constructor(dir: string, island: Island) {
    this.dir = dir
    this.island = island
  }

  /** @param diskMiB size of the coordinator's file system, of which it keeps 256 free */
  static async start(server: S3Server, diskMiB?: number): Promise<BucketRig> {
    const rig = new BucketRig(await mkdtemp(join(tmpdir(), 'nightshift-buckets-')), await Island.make())
    try {
      await rig.#open(server, diskMiB)
      return rig
    } catch (error) {
      await rig.close()
      throw error
    }
  }

  async #open(server: S3Server, diskMiB: number | undefined): Promise<void> {
    const { island } = this
    for (const name of ['server', 'disk', ...OWN]) await mkdir(this.path(name), { mode: 0o700 })
    const mount = ['mount', '-t', 'tmpfs', '-o', `size=${diskMiB}m,mode=700`, 'none', this.path('disk')]
    if (diskMiB !== undefined) await island.run(mount)
    await this.#startServer(server)
    const pems = { public: selfSignedCertificate(PUBLIC_IP), private: selfSignedCertificate() }
    await writeFile(this.path('ca.pem'), pems.public + pems.private)
    this.proxy.forwardTo(await island.expose(PORTS.s3))
    await island.listen(this.proxy.server(), '127.0.0.1', PORTS.proxy)
    await island.listen(this.proxy.server(pems.private), '127.0.0.1', PORTS.proxy + 1)
    await island.listen(this.proxy.server(pems.public), PUBLIC_IP, 443)
    this.#apiPort = await island.expose(PORTS.api)
    await writeInverterApp(this.path('inverter'))
  }

  async #startServer(server: S3Server): Promise<void> {
    const [program = '', dir] = [PROGRAMS[server], this.path('server')]
    const identities = [{ name: 'tester', credentials: [KEYS], actions: ['Admin', 'Read', 'Write', 'List', 'Tagging'] }]
    await writeFile(join(this.dir, 's3.json'), JSON.stringify({ identities }))
    const weed = [
      ...['server', `-dir=${dir}`, '-ip=127.0.0.1', '-master.telemetry=false', '-master.volumeSizeLimitMB=512'],
      ...['-volume.max=100', '-s3', `-s3.port=${PORTS.s3}`, `-s3.config=${this.path('s3.json')}`, '-s3.port.iceberg=0'],
      ...[`-s3.localSocket=${dir}/s3.sock`, `-filer.localSocket=${dir}/filer.sock`]
    ]
    this.#server = this.island.start(
      [program, ...(server === 'minio' ? ['server', dir, '--address', `127.0.0.1:${PORTS.s3}`, '--quiet'] : weed)],
      { ...QUIET_MINIO, HOME: this.dir, MINIO_ROOT_USER: KEYS.accessKey, MINIO_ROOT_PASSWORD: KEYS.secretKey }
    )
    for (const end = Date.now() + 180_000; ; await sleep(500))
      try {
        await this.rclone('mkdir', 's3:data', '--retries=1', '--low-level-retries=1')
        return
      } catch (error) {
        if (Date.now() > end || this.#server.exitCode !== null) throw error
      }
  }

  /** Leaves the coordinator this much above its reserve. */
  async shrinkDisk(spareMiB: number): Promise<void> {
    const { blocks, bfree, bsize } = await statfs(this.island.path(this.path('disk')))
    const size = (blocks - bfree) * bsize + LIMITS.diskReserveBytes + spareMiB * MIB
    await this.island.run(['mount', '--options-mode=ignore', '-o', `remount,size=${size}`, this.path('disk')])
  }

  path(...parts: readonly string[]): string {
    return join(this.dir, ...parts)
  }

  get coordinatorDir(): string {
    return this.path('disk/coordinator')
  }

  get #env(): NodeJS.ProcessEnv {
    return { NODE_EXTRA_CA_CERTS: this.path('ca.pem'), AWS_EC2_METADATA_DISABLED: 'true', HOME: this.dir }
  }

  /** Starts or restarts the coordinator. Its secrets are named after `ENDPOINTS`. */
  async startCoordinator(env: NodeJS.ProcessEnv = {}): Promise<void> {
    const isFirst = (this.coordinator as StartedNode | undefined) === undefined
    if (!isFirst) this.#earlierLogs += this.coordinator.log()
    const own = await Promise.all(OWN.map(async name => (await loadIdentity(this.path(name))).peerId))
    const args = [
      ...['--listen', `/ip4/127.0.0.1/tcp/${PORTS.peers}`, '--api-port', `${PORTS.api}`, '--profile', 'local'],
      ...['--no-containers', '--allow-inner-sources', ...own.flatMap(peer => ['--own', peer])]
    ]
    this.coordinator = await launch(this.island.prefix, 'coordinator', this.coordinatorDir, args, {
      ...this.#env,
      ...env
    })
    this.api = (await Api.of(this.island.path(this.coordinatorDir))).through(() => `http://127.0.0.1:${this.#apiPort}`)
    if (isFirst) for (const [id, endpoint] of Object.entries(ENDPOINTS)) await this.storeSecret(id, endpoint)
  }

  async storeSecret(id: string, endpoint: string, api = this.api): Promise<void> {
    const secret = { id, secretType: 'aws', accessKey: KEYS.accessKey, params: { endpoint } }
    await api.call('POST', '/v1/auth/secrets', { secret, secretKey: KEYS.secretKey })
  }

  /** Stores temporary keys, which MinIO limits by these statements of a policy. */
  async storeLimitedSecret(id: string, statements: readonly object[]): Promise<void> {
    const policy = JSON.stringify({ Version: '2012-10-17', Statement: statements })
    const form = new URLSearchParams({ Action: 'AssumeRole', Version: '2011-06-15', Policy: policy })
    const signing = ['--aws-sigv4', 'aws:amz:us-east-1:sts', '--user', `${KEYS.accessKey}:${KEYS.secretKey}`]
    const xml = await this.island.run(['curl', '-fsS', '--noproxy', '*', ...signing, '-d', `${form}`, ENDPOINTS.server])
    const field = (name: string): string => new RegExp(`<${name}>([^<]*)`).exec(xml)?.[1] ?? ''
    const params = { endpoint: ENDPOINTS.server, sessionToken: field('SessionToken') }
    const secret = { id, secretType: 'aws', accessKey: field('AccessKeyId'), params }
    await this.api.call('POST', '/v1/auth/secrets', { secret, secretKey: field('SecretAccessKey') })
  }

  /** Starts a worker: the coordinator's own if it is named "own" or "own2". Resolves once it has made an offer. */
  async startWorker(name: string, args: readonly string[] = [], main?: string): Promise<StartedNode> {
    const { peerId, addresses } = this.coordinator
    const all = [
      ...['--listen', '/ip4/127.0.0.1/tcp/0', '--profile', 'local', '--no-containers', '--slots', '2'],
      ...['--peer', addresses[0] ?? '', ...(OWN.includes(name) ? ['--own', peerId] : []), ...args]
    ]
    const worker = await launch(this.island.prefix, 'worker', this.path(name), all, this.#env, main)
    this.workers.set(name, worker)
    while (!(await this.machine(name))?.slots) await sleep(100)
    return worker
  }

  async machine(name: string): Promise<Record<string, any> | undefined> {
    const { machines } = (await this.api.call('GET', '/v1/computing/machines')) as { machines: Record<string, any>[] }
    return machines.find(({ peer, connected }) => connected && peer === this.workers.get(name)?.peerId)
  }

  async stopWorkers(): Promise<void> {
    for (const worker of this.workers.values()) await worker.stop('SIGKILL')
    this.workers.clear()
  }

  /** The command line of rclone, in which "s3:" is the server. */
  rcloneCommand(...args: readonly string[]): readonly string[] {
    const settings = Object.entries({
      TYPE: 's3',
      PROVIDER: 'Other',
      ENDPOINT: ENDPOINTS.server,
      ACCESS_KEY_ID: KEYS.accessKey,
      SECRET_ACCESS_KEY: KEYS.secretKey
    }).map(([name, value]) => `RCLONE_CONFIG_S3_${name}=${value}`)
    return ['env', '-i', 'AWS_EC2_METADATA_DISABLED=true', ...settings, RCLONE ?? '', '--config=', '--quiet', ...args]
  }

  async rclone(...args: readonly string[]): Promise<string> {
    return await this.island.run(this.rcloneCommand(...args))
  }

  /** Runs the CLI, which must succeed. */
  async cli(...args: readonly string[]): Promise<string> {
    return await this.island.run([process.execPath, MAIN, ...args, '--data', this.coordinatorDir], this.#env)
  }

  /** Puts random objects below a prefix, and keeps a copy in the directory of that name. */
  async fill(prefix: string, count: number, bytes = MIB + 1000): Promise<void> {
    await mkdir(this.path(prefix), { recursive: true })
    for (let i = 0; i < count; i++) await writeFile(this.path(prefix, objectName(i)), randomBytes(bytes))
    await this.rclone('copy', this.path(prefix), `s3:data/${prefix}`)
  }

  /** Replaces an object and its copy. */
  async replace(prefix: string, index: number, content: Uint8Array): Promise<void> {
    await writeFile(this.path(prefix, objectName(index)), content)
    await this.rclone('copyto', this.path(prefix, objectName(index)), `s3:data/${prefix}/${objectName(index)}`)
  }

  /** The output that the app gives for a prefix when it runs alone. */
  async expected(prefix: string): Promise<Hashes> {
    const names = (await readdir(this.path(prefix))).sort()
    const hashes: Hashes = {}
    for (const [i, name] of names.entries()) {
      await invertAlone(this.path(prefix, name), this.path('alone'))
      const path = `out_${String(i).padStart(String(names.length - 1).length, '0')}.bin`
      hashes[path] = sha256(await readFile(this.path('alone')))
    }
    return hashes
  }

  /** Everything below a prefix, as rclone downloads it. */
  async objects(prefix: string): Promise<Hashes> {
    const lines = (await this.rclone('hashsum', 'sha256', '--download', `s3:data/${prefix}`)).split('\n')
    return Object.fromEntries(lines.filter(line => line !== '').map(line => [line.slice(66), line.slice(0, 64)]))
  }

  async files(dir: string): Promise<Hashes> {
    const entries = await readdir(this.path(dir), { recursive: true, withFileTypes: true })
    const hashes: Hashes = {}
    for (const { name, parentPath } of entries.filter(entry => entry.isFile() && !entry.name.startsWith('.')))
      hashes[name] = sha256(await readFile(join(parentPath, name)))
    return hashes
  }

  /** Submits a job with the CLI, and returns its id. */
  async submit(input: string, out: string, secret: keyof typeof ENDPOINTS, ...args: string[]): Promise<string> {
    const places = ['--input', input.includes(':') ? input : `s3://data/${input}/`, '--secret', secret]
    const to = out === '' ? [] : ['--out', `s3://data/${out}/`]
    const all = [
      'job',
      'run',
      '--app',
      this.path('inverter'),
      ...places,
      ...to,
      '--detach',
      '--output',
      'json',
      ...args
    ]
    return (JSON.parse(await this.cli(...all)) as JobView).id
  }

  async addMember(id: string): Promise<Api> {
    await this.api.call('POST', '/v1/auth/users', { id })
    await this.api.call('POST', '/v1/wallet/topup', { amount: '10', userId: id })
    return this.api.as((await this.api.call('POST', '/v1/auth/api_key', { name: id, userId: id })).apiKey as string)
  }

  /** The body of a direct job for the API. */
  async request(api: Api, input: string, out: string, secret: string): Promise<object> {
    return {
      app: await pushWasm(api, 'inverter', await inverter()),
      dataSource: locationOf(`s3://data/${input}/`, secret),
      dataDestination: locationOf(`s3://data/${out}/`, secret),
      config: { direct: true }
    }
  }

  async ended(id: string): Promise<JobView> {
    return (await this.api.waitFor(id, ended, 180_000)) as JobView
  }

  logs(): string {
    return [this.#earlierLogs, ...[this.coordinator, ...this.workers.values()].map(node => node.log())].join('\n')
  }

  async close(): Promise<void> {
    await this.stopWorkers()
    await (this.coordinator as StartedNode | undefined)?.stop('SIGKILL')
    if (this.#server?.exitCode === null && this.#server.kill('SIGKILL')) await once(this.#server, 'exit')
    this.proxy.close()
    await this.island.close()
    await rm(this.dir, { recursive: true, force: true })
  }
}

/** The name needs escaping in a URL and in its signature. */
export const objectName = (index: number): string => `${String(index).padStart(6, '0')} ä+(x)&.bin`
