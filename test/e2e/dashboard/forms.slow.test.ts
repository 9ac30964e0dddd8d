import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { beforeAll, describe, expect, it } from 'vitest'
import { findCoordinator } from '../../../src/sdk/client/connect.ts'
import { hasBrowser, openBrowser, openPage, signIn } from '../../support/browser.ts'
import { localNetwork } from '../../support/network.ts'
import type { Api } from '../../support/nodes.ts'
import { pushPython } from '../../support/push.ts'

describe.skipIf(!hasBrowser)("the dashboard's forms", () => {
  let page: Page
  let api: Api
  let dataDir: string

  beforeAll(async () => {
    const network = await localNetwork(0)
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

    await page.route(
      '**/v1/wallet/topup',
      async route => {
        await route.fetch()
        await route.abort()
      },
      { times: 1 }
    )
    const lost = page.waitForEvent('requestfailed', request => request.url().endsWith('/topup'))
    await button('Top up').click()
    await lost
    const repeated = page.waitForResponse('**/v1/wallet/topup')
    await button('Top up').click()
    expect((await repeated).ok()).toBe(true)
    expect(await balance()).toBe(before + 200)
  })
})
