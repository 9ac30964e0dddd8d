import { join } from 'node:path'
import { Readable } from 'node:stream'
import type { Browser, Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, describe, expect, it, vi } from 'vitest'
import { connect } from '../../../src/sdk/client/connect.ts'
import { readEndpoint } from '../../../src/api/endpoint.ts'
import { serveWorker } from '../../../src/api/worker.ts'
import type { WorkerNode } from '../../../src/node/worker-handle.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { askNode, barriers, enter, hasBrowser, openBrowser, openPage, signIn, tabTo } from '../../support/browser.ts'
import { type LocalNetwork, localNetwork } from '../../support/network.ts'
import { pushPython } from '../../support/push.ts'
import { folder } from '../../support/folder.ts'
import { treeOf } from '../../support/tree.ts'

/** Every tenth line is an error. */
const LINES = Array.from({ length: 4000 }, (_, i) => `${i} ${i % 10 === 0 ? 'error' : 'fine'}\n`).join('')

/** The main workflows use only the keyboard. */
describe.skipIf(!hasBrowser)('the dashboard', () => {
  let network: LocalNetwork
  let worker: WorkerNode
  let browser: Browser
  let [coordinator, workerDir] = ['', '']
  let problems: readonly string[] = []

  /** Opens a node's dashboard and signs in. */
  async function open(dataDir: string): Promise<Page> {
    const opened = await openPage(browser)
    problems = opened.troubles
    await signIn(opened.page, dataDir)
    return opened.page
  }

  beforeAll(async () => {
    network = await localNetwork(0)
    coordinator = join(network.dir, 'coordinator')
    workerDir = join(network.dir, 'lent')
    worker = await serveWorker({
      dataDir: workerDir,
      listen: ['/ip4/127.0.0.1/tcp/0'],
      mdns: false,
      profile: 'local',
      log: createLogger('silent'),
      peers: network.coordinator.addresses,
      own: [network.coordinator.peerId],
      allowProcessIsolation: true,
      ownerSettings: { profile: 'always' }
    })
    // Fails until the worker has connected.
    const own = `/v1/computing/machines/${worker.peerId}/own`
    await vi.waitFor(async () => await askNode(coordinator, 'PUT', own), { timeout: 60_000, interval: 200 })
    browser = await openBrowser()
  })
  afterEach(async () => {
    // Open pages keep streaming from their node.
    await Promise.all(browser.contexts().map(async context => await context.close()))
    expect(problems).toEqual([])
  })
  afterAll(async () => {
    await browser.close()
    await worker.close({ drain: false })
    await network.close()
  })

  it('limits a join code to one hour, since it cannot be revoked', async () => {
    const page = await open(coordinator)
    const answer = page.waitForResponse(/join-codes$/)
    await page.getByRole('button', { name: 'Add a machine' }).first().click()
    await page.getByText('A machine of yours').click()
    const { endsAt } = (await (await answer).json()) as { endsAt: number }
    expect(endsAt).toBeLessThanOrEqual(Date.now() + 3_601_000)
  })

  it('asks before a link signs in another user', async () => {
    const { page } = await openPage(browser)
    await signIn(page, coordinator)
    await askNode(coordinator, 'POST', '/v1/auth/users', { id: 'eve', name: 'Eve' })
    const key = { name: 'hers', userId: 'eve' }
    const { apiKey } = await askNode<{ apiKey: string }>(coordinator, 'POST', '/v1/auth/api_key', key)
    const asked = { method: 'POST', headers: { authorization: apiKey } }
    const answer = await fetch(new URL('/v1/auth/page_link', page.url()), asked)
    const { url } = (await answer.json()) as { url: string }
    for (const [isMeant, who] of [
      [false, 'You'],
      [true, 'Eve']
    ] as const) {
      const asking = page.waitForEvent('dialog')
      await page.goto(url)
      const dialog = await asking
      expect(dialog.message()).toContain('this link belongs to eve')
      await (isMeant ? dialog.accept() : dialog.dismiss())
      await page.getByTitle(who, { exact: true }).waitFor()
    }
  })

  it.each(['/new?like=../content/', '/jobs/..%5Ccontent%5C'])(
    'does not load a blob as a job through path traversal: %s',
    async address => {
      const { page } = await openPage(browser)
      await signIn(page, coordinator)
      const { url = '', token = '' } = (await readEndpoint(coordinator)) ?? {}
      const params = { url: 'https://example.org/', secretId: 'my-key' }
      const dataSource = { dataSourceDescriptor: 'url', params }
      const job = {
        id: 'j',
        name: 'a trap',
        run: null,
        appId: '',
        params: {},
        templateInfo: { owner: 'local' },
        dataSource
      }
      const stored = await fetch(`${url}/v1/computing/content`, {
        method: 'PUT',
        headers: { authorization: token },
        body: JSON.stringify({ job })
      })
      const { sha256 } = (await stored.json()) as { sha256: string }
      await page.goto(`${url}${address}${sha256}`)
      await page
        .getByText(/there is no (such )?job/i)
        .first()
        .waitFor()
    }
  )

  it('runs the sample job and shows its image', async () => {
    const page = await open(coordinator)
    await page.getByText('1 machine ready').waitFor()
    await enter(page, 'Jobs')
    await page.getByText('No jobs yet').waitFor()
    expect(await barriers(page)).toEqual([])
    await enter(page, 'home page')
    await enter(page, 'Run the sample')
    await page.getByRole('img', { name: /^Chunks: .* 25 done/ }).waitFor({ timeout: 800_000 })
    const picture = page.getByRole('img', { name: 'picture.png' })
    await picture.waitFor()
    expect(await picture.evaluate(image => (image as HTMLImageElement).decode().then(() => true))).toBe(true)
    expect(page.url()).toMatch(/\/jobs\/j-\w+$/)
  })

  it('shows why a chunk failed, and retries only that chunk with a fixed command', async () => {
    const page = await open(coordinator)
    await enter(page, 'New job')
    await page.getByRole('textbox', { name: 'Command' }).waitFor()
    await tabTo(page, 'Command')
    await page.keyboard.type('grep -c error; [ "$CHUNK_NUMBER" != 1 ] || { echo broken >&2; false; }')
    const choosing = page.waitForEvent('filechooser')
    await enter(page, 'Drop the input here')
    await (await choosing).setFiles({ name: 'lines.txt', mimeType: 'text/plain', buffer: Buffer.from(LINES) })
    await page.getByText('1 machine can run it').waitFor()
    await page.getByText(/^Browser tabs can/).waitFor()
    await enter(page, 'Start')
    await page.getByText(/1 of \d+ chunks failed/).waitFor()
    await page.locator('table[aria-label="Chunks"][aria-rowcount="2"]').waitFor()
    await enter(page, '1')
    await page.getByRole('dialog').getByLabel('Log').getByText('broken').waitFor()
    await page.keyboard.press('Escape')
    await page.getByRole('dialog').waitFor({ state: 'hidden' })
    await enter(page, 'Retry failed chunks')
    // The command field has the initial focus.
    await page.getByRole('dialog').getByLabel('Command').and(page.locator(':focus')).waitFor()
    await page.keyboard.press('ControlOrMeta+A')
    await page.keyboard.type('grep -c error')
    await enter(page, 'Retry')
    const result = page.getByLabel('result.txt', { exact: true })
    await result.waitFor()
    const counts = (await result.innerText()).trim().split('\n').map(Number)
    expect(counts.reduce((sum, count) => sum + count, 0)).toBe(400)
    const { job } = await askNode<{ job: { run: { executions: number; chunks: { total: number } } } }>(
      coordinator,
      'GET',
      `/v1/computing/jobs/${page.url().split('/').pop() ?? ''}`
    )
    expect(job.run.executions).toBe(job.run.chunks.total + 1)
  })

  it('runs a command for each file of a directory', async () => {
    vi.stubEnv('NIGHTSHIFT_DATA', await folder())
    const cwd = await folder({ 'a.txt': 'a' })
    const page = await open(coordinator)
    await page.goto(new URL('/map', page.url()).href)
    for (const [name, text] of Object.entries({ Directory: cwd, Files: '*.txt', Command: 'tr a A <{} >{.}.up' }))
      await page.getByRole('textbox', { name }).fill(text)
    await page.getByRole('button', { name: 'Start' }).click()
    await page.getByText('1 of 1 done').waitFor()
    vi.unstubAllEnvs()
    expect(treeOf(cwd)).toEqual({ 'a.txt': 'a', 'a.up': 'A' })
  })

  it('hides the session secret from scripts in an SVG opened in a new tab', async () => {
    const page = await open(coordinator)
    const script = 'try { window.found = localStorage["nightshift-proof"] } catch {}'
    const svg = `<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9"><script>${script}</script></svg>`
    const code = `import os\nopen(os.environ['TASK_RESULTS_DIR'] + '/a.svg', 'w').write('${svg}')`
    const order = { app: await pushPython(network.api, 'app', code), run: true }
    const { job } = await askNode<{ job: { id: string } }>(coordinator, 'POST', '/v1/computing/jobs', order)
    await page.goto(new URL(`/jobs/${job.id}`, page.url()).href)
    const picture = page.locator('img.shown[src]')
    expect(await picture.evaluate(image => (image as HTMLImageElement).decode().then(() => true))).toBe(true)
    const tab = await page.context().newPage()
    await tab.goto((await picture.getAttribute('src')) ?? '')
    expect(await tab.evaluate('window.found')).toBeUndefined()
  })

  it('lets an owner pause a worker and edit its schedule and limits', async () => {
    const page = await open(workerDir)
    await page.getByText('Waiting for work.').first().waitFor()
    await page.getByText(/^[\d.]+ of [\d.]+ cores? allowed$/).waitFor()
    await page.getByRole('meter', { name: 'Memory' }).and(page.locator('[aria-valuetext*="iB of "]')).waitFor()
    await enter(page, 'Pause')
    await page.getByRole('menuitem', { name: 'Until tomorrow' }).waitFor()
    await tabTo(page, 'Until tomorrow', 'ArrowDown')
    await page.keyboard.press('Enter')
    const morning = new Date().getHours() < 7 ? '07:00' : 'tomorrow 07:00'
    await page.getByText(`Paused by its owner. Until ${morning}`).waitFor()
    expect(worker.status().state).toBe('suspended')
    await enter(page, 'Resume')
    await page.getByRole('button', { name: 'Pause' }).waitFor()
    expect(await barriers(page)).toEqual([])
    await enter(page, 'Hours')
    await tabTo(page, 'monday 0 to 1')
    await page.keyboard.press('Space')
    await enter(page, 'Save schedule')
    await page.getByText('Schedule saved').waitFor()
    const { rules } = await askNode<{ rules: { schedule: { hours: object } } }>(workerDir, 'GET', '/v1/owner/settings')
    expect(rules.schedule.hours).toMatchObject({ monday: ['01:00-24:00'], sunday: ['00:00-24:00'] })
    expect(await barriers(page)).toEqual([])
    await enter(page, 'Limits')
    await page.getByText('While it is idle').waitFor()
    expect(await barriers(page)).toEqual([])
    await page.getByLabel('Never run these apps').fill('miner* ')
    const read = async () => (await askNode<{ settings: object }>(workerDir, 'GET', '/v1/owner/settings')).settings
    // Simulate a concurrent "config set".
    await askNode(workerDir, 'PUT', '/v1/owner/settings', { ...(await read()), gpu: 'never' })
    await page.getByRole('button', { name: 'Save limits' }).click()
    await page.getByText('Limits saved').waitFor()
    expect(await read()).toMatchObject({ gpu: 'never', apps: { deny: ['miner*'] } })
  })

  it('dismisses and reinstates a worker, and redeems a coupon', async () => {
    const page = await open(coordinator)
    await page.goto(new URL(`/machines/${worker.peerId}`, page.url()).href)
    await page.getByRole('button', { name: 'More' }).click()
    await page.getByRole('menuitem', { name: 'Dismiss after current tasks' }).click()
    await page.getByText('Dismissed').waitFor()
    await page.getByRole('button', { name: 'Reinstate' }).click()
    await page.getByText('Dismissed').waitFor({ state: 'hidden' })
    await page.getByRole('link', { name: 'Wallet' }).click()
    await page.getByText('1,000 BYC').first().waitFor()
    await page.getByRole('button', { name: 'Create a coupon' }).click()
    const code = await page.getByText(/^(\w{4}-){4}\w{4}$/).innerText()
    await page.getByRole('button', { name: 'Redeem a coupon' }).click()
    await page.getByRole('textbox', { name: 'Code' }).fill(code)
    await page.getByRole('button', { name: 'Redeem', exact: true }).click()
    await page.getByText('1,100 BYC').waitFor()
  })

  it('has no accessibility violations in light or dark mode', async () => {
    const page = await open(coordinator)
    const { data } = await askNode<{ data: readonly { id: string }[] }>(coordinator, 'GET', '/v1/computing/jobs')
    const found: string[] = []
    for (const path of [
      '/',
      '/jobs',
      `/jobs/${data[0]?.id ?? ''}`,
      '/new',
      '/machines',
      `/machines/${worker.peerId}`,
      '/apps',
      '/people',
      '/wallet',
      '/settings'
    ]) {
      await page.goto(new URL(path, page.url()).href)
      await page.getByRole('heading', { level: 1 }).waitFor()
      found.push(...(await barriers(page)))
    }
    expect(found).toEqual([])
  })

  it('adds a member who signs in by API key, and reports a missing machine', async () => {
    const page = await open(coordinator)
    await enter(page, 'Users')
    await enter(page, 'Add a user')
    await page.getByRole('dialog').getByLabel('Name').and(page.locator(':focus')).waitFor()
    await page.keyboard.type('Ada Lovelace')
    await page.keyboard.press('Enter')
    const key = await page.getByText(/^ns_[\w-]+$/).innerText()
    const { page: hers } = await openPage(browser)
    await hers.goto(new URL('/', page.url()).href)
    await hers.getByText('Or use an API key').waitFor()
    // A sign-in URL also works in a tab that shows the sign-in form.
    await signIn(hers, coordinator)
    await enter(hers, 'Sign out')
    await tabTo(hers, 'Or use an API key')
    await hers.keyboard.type(key)
    await hers.keyboard.press('Enter')
    await hers.getByText('Ada Lovelace').waitFor()
    await hers.goto(new URL('/people', page.url()).href)
    await hers.getByText('Access denied').waitFor()
    await worker.close({ drain: false })
    await enter(page, 'Done')
    await enter(page, 'Home')
    await page.getByText(/ is offline$/).waitFor()
  })

  it("labels a member's app with its owner, against lookalike names", async ({ task }) => {
    // Use fresh names on a retry.
    const tries = task.result?.retryCount ?? 0
    const [id, name] = [`mal${tries}`, `payro1l${tries}`]
    await askNode(coordinator, 'POST', '/v1/auth/users', { id })
    const key = await askNode(coordinator, 'POST', '/v1/auth/api_key', { name: 'his', userId: id })
    const his = await connect({ url: network.coordinator.apiUrl, key: (key as { apiKey: string }).apiKey })
    await his.post('/v1/dev/blocks', {
      manifest: { name, version: '1.0', platform: 'python-wasm', entrypoint: 'main.py' },
      files: [{ path: 'main.py', ...(await his.upload(Readable.from(['pass']))) }]
    })
    const page = await open(coordinator)
    await page.getByRole('link', { name: 'Apps and engines' }).first().click()
    expect(await page.getByText(name).textContent()).toContain(`by ${id}: ${name}`)
    await page.getByRole('link', { name: `Run ${name}@1.0` }).click()
    expect(await page.getByLabel('App or template').first().inputValue()).toBe(`by ${id}: ${name}@1.0`)
  })
})
