import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { mkdir, readdir, readFile, writeFile } from 'node:fs/promises'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { execFileSync, spawn } from 'node:child_process'
import { join } from 'node:path'
import { AxeBuilder } from '@axe-core/playwright'
import { multiaddr } from '@multiformats/multiaddr'
import { Agent, fetch } from 'undici'
import { describe, expect, it, onTestFinished } from 'vitest'
import type { MachineView } from '../../../src/coordinator/reports/views.ts'
import type { LabView } from '../../../src/model/lab-page.ts'
import { LIMITS } from '../../../src/model/limits.ts'
import type { InvitationView } from '../../../src/service/invitations.ts'
import { bareNode } from '../../network/support/bare-node.ts'
import { hasBrowser, openBrowser, openPage } from '../../support/browser.ts'
import { selfSignedCertificate } from '../../support/certificate.ts'
import { nightshift, until } from '../../support/command.ts'
import { Api, ended, launch, type StartedNode } from '../../support/nodes.ts'
import { nodesOfEachTest } from '../../support/nodes-of-test.ts'
import { compileWat, NOOP, pushWasm, submitNoops } from '../../support/wasm.ts'
import { bridgeTo, upgradeStatus } from '../../support/websocket-bridge.ts'
import { ROOT } from '../../upgrade/releases.ts'
import { API_PROTOCOL } from '../../../src/network/api-stream.ts'
import type { CoordinatorAccess } from '../../../src/coordinator/access/coordinator-access.ts'

const NGINX = join(ROOT, 'node_modules/.cache/nightshift/nginx/usr/sbin/nginx')
const PICTURE = join(ROOT, 'docs/pictures/job.webp')
const MARKUP = '<img src=x onerror=alert(1)>'

describe("a lab's public page", () => {
  const nodes = nodesOfEachTest()

  async function freePort(): Promise<number> {
    const server = createServer()
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const { port } = server.address() as AddressInfo
    await once(server.close(), 'close')
    return port
  }

  /** With the per-host limits of a public coordinator. */
  async function startLab(options: readonly string[] = [], given?: number) {
    const port = given ?? (await freePort())
    const listen = ['--listen', `/ip4/127.0.0.1/tcp/${port}`, '--no-dht', '--no-containers']
    const node = await launch([], 'coordinator', join(nodes.dir, 'lab'), [...listen, ...options])
    onTestFinished(async () => await node.stop('SIGKILL'))
    const run = async <T>(...args: string[]): Promise<T> =>
      JSON.parse((await nightshift(...args, '--data', node.dataDir, '--output', 'json')).stdout) as T
    const invite = async (...args: string[]) =>
      await run<InvitationView & { link: string }>('invite', '--address', `127.0.0.1:${port}`, ...args)
    return { node, port, run, invite, api: await Api.of(node.dataDir) }
  }

  async function dialThrough(lab: StartedNode, link: string, options = {}): Promise<string> {
    const bridge = await bridgeTo(link, options)
    onTestFinished(bridge.close)
    return `${bridge.address}/p2p/${lab.peerId}`
  }

  /** A worker that has accepted an invitation, and so has names. */
  async function volunteer(name: string, address: string, names: object): Promise<StartedNode> {
    const dataDir = join(nodes.dir, name)
    await mkdir(dataDir, { mode: 0o700 })
    const [bridge, peer] = address.split('/p2p/')
    const lending = { ...names, coordinators: [{ name: 'lab', peer, addresses: [bridge] }] }
    await writeFile(join(dataDir, 'lending.json'), JSON.stringify(lending))
    await nightshift('config', 'set', 'profile', 'always', '--data', dataDir)
    const node = await launch([], 'worker', dataDir, ['--listen', '/ip4/127.0.0.1/tcp/0', '--no-containers'])
    onTestFinished(async () => await node.stop('SIGKILL'))
    return node
  }

  const labAt = async (link: string): Promise<LabView> => (await (await fetch(`${link}lab.json`)).json()) as LabView

  it('is served only while an invitation for the web is valid, and takes WebSockets from its own origin only', async () => {
    const { node, port, run, invite } = await startLab()
    const link = `http://127.0.0.1:${port}/`
    expect((await invite()).link).toBeUndefined()
    await expect(fetch(link)).rejects.toThrow()

    const made = await invite('--web', '--name', MARKUP)
    expect(made.link).toBe(link)
    const page = await fetch(link)
    expect(page.headers.get('content-security-policy')).toContain("frame-ancestors 'none'")
    expect(await page.text()).not.toContain(MARKUP)
    for (const path of ['v1/computing/jobs', 'v1/auth/page', 'tab/pyodide/..%2f..%2fpackage.json'])
      expect((await fetch(link + path)).status, path).toBe(404)
    const { build } = await labAt(link)
    expect((await fetch(`${link}lab-page/main.js?v=${build}`)).headers.get('cache-control')).toContain('immutable')
    expect((await fetch(`${link}lab-page/main.js?v=old`)).status).toBe(410)

    expect(await upgradeStatus(link, { origin: `http://127.0.0.1:${port}` })).toBe(101)
    expect(await upgradeStatus(link, { origin: 'http://other.example' })).toBe(403)
    expect(await upgradeStatus(link, {})).toBe(403)
    // DNS rebinding
    const rebound = `other.example:${port}`
    expect(await upgradeStatus(link, { origin: `http://${rebound}`, headers: { host: rebound } })).toBe(403)

    // Peers still get in on the same port.
    const peer = await bareNode()
    onTestFinished(async () => await peer.stop())
    await peer.start()
    await peer.dial(multiaddr(node.addresses[0]))

    const second = await invite('--web')
    expect(await run('invite', 'revoke', second.id)).toEqual({ revoked: second.id, pageOpenBy: [made.id] })
    expect((await fetch(link)).status).toBe(200)
    expect(await run('invite', 'revoke', made.id)).toEqual({ revoked: made.id, pageOpenBy: [] })
    for (const path of ['', 'lab.json', 'picture', 'tab/worker.js']) expect((await fetch(link + path)).status).toBe(404)
    expect(await upgradeStatus(link, { origin: `http://127.0.0.1:${port}` })).toBe(403)
    const refused = await nightshift('invite', '--url', 'https://lab.example/lend', '--data', node.dataDir)
    expect(refused.stderr).toContain('NS_E_USAGE')
  })

  it.runIf(hasBrowser)('shows chosen jobs and volunteers who chose a name, as text, also after a kill', async () => {
    const { node, port, run, invite, api } = await startLab()
    const { link } = await invite('--web', '--name', `Glacier ${MARKUP}`)
    const address = await dialThrough(node, link)
    const named = await volunteer('named', address, { publicName: MARKUP, team: 'Night owls' })
    const quiet = await volunteer('quiet', address, { name: 'private-hostname' })
    await until(async () => (await labAt(link)).connected === 2)
    const [shown, other] = [await submitNoops(api, 12), await submitNoops(api, 3)]
    for (const id of [shown, other]) await api.waitFor(id, ended, 120_000)
    const about = join(nodes.dir, 'about.md')
    const markdown = `# Ice\n\nWe *model* glaciers. ${MARKUP} [x](javascript:alert(1)) ![i](http://other.example/i.png)`
    await writeFile(about, Buffer.from(`\uFEFF${markdown}`, 'utf16le'))
    await run('page', 'about', about)
    await run('page', 'show', shown, '--title', `Melt ${MARKUP}`)

    await run('page', 'news', 'to be removed')
    await run('page', 'news', `New ${MARKUP}`)
    await run('page', 'news', '2', '--remove')
    await run('page', 'picture', PICTURE, '--title', MARKUP)

    await node.stop('SIGKILL')
    await startLab([], port)
    const lab = await labAt(link)
    expect(lab.jobs).toEqual([{ id: shown, title: `Melt ${MARKUP}`, state: 'finished', done: 12, total: 12 }])
    expect(lab.results).toBeGreaterThanOrEqual(15)
    expect(lab.contributors).toEqual([{ name: MARKUP, hours: expect.any(Number), results: expect.any(Number) }])
    expect(lab.teams).toEqual([{ ...lab.contributors[0], name: 'Night owls' }])
    expect(lab.hours).toBeGreaterThan(lab.contributors[0]?.hours ?? Infinity)
    for (const secret of [other, named.peerId, quiet.peerId, 'private-hostname'])
      expect(JSON.stringify(lab)).not.toContain(secret)

    const browser = await openBrowser()
    onTestFinished(async () => await browser.close())
    const { page, troubles } = await openPage(browser)
    const loaded: string[] = []
    page.on('request', request => loaded.push(new URL(request.url()).pathname))
    await page.goto(link)
    await page.getByRole('cell', { name: MARKUP }).waitFor()
    expect(await page.getByRole('heading', { level: 1 }).textContent()).toBe(`Glacier ${MARKUP}`)
    expect(await page.locator('#about em').textContent()).toBe('model')
    expect(await page.locator(':not(figure) > img, figcaption *, a[href^="javascript"]').count()).toBe(0)
    expect(await page.locator('#news li div').allTextContents()).toEqual([`New ${MARKUP}`])
    await until(async () => await page.locator('#picture img').evaluate((it: HTMLImageElement) => it.naturalWidth > 0))
    const sizes = await page.evaluate(() =>
      performance
        .getEntries()
        .map(it => (it.name.includes('/picture') ? 0 : ((it as PerformanceResourceTiming).decodedBodySize ?? 0)))
    )
    expect(sizes.reduce((sum, size) => sum + size)).toBeLessThan(200 * 1024)
    expect(await page.locator('#about a').getAttribute('target')).toBe('_blank')
    expect(await page.getByRole('button', { name: 'Lend this computer' }).isEnabled()).toBe(true)
    for (const width of [1280, 360]) {
      await page.setViewportSize({ width, height: 800 })
      expect((await new AxeBuilder({ page }).analyze()).violations).toEqual([])
      expect(await page.evaluate(() => document.documentElement.scrollWidth)).toBeLessThanOrEqual(width)
    }
    expect(loaded.filter(path => path.startsWith('/tab/'))).toEqual([])
    expect(troubles).toEqual([])

    await run('page', 'hide', MARKUP.toUpperCase())
    await until(async () => (await labAt(link)).contributors.length === 0)
    expect((await labAt(link)).teams).toHaveLength(1)
  })

  it('serves only pictures and bundles', async () => {
    const { node, run, invite } = await startLab()
    const { link } = await invite('--web')
    const refusal = async (...args: string[]) => (await run<{ error?: { code: string } }>('page', ...args)).error?.code
    const file = async (name: string, content: string | Buffer): Promise<string> => {
      await writeFile(join(nodes.dir, name), content)
      return join(nodes.dir, name)
    }
    const picture = await readFile(PICTURE)
    const svg = await file('a.png', '<svg xmlns="http://www.w3.org/2000/svg"><script>alert(1)</script></svg>')
    expect(await refusal('picture', svg)).toBe('NS_E_USAGE')
    expect(await refusal('picture', await file('b.webp', Buffer.concat([picture], 3e6)))).toBe('NS_E_USAGE')
    expect(await refusal('picture', join(nodes.dir, 'missing'))).toBe('NS_E_INPUT_UNREADABLE')
    expect(await refusal('picture')).toBe('NS_E_USAGE')
    expect(await refusal('news', '1', '--remove')).toBe('NS_E_USAGE')
    expect(await refusal('download', PICTURE)).toBe('NS_E_INPUT_UNREADABLE')
    await run('page', 'picture', PICTURE)
    const served = await fetch(`${link}picture`)
    expect(served.headers.get('content-type')).toBe('image/webp')
    expect(Buffer.from(await served.arrayBuffer()).equals(picture)).toBe(true)
    await run('page', 'picture', '--remove')
    expect((await fetch(`${link}picture`)).status).toBe(404)
    expect(await readdir(join(node.dataDir, 'page'))).toEqual([])

    const name = 'nightshift-9.0.0-linux-x64'
    await mkdir(join(nodes.dir, name))
    await file(`${name}/install`, '')
    execFileSync('tar', ['-czf', 'renamed.tgz', name], { cwd: nodes.dir })
    const [bundle, url] = [join(nodes.dir, 'renamed.tgz'), 'https://lab.example/get?a=1&b=2']
    for (const bad of ["https://lab.example/'; id #", 'file:///etc/passwd', 'https://lab.example/\n'])
      expect(await refusal('download', bundle, '--url', bad), bad).toBe('NS_E_USAGE')
    await run('page', 'download', bundle, '--url', url)
    const [sha256] = execFileSync('sha256sum', [bundle], { encoding: 'utf8' }).split(' ')
    await expect
      .poll(async () => await labAt(link), { timeout: 30_000 })
      .toMatchObject({ download: { name, url, sha256 } })
    expect((await fetch(`${link}download`)).status).toBe(404)
  })

  it("shows a job's own name but not its input's, and no total of an open job", async () => {
    const { run, invite, api } = await startLab()
    const { link } = await invite('--web')
    const input = join(nodes.dir, 'patients-oslo.csv')
    await writeFile(input, 'a\n')
    const app = await pushWasm(api, 'noop', await compileWat(NOOP))
    for (const options of [[], ['--open', '--name', 'Melt on Greenland']]) {
      const { id } = await run<{ id: string }>('job', 'run', '--app', app, '--input', input, '--detach', ...options)
      await run('page', 'show', id)
    }
    await expect
      .poll(async () => (await labAt(link)).jobs, { timeout: 30_000 })
      .toMatchObject([{ title: 'Melt on Greenland', resultsPerHour: expect.any(Number) }, { title: app }])
    expect((await labAt(link)).jobs[1]).not.toHaveProperty('resultsPerHour')
  })

  it('is served with TLS, and sends plain HTTP there', async () => {
    const pem = selfSignedCertificate()
    const file = join(nodes.dir, 'tls.pem')
    await writeFile(file, pem)
    const { node, port, invite } = await startLab(['--tls-cert', file, '--tls-key', file])
    const { link } = await invite('--web')
    expect(link).toBe(`https://127.0.0.1:${port}/`)
    const dispatcher = new Agent({ connect: { ca: pem } })
    expect((await fetch(link, { dispatcher })).status).toBe(200)
    const plain = await fetch(`http://127.0.0.1:${port}/`, { redirect: 'manual' })
    expect(plain.headers.get('location')).toBe(link)
    const api = await Api.of(node.dataDir)
    await volunteer('worker', await dialThrough(node, link, { ca: pem }), {})
    expect((await api.waitFor(await submitNoops(api, 3), ended, 120_000)).state).toBe('COMPLETED')
    await node.stop()
    expect(node.process.exitCode).toBe(0)
  })

  /** nginx with the configuration of docs/browsers.md. */
  async function startProxy(to: number): Promise<{ readonly link: string; readonly ca: string }> {
    const [ca, port, dir] = [selfSignedCertificate(), await freePort(), join(nodes.dir, 'nginx')]
    await mkdir(dir)
    await writeFile(join(dir, 'tls.pem'), ca)
    const temporary = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(name => `${name}_temp_path ${dir};`)
    await writeFile(
      join(dir, 'nginx.conf'),
      `daemon off; master_process off; pid ${dir}/pid; events {}
      http { access_log off; ${temporary.join(' ')} server {
        listen 127.0.0.1:${port} ssl; ssl_certificate tls.pem; ssl_certificate_key tls.pem;
        location / {
          proxy_pass http://127.0.0.1:${to};
          proxy_http_version 1.1;
          proxy_set_header Upgrade $http_upgrade;
          proxy_set_header Connection $http_connection;
          proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
        } } }`
    )
    const nginx = spawn(NGINX, ['-c', join(dir, 'nginx.conf'), '-e', 'stderr'], { stdio: 'ignore' })
    onTestFinished(() => void nginx.kill('SIGKILL'))
    await until(
      async () =>
        await once(connect(port, '127.0.0.1').end(), 'connect').then(
          () => true,
          () => false
        )
    )
    return { link: `https://127.0.0.1:${port}/`, ca }
  }

  it.runIf(existsSync(NGINX))('takes the address of a tab from a declared proxy, and not from the tab', async () => {
    const { node, port, invite, api } = await startLab(['--api-proxy', '127.0.0.1'])
    const { link, ca } = await startProxy(port)
    expect((await invite('--url', link)).link).toBe(link)
    expect((await fetch(link, { dispatcher: new Agent({ connect: { ca } }) })).status).toBe(200)
    const options = { ca, localAddress: '127.0.0.9', headers: { 'x-forwarded-for': '11.22.33.44' } }
    const claimed = await dialThrough(node, link, options)
    // As the proxy would report two clients of the internet.
    const from = async (ip: string) =>
      await dialThrough(node, `http://127.0.0.1:${port}/`, {
        origin: new URL(link).origin,
        headers: { 'x-forwarded-for': ip }
      })
    const workers = [
      await volunteer('claims', claimed, {}),
      await volunteer('one', await from('11.22.33.44'), {}),
      await volunteer('two', await from('1.2.3.4, 11.22.33.44'), {})
    ]
    const list = async () =>
      (await api.call('GET', '/v1/computing/machines')) as {
        machines: MachineView[]
        sharedAddress?: { workers: string[] }
      }
    await until(async () => (await list()).machines.filter(({ slots }) => slots > 0).length === 3)
    expect((await list()).sharedAddress?.workers.toSorted()).toEqual(
      workers
        .slice(1)
        .map(({ peerId }) => peerId)
        .toSorted()
    )
  })

  it('counts one person behind a declared CDN as one host, and warns of a CDN that is not declared', async () => {
    const { node, invite, api } = await startLab(['--api-proxy', '127.0.0.1,11.22.0.0/16'])
    const { link } = await invite('--web')
    const through = async (chain: string) => await dialThrough(node, link, { headers: { 'x-forwarded-for': chain } })
    for (const cdn of ['11.22.1.1', '11.22.2.1']) await volunteer(cdn, await through(`12.0.0.1, ${cdn}`), {})
    const status = async () =>
      (await api.call('GET', '/v1/computing/status')) as ReturnType<CoordinatorAccess['status']>
    await until(async () => (await status()).workers === 2)
    expect((await status()).sharedAddress?.hosts).toBe(1)
    expect(node.log()).not.toContain('--api-proxy')
    await volunteer('undeclared', await through('12.0.0.1, 13.0.0.1'), {})
    await until(async () => /13\.0\.0\.1.*--api-proxy/.test(node.log()))
  })

  it('counts all tabs behind an undeclared proxy on the same machine as one host', async () => {
    const { node, port, invite, api } = await startLab()
    await invite('--url', 'https://lend.example')
    const address = await dialThrough(node, `http://127.0.0.1:${port}/`, { origin: 'https://lend.example' })
    for (const name of ['one', 'two']) await volunteer(name, address, {})
    const status = async () =>
      (await api.call('GET', '/v1/computing/status')) as ReturnType<CoordinatorAccess['status']>
    await until(async () => (await status()).workers === 2)
    expect((await status()).sharedAddress?.hosts).toBe(1)
  })

  it('admits 16 tabs from one address, and a classroom once that address is allowed', async () => {
    const { node, run, invite } = await startLab(['--api-proxy', '127.0.0.1'])
    const { link } = await invite('--web')
    async function admitted(ip: string, count: number): Promise<number> {
      const address = multiaddr(await dialThrough(node, link, { headers: { 'x-forwarded-for': ip } }))
      const peers = await Promise.all(Array.from({ length: count }, async () => await bareNode()))
      let open = 0
      for (const peer of peers) {
        onTestFinished(async () => await peer.stop())
        await peer.start()
        // The connection rate makes some try again.
        await until(
          async () =>
            await peer.dial(address).then(
              () => true,
              () => false
            )
        )
        // This stream also stands for a Hello, without which the connection would be closed.
        const [connection] = peer.getConnections()
        open += await (connection?.newStream(API_PROTOCOL).then(
          () => 1,
          () => 0
        ) ?? 0)
      }
      return open
    }
    expect(await admitted('11.22.33.1', 18)).toBe(LIMITS.connectionsPerHost)
    await run('page', 'allow', '11.22.33.2')
    expect(await admitted('11.22.33.2', 40)).toBe(40)
    expect((await nightshift('page', 'allow', 'room', '--data', node.dataDir)).stderr).toContain('NS_E_USAGE')
  })

  it("limits a host's HTTP connections and downloads", async () => {
    const { port, invite } = await startLab()
    const { link } = await invite('--web')
    const stalled = new Set<Socket>()
    onTestFinished(() => stalled.forEach(socket => socket.destroy()))
    // Below the connection rate, until one is refused. A header timeout would end it with a response.
    let isRefused = false
    for (let i = 0; i < 3 * LIMITS.connectionsPerHost && !isRefused; i++) {
      const socket = connect(port, '127.0.0.1').on('error', () => undefined)
      stalled.add(socket.on('close', () => (isRefused ||= socket.bytesRead === 0)))
      socket.resume().write('GET / HTTP/1.1\r\n')
      await new Promise(resolve => setTimeout(resolve, 1500 / LIMITS.inboundConnectionRate.perSecond))
    }
    await until(async () => isRefused)
    for (const socket of stalled) socket.destroy()

    await until(
      async () =>
        await fetch(link).then(
          ({ ok }) => ok,
          () => false
        )
    )
    const statuses = new Set<number>()
    for (let i = 0; i < 20 && !statuses.has(429); i++) {
      const response = await fetch(`${link}tab/pyodide/pyodide.asm.wasm`, {
        headers: { 'accept-encoding': 'identity' }
      })
      await response.arrayBuffer()
      statuses.add(response.status)
    }
    expect([...statuses]).toEqual([200, 429])
  })
})
