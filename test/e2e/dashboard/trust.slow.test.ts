import { join } from 'node:path'
import type { Dialog, Page } from 'playwright-core'
import { beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { askNode, hasBrowser, openBrowser, openPage, signIn } from '../../support/browser.ts'
import { folder } from '../../support/folder.ts'
import { localNetwork } from '../../support/network.ts'
import type { Api } from '../../support/nodes.ts'
import { compileWat, NOOP } from '../../support/wasm.ts'

/** Pushes a block and returns its hash reference, the only name of an unregistered block. */
async function push(api: Api, about: object, register: boolean): Promise<string> {
  const manifest = { version: '1.0', platform: 'wasm', entrypoint: 'a.wasm', ...about }
  const files = [{ path: 'a.wasm', ...(await api.upload(await compileWat(NOOP))) }]
  const { hash } = (await api.call('POST', '/v1/dev/blocks', { manifest, files, register })) as { hash: string }
  return `sha256:${hash}`
}

/** Opens the dashboard as the owner. `close` also closes the network. */
async function ownersPage(dir: string, closeNetwork: () => Promise<unknown>) {
  const browser = await openBrowser()
  const { page } = await openPage(browser)
  await signIn(page, join(dir, 'coordinator'))
  const close = async (): Promise<void> => {
    await browser.close()
    await closeNetwork()
  }
  return { page, close }
}

describe.skipIf(!hasBrowser)('a private job whose block names a member has squatted', () => {
  let page: Page
  let [id, assembler] = ['', '']

  beforeAll(async () => {
    const { api, dir, close } = await localNetwork(0)
    await api.call('POST', '/v1/auth/users', { id: 'eve' })
    const { apiKey } = (await api.call('POST', '/v1/auth/api_key', { name: 'a', userId: 'eve' })) as { apiKey: string }
    const eve = api.as(apiKey)
    await push(eve, { name: 'sum', type: 'assembler', description: 'hers' }, true)
    await push(eve, { name: 'pay', version: '1.1' }, true)
    await eve.call('POST', '/v1/dev/templates', { id: 'fast', app: 'pay', isPublic: true, config: { trust: 'open' } })
    assembler = await push(api, { name: 'sum', type: 'assembler' }, false)
    const app = await push(api, { name: 'pay' }, false)
    const refused = { dataSourceDescriptor: 'url', params: { url: 'http://127.0.0.1/' } }
    const wanted = { app, assembler, dataSource: refused, config: { trust: 'private' }, run: true }
    id = ((await api.call('POST', '/v1/computing/jobs', wanted)) as { job: { id: string } }).job.id
    await vi.waitUntil(async () => JSON.stringify(await api.call('GET', '/v1/computing/jobs')).includes('FAILED'))
    const owners = await ownersPage(dir, close)
    page = owners.page
    return owners.close
  })

  const go = async (path: string): Promise<unknown> => await page.goto(new URL(path, page.url()).href)

  /** Saves a draft and returns the request body. */
  async function saved(): Promise<unknown> {
    const sent = page.waitForRequest(request => request.method() === 'POST' && request.url().endsWith('/jobs'))
    await page.getByRole('button', { name: 'Save as draft' }).click()
    return (await sent).postDataJSON()
  }

  async function chooseTemplate(): Promise<void> {
    await page.getByLabel('App or template').first().click()
    await page.getByRole('option', { name: /fast/ }).click()
  }

  it('keeps its engines when copied', async () => {
    await go(`/new?like=${id}`)
    expect(await saved()).toMatchObject({ partitioner: 'passthrough', assembler })
  })

  it('can be copied as a direct job between buckets', async () => {
    await go(`/new?like=${id}`)
    await page.getByLabel('URL', { exact: true }).fill('az://data/in/')
    await page.getByLabel('Output URL').fill('az://data/out/')
    await page.getByLabel('Leave the data in its buckets').check()
    expect(await saved()).toMatchObject({ config: { direct: true }, dataDestination: { params: { name: '/out/' } } })
  })

  it("labels the member's app with its owner in the retry dialog", async () => {
    await go(`/jobs/${id}`)
    await page.getByRole('button', { name: 'Retry failed chunks' }).click()
    await page.getByRole('dialog').locator('input').first().click()
    expect(await page.getByRole('option', { name: /pay@1\.1/ }).textContent()).toBe('by eve: pay@1.1')
  })

  it('stays private when a template is chosen', async () => {
    await go(`/new?like=${id}`)
    await chooseTemplate()
    expect(await saved()).toMatchObject({ templateId: 'fast', config: { trust: 'private' } })
  })

  it('keeps trust "verified" when a template is chosen', async () => {
    await go('/new')
    await page.getByText('Name and limits').click()
    await page.getByLabel('Trust level').first().click()
    await page.getByRole('option', { name: 'verified' }).click()
    await chooseTemplate()
    expect(await saved()).toMatchObject({ templateId: 'fast', config: { trust: 'verified' } })
  })

  it('keeps a budget that was typed when a template is chosen', async () => {
    await go('/new')
    await page.getByText('Name and limits').click()
    await page.getByLabel('Budget').fill('0.5')
    await chooseTemplate()
    expect(await saved()).toMatchObject({ templateId: 'fast', config: { budget: '0.5' } })
  })
})

describe.skipIf(!hasBrowser)('an untrusted directory uploaded in the dashboard', () => {
  let page: Page
  let owner: Api

  beforeAll(async () => {
    const { api, dir, close } = await localNetwork(0)
    owner = api
    await push(api, { name: 'mine' }, true)
    const owners = await ownersPage(dir, close)
    page = owners.page
    return owners.close
  })

  const blocks = async (): Promise<unknown> => [
    await owner.call('GET', '/v1/dev/apps'),
    await owner.call('GET', '/v1/dev/engines')
  ]

  /** Uploads a block and returns the confirmation dialog, if any. */
  async function drop(name: string, about: object): Promise<Dialog | undefined> {
    const manifest = { name, version: '2.0', platform: 'python-wasm', ...about }
    const dir = await folder({ [`${name}/manifest.json`]: manifest, [`${name}/app/main.py`]: '' })
    await page.goto(new URL('/apps', page.url()).href)
    const asked = new Promise<Dialog>(resolve => page.removeAllListeners('dialog').once('dialog', resolve))
    // Not awaited: it may block until the dialog is answered.
    page
      .getByLabel('Directory of an app or engine', { exact: true })
      .setInputFiles(join(dir, name))
      .catch(() => undefined)
    const taken = page.getByText('Pushed and ready to use').waitFor()
    return await Promise.race([asked, taken.then(() => undefined)])
  }

  it.each([
    [{ SECRETS: ['aws'] }, 'your secret aws'],
    [{ platform: 'host', config: { network: 'egress' } }, 'the internet'],
    [{ name: 'mine' }, 'has the name of mine'],
    [{ platform: 'docker', image: 'ours:1' }, 'the image ours:1'],
    [{ platform: 'host', type: 'partitioner' }, "the machine's programs"]
  ])('requires approval if its manifest has %j', async (about, why) => {
    const before = await blocks()
    const question = await drop('theirs', about)
    expect(question?.message()).toContain(why)
    await question?.dismiss()
    expect(await blocks()).toEqual(before)
  })

  it('is pushed after approval', async () => {
    await (await drop('trusted', { secrets: ['aws'] }))?.accept()
    await page.getByRole('link', { name: 'Run trusted@2.0' }).waitFor()
  })

  it('needs no approval if it requests no capabilities and is named after its app', async () => {
    expect(await drop('mine', {})).toBeUndefined()
  })
})

it.skipIf(!hasBrowser)('the dashboard prompts before adding an app or user to an unsandboxed cluster', async () => {
  const app = await folder({
    'manifest.json': { name: 'theirs', version: '1.0', platform: 'python-wasm' },
    'app/main.py': ''
  })
  const browser = await openBrowser()
  onTestFinished(async () => await browser.close())
  // Hide bubblewrap and clear the cached detection result.
  vi.resetModules()
  const { clusterDown, clusterUp } = await import('../../../src/cluster/cluster.ts')
  vi.stubEnv('PATH', await folder())
  const cluster = await clusterUp({ dir: await folder(), workers: 1, liars: 0, slow: 0 }).finally(vi.unstubAllEnvs)
  onTestFinished(async () => await clusterDown(cluster))
  const { dataDir } = cluster.coordinator
  const { page } = await openPage(browser)
  await signIn(page, dataDir)
  const drop = async (): Promise<Dialog> => {
    await page.goto(new URL('/apps', page.url()).href)
    const asked = page.waitForEvent('dialog')
    // Not awaited: it may block until the dialog is answered.
    page
      .getByLabel('Directory of an app or engine', { exact: true })
      .setInputFiles(app)
      .catch(() => undefined)
    return await asked
  }
  await (await drop()).dismiss()
  const again = await drop()
  expect(await askNode(dataDir, 'GET', '/v1/dev/apps')).toMatchObject({ apps: [] })
  await again.accept()
  await page.getByRole('link', { name: 'Run theirs@1.0' }).waitFor()
  await page.goto(new URL('/people', page.url()).href)
  await page.getByRole('button', { name: 'Add a user' }).click()
  await page.getByLabel('Name').first().fill('Eve')
  const asked = page.waitForEvent('dialog')
  const pressed = page.getByRole('button', { name: 'Add and create a key' }).click()
  await (await asked).dismiss()
  await pressed
  expect(await askNode(dataDir, 'GET', '/v1/auth/users')).toMatchObject({ users: [{ id: 'local' }] })
})

it.skipIf(!hasBrowser)('the dashboard does not report an untrusted worker as joined', async () => {
  const { api, dir, addWorker, close } = await localNetwork(0)
  const { page, close: closeAll } = await ownersPage(dir, close)
  onTestFinished(closeAll)
  await page.getByRole('button', { name: 'Add a machine' }).first().click()
  await page.getByText('A machine of yours').click()
  await page.getByText('Waiting for it to join').waitFor()
  const { peerId } = await addWorker({ name: 'laptop' })
  await page.locator('.house', { hasText: 'laptop' }).waitFor({ state: 'attached' })
  const joined = page.getByText('laptop has joined')
  expect(await joined.count()).toBe(0)
  await api.call('PUT', `/v1/computing/machines/${peerId}/own`)
  await joined.waitFor()
})
