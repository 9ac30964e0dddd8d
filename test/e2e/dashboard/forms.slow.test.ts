import { join } from 'node:path'
import type { Page, Request } from 'playwright-core'
import { beforeAll, describe, expect, it } from 'vitest'
import { findCoordinator } from '../../../src/sdk/client/connect.ts'
import { hasBrowser, openBrowser, openPage, signIn } from '../../support/browser.ts'
import { localNetwork } from '../../support/network.ts'
import type { Api } from '../../support/nodes.ts'
import { pushPython } from '../../support/push.ts'
import { choose, clickAndAnswer } from './lab.ts'

describe.skipIf(!hasBrowser)("the dashboard's forms", () => {
  let page: Page
  let api: Api
  let dataDir: string

  beforeAll(async () => {
    const network = await localNetwork(0, '999.99')
    const browser = await openBrowser()
    api = network.api
    dataDir = join(network.dir, 'coordinator')
    page = (await openPage(browser)).page
    await signIn(page, dataDir)
    return async () => {
      await browser.close()
      await network.close()
    }
  })

  const button = (name: string) => page.getByRole('button', { name, exact: true })
  const visit = async (path: string) => await page.goto(new URL(path, page.url()).href)

  /** The node acts on the first press, but the page never learns of it. */
  async function pressAgainAfterLostAnswer(name: string, path: string): Promise<void> {
    const isAction = (request: Request): boolean => request.method() === 'POST' && request.url().endsWith(path)
    await page.route(`**${path}`, async route => {
      if (!isAction(route.request())) return await route.continue()
      await route.fetch()
      await route.abort()
    })
    const lost = page.waitForEvent('requestfailed', isAction)
    await button(name).click()
    await lost
    await page.unrouteAll({ behavior: 'wait' })
    const repeated = page.waitForResponse(response => isAction(response.request()))
    await button(name).click()
    expect((await repeated).ok()).toBe(true)
  }

  it.each([
    ['0.001', 0.001],
    ['0,05', 0.05]
  ])('save %s as it was typed, key by key', async (text, tolerance) => {
    const client = await findCoordinator(dataDir)
    const job = await client.run({ app: await pushPython(api, 'app', 'pass\n') })
    await visit(`/jobs/${job.id}`)
    await button('Change settings').click()
    const field = page.getByRole('dialog').getByLabel('Tolerance')
    await field.clear()
    await field.pressSequentially(text)
    expect(await field.inputValue()).toBe(text)
    await button('Save').click()
    await expect.poll(async () => await job.status()).toMatchObject({ settings: { tolerance } })
  })

  it('top up once for a double click, and once for a request whose answer was lost', async () => {
    await api.call('POST', '/v1/auth/users', { id: 'member', name: 'member' })
    const key = (await api.call('POST', '/v1/auth/api_key', { name: 'a', userId: 'member' })) as { apiKey: string }
    const balance = async (): Promise<number> =>
      Number(((await api.as(key.apiKey).call('GET', '/v1/wallet/balance')) as { balance: string }).balance)
    const before = await balance()
    await visit('/people')
    await button('member').click()
    await button('Top up').dblclick()
    await page.getByText('member got').waitFor()
    expect(await balance()).toBe(before + 100)

    await pressAgainAfterLostAnswer('Top up', '/v1/wallet/topup')
    expect(await balance()).toBe(before + 200)
  })

  it('make one coupon and one key although an answer was lost, and ask before revoking', async () => {
    await visit('/wallet')
    await page.getByText('999.99 BYC').first().waitFor()
    await pressAgainAfterLostAnswer('Create a coupon', '/v1/wallet/coupons')
    const code = await page.getByText(/^(\w{4}-){4}\w{4}$/).innerText()
    const id = code.replace('-', '').slice(0, 8)
    expect(await api.call('GET', '/v1/wallet/coupons')).toMatchObject({ coupons: [{ id }] })

    await visit('/settings')
    await page.getByLabel('New key').fill('laptop')
    await choose(page, 'Valid for', 'a year')
    await pressAgainAfterLostAnswer('Create', '/v1/auth/api_key')
    const key = await page.getByText(/^ns_[\w-]+$/).innerText()
    const keys = async (): Promise<unknown> => await api.as(key).call('GET', '/v1/auth/api_keys')
    expect(await keys()).toMatchObject({ apiKeys: [{ name: 'laptop' }] })
    await button('Done').click()
    const year = new Date(Date.now() + 365 * 86_400_000).getFullYear()
    if (year > new Date().getFullYear()) await page.getByRole('cell', { name: String(year) }).waitFor()
    await clickAndAnswer(button('Revoke the key laptop'), false)
    await keys()
    await clickAndAnswer(button('Revoke the key laptop'), true)
    await page.getByText('There is no key yet.').waitFor()
  })

  it("explain a secret's name, and ask before replacing or deleting one", async () => {
    await visit('/settings')
    await button('Add a secret').click()
    const secret = { id: 'bucket', secretType: 's3', accessKey: 'old' }
    await api.call('POST', '/v1/auth/secrets', { secret, secretKey: 'old' })
    const stored = async (): Promise<unknown> => await api.call('GET', '/v1/auth/secrets')
    const field = (label: string) => page.getByRole('dialog').getByLabel(label)
    await field('Name').pressSequentially('my bucket')
    await page.getByText(/such as my-bucket/).waitFor()
    for (const [label, text] of Object.entries({ Name: 'bucket', 'Access key': 'new', 'Secret key': 'new' }))
      await field(label).fill(text)
    await clickAndAnswer(button('Store'), false)
    expect(await stored()).toMatchObject({ secrets: [{ accessKey: 'old' }] })
    await clickAndAnswer(button('Store'), true)
    await expect.poll(stored).toMatchObject({ secrets: [{ accessKey: 'new' }] })
    await clickAndAnswer(button('Delete the secret bucket'), false)
    expect(await stored()).toMatchObject({ secrets: [{ id: 'bucket' }] })
    await clickAndAnswer(button('Delete the secret bucket'), true)
    await expect.poll(stored).toEqual({ secrets: [] })
  })

  it('add a user whose name is Cyrillic', async () => {
    await visit('/people')
    await button('Add a user').click()
    await page.getByRole('dialog').getByLabel('Name').pressSequentially('Ольга')
    await page.getByText(/^Enter an id/).waitFor()
    await page.getByLabel('User id').pressSequentially('olga')
    await button('Add and create a key').click()
    await page.getByText(/^Give this key to Ольга/).waitFor()
  })
})
