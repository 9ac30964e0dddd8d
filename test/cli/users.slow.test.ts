import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { findCoordinator } from '../../src/sdk/client/connect.ts'
import { requestOf } from '../../src/sdk/jobs/run-request.ts'
import { TERMINAL } from '../../src/cli/terminal.ts'
import { uploadInput } from '../../src/sdk/jobs/sending.ts'
import { runCommand } from '../../src/cli/program.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'
import { folder } from '../support/folder.ts'
import { captureStream } from '../support/heard.ts'

interface CommandResult {
  readonly exitCode: number
  readonly out: any
  readonly said: string
}

const ALLOWLISTED_PEER = '12D3KooWGPJt76F72EiaacNd5w3RWtiyEgkon8oxbxotbZ8cEgTG'

describe('multi-user CLI', () => {
  let network: LocalNetwork
  let files: Server
  let home: string
  let out: string
  let said: string
  beforeAll(async () => {
    home = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
    const [cert, key] = [join(home, 'cert.pem'), join(home, 'key.pem')]
    const subject = ['-subj', '/CN=nightshift', '-addext', 'subjectAltName=IP:127.0.0.1']
    const kind = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes']
    execFileSync('openssl', ['req', '-x509', '-days', '2', ...kind, ...subject, '-keyout', key, '-out', cert], {
      stdio: 'ignore'
    })
    const tls = { cert: readFileSync(cert, 'utf8'), key: readFileSync(key, 'utf8') }
    const remoteApi = { host: '127.0.0.1', port: 0, tls }
    network = await localNetwork(1, '1000', undefined, {
      remoteApi,
      allowInnerSources: true,
      trusted: [ALLOWLISTED_PEER]
    })
    files = createServer((_, response) => response.end('one\ntwo\n')).listen(0, '127.0.0.1')
    await once(files, 'listening')
  })
  afterAll(async () => {
    files.close()
    await network.close()
    await rm(home, { recursive: true, force: true })
  })
  beforeEach(() => {
    out = said = ''
    captureStream('stdout', text => {
      out += text
    })
    captureStream('stderr', text => {
      said += text
    })
    // Simulate a client machine: no coordinator, and a persistent login.
    vi.stubEnv('NIGHTSHIFT_DATA', join(home, 'none'))
    vi.stubEnv('NIGHTSHIFT_CLUSTER', join(home, 'none'))
    vi.stubEnv('NIGHTSHIFT_CONFIG', join(home, 'config'))
  })
  afterEach(() => {
    vi.restoreAllMocks()
    vi.unstubAllEnvs()
  })

  async function command(...args: readonly string[]): Promise<CommandResult> {
    out = said = ''
    const exitCode = await runCommand(['node', 'nightshift', ...args, '--output', 'json'])
    return { exitCode, out: JSON.parse(out) as unknown, said }
  }

  /** A command that must succeed. Returns its JSON. */
  async function run(...args: readonly string[]): Promise<any> {
    const answer = await command(...args)
    expect(answer.exitCode, answer.said).toBe(0)
    return answer.out
  }

  /** Like `run`, on the coordinator's machine. */
  async function runOnCoordinator(...args: readonly string[]): Promise<any> {
    return await run(...args, '--data', join(network.dir, 'coordinator'))
  }

  /** Logs in from another machine. */
  async function login(key: string): Promise<void> {
    writeFileSync(join(home, 'key'), `${key}\n`)
    const trust = ['--ca', join(home, 'cert.pem'), '--key-file', join(home, 'key')]
    await run('login', network.coordinator.remoteApiUrl ?? '', ...trust)
  }

  it('creates an API key that works until revoked', async () => {
    const made = await runOnCoordinator('key', 'create', 'builds', '--expires', '90d')
    expect(Object.keys(made as object)).toEqual(['id', 'key', 'url'])
    const ask = async (): Promise<number> =>
      (await fetch(`${made.url}/v1/computing/jobs`, { headers: { authorization: String(made.key) } })).status
    expect(await ask()).toBe(200)
    expect(await runOnCoordinator('key', 'list')).toMatchObject({
      keys: [{ id: made.id, name: 'builds', revoked: false }]
    })
    await runOnCoordinator('key', 'revoke', String(made.id))
    expect(await ask()).toBe(401)
  })

  it('resolves a localhost login to the address that the coordinator listens on', async () => {
    const { apiUrl } = network.coordinator
    writeFileSync(join(home, 'key'), String((await runOnCoordinator('key', 'create', 'here')).key))
    const address = apiUrl.replace('127.0.0.1', 'localhost')
    expect(await run('login', address, '--key-file', join(home, 'key'))).toMatchObject({ url: apiUrl })
  })

  it('sends hidden input files to third-party machines, or withholds them, only when told which', async () => {
    await login(String((await runOnCoordinator('key', 'create', 'laptop')).key))
    const input = await folder({ 'a.txt': 'a', '.env': 'KEY=1', '.git/config': 'x' })
    const all = ['.env', '.git/config', 'a.txt']
    const sent = async (
      options: { hidden?: boolean; trust?: string },
      dataDir?: string
    ): Promise<readonly string[]> => {
      const files = await uploadInput(await findCoordinator(dataDir), input, { ...options, frontend: TERMINAL })
      return files.map(({ path }) => path)
    }
    await expect(sent({ trust: 'private' })).rejects.toMatchObject({ code: 'NS_E_USAGE' })
    expect(await sent({ trust: 'private', hidden: false })).toEqual(['a.txt'])
    expect(await sent({ hidden: true })).toEqual(all)
    // A local coordinator may have untrusted workers too.
    const here = join(network.dir, 'coordinator')
    await expect(sent({}, here)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
    expect(await sent({ trust: 'private' }, here)).toEqual(all)
    const { files } = await requestOf(await findCoordinator(here), { app: 'x', input, hidden: false })
    expect(files?.map(({ path }) => path)).toEqual(['a.txt'])
  })

  it('sends the targets of input symlinks to own machines, and to others only after approval', async () => {
    await login(String((await runOnCoordinator('key', 'create', 'linker')).key))
    const dir = await folder({ 'input/a': 'a', 'store/b': 'b', 'private/c': 'c', '.ssh/id': 'key' })
    const input = join(dir, 'input')
    const here = join(network.dir, 'coordinator')
    const allowlist = process.env.NIGHTSHIFT_TRUSTED_FOLDERS
    onTestFinished(() => void (process.env.NIGHTSHIFT_TRUSTED_FOLDERS = allowlist))
    process.env.NIGHTSHIFT_TRUSTED_FOLDERS = ''
    const send = async (dataDir: string | undefined, trust: string, answer?: boolean): Promise<string[]> => {
      const frontend = { ...TERMINAL, confirm: async () => answer }
      const files = await uploadInput(await findCoordinator(dataDir), input, { frontend, trust, hidden: false })
      return files.map(({ path }) => path)
    }
    const refusal = { code: 'NS_E_INPUT_UNREADABLE' }
    symlinkSync('../store/b', join(input, 'b'))
    symlinkSync('../.ssh/id', join(input, 'key'))
    expect(await send(here, 'private')).toEqual(['a', 'b', 'key'])
    await expect(send(here, 'open')).rejects.toMatchObject(refusal)
    await expect(send(undefined, 'private')).rejects.toMatchObject(refusal)
    await expect(send(here, 'open', false)).rejects.toMatchObject(refusal)
    expect(await send(here, 'open', true)).toEqual(['a', 'b'])
    expect(await send(here, 'open')).toEqual(['a', 'b'])
    symlinkSync('../private', join(input, 'more'))
    await expect(send(here, 'open')).rejects.toMatchObject(refusal)
    process.env.NIGHTSHIFT_TRUSTED_FOLDERS = input
    expect(await send(here, 'open')).toEqual(['a', 'b', 'more/c'])
  })

  it("withholds an app's hidden files, except those of its packages", async () => {
    await login(String((await runOnCoordinator('key', 'create', 'desk')).key))
    const app = await folder({
      'manifest.json': { name: 'keeper', version: '1.0', platform: 'python-wasm' },
      'app/main.py': '',
      'app/.env': 'KEY=2',
      'app/.aws/credentials': 'key',
      'app/python-packages/a/.libs/b': ''
    })
    symlinkSync('.env', join(app, 'app/settings'))
    const client = await findCoordinator()
    const isSent = async (): Promise<boolean> =>
      await client.hasContent(createHash('sha256').update('KEY=2').digest('hex'))
    const pushed = async (): Promise<readonly string[]> =>
      (await client.blocks.get('keeper')).block.files.map(({ path }) => path)
    await expect(requestOf(client, { app })).rejects.toMatchObject({ code: 'NS_E_USAGE' })
    await expect(client.blocks.push(app)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
    const { id } = await run('job', 'run', '--app', app, '--no-hidden', '--detach')
    await run('job', 'abort', String(id))
    await command('job', 'retry', String(id), '--app', app, '--no-hidden', '--detach')
    await run('app', 'push', app, '--no-hidden')
    expect(await pushed()).toEqual(['main.py', 'python-packages/a/.libs/b'])
    await requestOf(client, { app, hidden: false })
    await client.blocks.push(app, { hidden: false })
    expect(await isSent()).toBe(false)
    await requestOf(await findCoordinator(join(network.dir, 'coordinator')), { app, config: { trust: 'private' } })
    expect(await isSent()).toBe(true)
    vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', app)
    await run('app', 'push', app, '--force', '--hidden')
    expect(said).toContain('app/.env goes to all machines')
    expect(await pushed()).toHaveLength(5)
  })

  it('reports that private jobs may run on allowlisted workers', async () => {
    expect(await runOnCoordinator('status')).toMatchObject({ trustsOthers: true })
  })

  it('confines a remote member to their own resources and monthly limit', async () => {
    await runOnCoordinator('user', 'add', 'ana', '--monthly-limit', '5')
    await runOnCoordinator('wallet', 'topup', '20', '--user', 'ana')
    await login(String((await runOnCoordinator('key', 'create', 'laptop', '--user', 'ana')).key))

    writeFileSync(join(home, 'secret'), 'very-secret')
    await run('secret', 'set', 'files', '--type', 'http', '--secret-key-file', join(home, 'secret'))
    expect(said).toContain('this goes to https://')
    expect(await run('secret', 'list')).toMatchObject({ secrets: [{ id: 'files' }] })
    expect(out + said).not.toContain('very-secret')
    const address = `http://127.0.0.1:${(files.address() as AddressInfo).port}/words.txt`
    expect(await run('datasource', 'test', address)).toMatchObject({ bytes: 8, files: [{ path: 'words.txt' }] })

    const app = await folder({
      'manifest.json': { name: 'upper', version: '0.1', platform: 'python-wasm', entrypoint: 'main.py' },
      'app/main.py': `import os
text = open(os.path.join(os.environ['TASK_DIR'], 'data.bin')).read()
open(os.path.join(os.environ['TASK_RESULTS_DIR'], 'upper.txt'), 'w').write(text.upper())`
    })
    await run('app', 'push', app, '--no-self-test')
    const [template, pulled] = [join(home, 'shout.json'), join(home, 'pulled.json')]
    await run('template', 'new', 'shout', '--app', 'upper@0.1', '--out', template)
    await run('template', 'push', template)
    await run('template', 'pull', 'shout', '--out', pulled)
    expect(JSON.parse(readFileSync(pulled, 'utf8'))).toEqual(JSON.parse(readFileSync(template, 'utf8')))

    const result = join(home, 'result')
    const job = ['job', 'run', '--template', 'shout', '--input', address, '--replicas', '1', '--out', result]
    const { id } = await run(...job)
    expect(said).toContain('this goes to https://')
    const [written = ''] = readdirSync(result).filter(name => !name.startsWith('.'))
    expect(readFileSync(join(result, written), 'utf8')).toBe('ONE\nTWO\n')
    expect(await run('job', 'list')).toMatchObject({ jobs: [{ id, state: 'COMPLETED' }] })

    const { users } = await runOnCoordinator('user', 'list')
    const ana = (users as { id: string; spent: object }[]).find(user => user.id === 'ana')
    expect(Number(Object.values(ana?.spent ?? {})[0])).toBeGreaterThan(0)
    await runOnCoordinator('user', 'change', 'ana', '--monthly-limit', '0.000000001')
    const refused = await command(...job, '--overwrite')
    expect(refused).toMatchObject({ exitCode: 1, out: { error: { code: 'NS_E_FUNDS' } } })
    expect(refused.out.error.message).toMatch(/ana may cost 0\.000000001 BYC a month, and have taken 0\.\d+ BYC in 20/)
    expect(await runOnCoordinator('user', 'change', 'ana', '--monthly-limit', 'none')).toMatchObject({
      monthlyLimit: null
    })

    await runOnCoordinator('user', 'add', 'ben')
    await login(String((await runOnCoordinator('key', 'create', 'laptop', '--user', 'ben')).key))
    expect(await run('job', 'list')).toEqual({ jobs: [] })
    expect(await command('job', 'get', String(id))).toMatchObject({ out: { error: { code: 'NS_E_JOB_UNKNOWN' } } })
    expect(await command('user', 'list')).toMatchObject({ out: { error: { code: 'NS_E_FORBIDDEN' } } })
    await run('logout')
    expect(await command('job', 'list')).toMatchObject({ out: { error: { code: 'NS_E_NO_COORDINATOR' } } })
  })
})
