import { once } from 'node:events'
import { createServer, type IncomingHttpHeaders } from 'node:http'
import type { Page } from 'playwright-core'
import { afterEach, beforeAll, describe, expect, it } from 'vitest'
import { requestDashboardUrl } from '../../../src/sdk/dashboard-link.ts'
import { hasBrowser, openPage } from '../../support/browser.ts'
import { selfSignedCertificate } from '../../support/certificate.ts'
import { freePort } from '../../support/data-servers.ts'
import { pushPython } from '../../support/push.ts'
import { button, DashboardLab, visit } from './lab.ts'

const TICKS = `import time
for tick in range(3000):
    print("tick", tick, flush=True)
    time.sleep(0.5)
`

describe.skipIf(!hasBrowser)('an open dashboard', () => {
  let lab: DashboardLab
  beforeAll(async () => {
    const pem = selfSignedCertificate()
    const remoteApi = { host: '127.0.0.1', port: await freePort(), tls: { cert: pem, key: pem } }
    lab = await DashboardLab.start({ remoteApi })
    return async () => await lab.close()
  })
  afterEach(async () => await lab.closePages())

  const waitForLine = async (page: Page, line: string) => await page.locator(`[data-line=${line}]`).waitFor()

  /** Opens an address, and waits until the page is ready for a restart. */
  async function open(url: string, key?: string): Promise<Page> {
    const { page } = await openPage(lab.browser, { ignoreHTTPSErrors: true })
    const prepared = page.waitForResponse('**/session/ticket')
    await page.goto(url)
    if (key !== undefined) {
      await page.getByLabel('Or use an API key').fill(key)
      await button(page, 'Sign in').click()
    }
    await prepared
    await waitForLine(page, 'live')
    return page
  }
  const linkOf = async (role: 'coordinator' | 'worker'): Promise<string> =>
    (await requestDashboardUrl({ data: lab.dataDir(role), isWorker: role === 'worker' })).url

  async function restart(pages: readonly Page[], meanwhile?: () => Promise<void>): Promise<void> {
    await lab.coordinator.close()
    for (const page of pages) await waitForLine(page, 'away')
    await meanwhile?.()
    await lab.startCoordinator()
    for (const page of pages) await waitForLine(page, 'live')
  }

  it('outlives restarts with its address, session and typed text, on every port', async () => {
    const { apiKey } = (await lab.api.call('POST', '/v1/auth/api_key', { name: 'mine' })) as { apiKey: string }
    const linked = await open(await linkOf('coordinator'))
    const overTls = await open(lab.coordinator.remoteApiUrl ?? '', apiKey)
    const pages = [linked, await open(lab.coordinator.apiUrl, apiKey), overTls]
    expect(overTls.url()).toMatch(/^https:/)
    await linked.getByRole('link', { name: 'Keys' }).click()
    await linked.getByLabel('New key').fill('typed before')
    const addresses = pages.map(page => page.url())

    await restart(pages)
    await restart(pages)
    expect(pages.map(page => page.url())).toEqual(addresses)
    await button(linked, 'Create').click()
    await linked.getByText(/^ns_[\w-]+$/).waitFor()
    for (const page of pages) {
      await page.reload()
      await button(page, 'Sign out').waitFor()
    }
    expect(new URL(await linkOf('coordinator')).port).not.toBe(new URL(linked.url()).port)
  })

  it('sends nothing of later use to a program that listens on its port meanwhile', async () => {
    const page = await open(await linkOf('coordinator'))
    const { origin, port } = new URL(page.url())
    const heard: IncomingHttpHeaders[] = []
    await restart([page], async () => {
      const other = createServer(({ headers }, response) => {
        heard.push(headers)
        response.writeHead(503).end()
      })
      await once(other.listen(Number(port), '127.0.0.1'), 'listening')
      await expect.poll(() => heard.length).toBeGreaterThan(0)
      other.closeAllConnections()
      await once(other.close(), 'close')
    })
    for (const { cookie = '', 'x-nightshift-page': proof } of heard) {
      const headers = { cookie, 'x-nightshift-page': String(proof) }
      expect((await fetch(`${origin}/v1/auth/user`, { headers })).status).toBe(401)
    }
    // Another tab of this origin, which that program could have served, finds no session.
    const tab = await page.context().newPage()
    await tab.goto(origin)
    await tab.getByRole('heading', { name: 'Sign in' }).waitFor()
  })

  it('says that its worker has stopped, and goes on when it is back', async () => {
    await lab.startWorker()
    const page = await open(await linkOf('worker'))
    await page.getByRole('heading', { name: /^Ready for/ }).waitFor()
    await lab.stopWorker()
    await waitForLine(page, 'away')
    expect(await page.locator('body').innerText()).not.toMatch(/\bLive\b|\bConnected\b|Ready for/)
    await lab.startWorker()
    await page.getByRole('heading', { name: /^Ready for/ }).waitFor()
  })

  it('follows a log again after the network was lost', async () => {
    if (lab.worker === undefined) await lab.startWorker()
    const job = await lab.client.run({ app: await pushPython(lab.api, 'app', TICKS) })
    const page = await lab.open('coordinator')
    await visit(page, `/jobs/${job.id}`)
    await page.getByRole('tab', { name: 'Details' }).click()
    await page.getByText('All defaults.').waitFor()
    await page.context().setOffline(true)
    const failed = page.waitForEvent('requestfailed', request => request.url().includes('/logs'))
    await page.getByRole('tab', { name: 'Log' }).click()
    await failed
    await page.context().setOffline(false)
    const ticks = async () =>
      (await page.getByLabel('Log', { exact: true }).last().innerText()).match(/tick \d+/g) ?? []
    await expect.poll(ticks, { timeout: 120_000 }).toContain('tick 3')
    expect((await ticks()).filter(tick => tick === 'tick 0')).toHaveLength(1)
    await job.abort()
  })
})
