import { join } from 'node:path'
import { AxeBuilder } from '@axe-core/playwright'
import type { Page } from 'playwright-core'
import { afterEach, beforeAll, describe, expect, it } from 'vitest'
import { askNode, barriers, hasBrowser, openPage } from '../../support/browser.ts'
import { pushPython } from '../../support/push.ts'
import { button, DashboardLab, visit } from './lab.ts'

const WIDTHS = [1280, 375]
const COPY = `import os, shutil
shutil.copy(os.environ["TASK_DIR"] + "/data.bin", os.environ["TASK_RESULTS_DIR"] + "/row")
`
const ABOUT = `We model glaciers.

| glacier | measurements | temperature | precipitation | uncertainty |
|---|---|---|---|---|
| Aletschgletscher | 1234567890 | -12.345 | 1987.654 | 0.000123 |
`

describe.skipIf(!hasBrowser)('every page, wide and narrow', () => {
  let lab: DashboardLab
  const jobs: string[] = []
  beforeAll(async () => {
    lab = await DashboardLab.start()
    await lab.startWorker({ isOwn: false })
    const app = await pushPython(lab.api, 'app', COPY, { register: true })
    const request = { app, partitioner: 'lines', assembler: 'concat', params: { partitioner: { count: 1 } } }
    const done = await lab.client.run({ ...request, name: 'done', input: Buffer.from('a\nb\n') })
    await done.wait()
    const open = await lab.client.open({ name: 'open', app })
    const draft = (await lab.api.call('POST', '/v1/computing/jobs', { app, name: 'draft' })) as { job: { id: string } }
    jobs.push(done.id, open.id, draft.job.id)
    return async () => await lab.close()
  })
  afterEach(async () => await lab.closePages())

  /** What axe finds, and whether the page scrolls sideways. */
  async function faultsOf(page: Page, name: string, axe = barriers): Promise<readonly string[]> {
    const found: string[] = []
    const { NIGHTSHIFT_TEST_SCREENSHOTS: shots } = process.env
    for (const width of WIDTHS) {
      await page.setViewportSize({ width, height: 720 })
      found.push(...(await axe(page)))
      if ((await page.evaluate(() => document.documentElement.scrollWidth)) > width) found.push(`${name} is too wide`)
      if (shots !== undefined) await page.screenshot({ path: join(shots, `${name}-${width}.png`), fullPage: true })
    }
    return found
  }

  async function tour(role: 'coordinator' | 'worker', paths: readonly string[]): Promise<Page> {
    const page = await lab.open(role)
    const found: string[] = []
    for (const [i, path] of paths.entries()) {
      await visit(page, path)
      await page.getByRole('heading', { level: 1 }).waitFor()
      await expect.poll(async () => await page.getByLabel('Loading').count()).toBe(0)
      found.push(...(await faultsOf(page, `${role}-${i}`)))
    }
    expect(found).toEqual([])
    return page
  }

  it("passes axe on a coordinator, where a closed menu takes no focus and a small cost isn't hidden", async () => {
    const lists = ['/', '/jobs', '/new', '/map', '/apps', '/models', '/people', '/wallet', '/settings', '/machines']
    const machine = `/machines/${lab.worker?.peerId ?? ''}`
    const page = await tour('coordinator', [...lists, ...jobs.map(id => `/jobs/${id}`), machine])
    await page.getByText(/^0\.0+\d{1,2} BYC$/).waitFor()
    expect(await page.getByRole('link', { name: 'Wallet' }).count()).toBe(0)
    await button(page, 'Menu').click()
    await button(page, 'Sign out').click()
    await page.getByRole('heading', { name: 'Sign in' }).waitFor()
    expect(await faultsOf(page, 'sign-in')).toEqual([])
  })

  it('passes axe on a worker, whose hours are large enough for a finger', async () => {
    const schedule = { timeZone: 'local', hours: { monday: ['22:30-06:15'] } }
    await askNode(lab.dataDir('worker'), 'PUT', '/v1/owner/settings', { profile: 'always', schedule })
    const page = await tour('worker', ['/', '/settings/limits', '/settings/hours'])
    const { width = 0, height = 0 } = (await button(page, 'monday 0 to 1').boundingBox()) ?? {}
    expect(Math.min(width, height)).toBeGreaterThanOrEqual(24)
  })

  it("passes axe on the lab's page", async () => {
    const { link } = (await lab.api.call('POST', '/v1/auth/invitations', { name: 'Glacier lab', web: true })) as {
      link: string
    }
    await lab.api.call('PUT', '/v1/auth/page/about', { about: ABOUT })
    const { page } = await openPage(lab.browser)
    await page.goto(link)
    await page.getByText('Aletschgletscher').waitFor()
    const axe = async () => (await new AxeBuilder({ page }).analyze()).violations.map(({ id }) => id)
    expect(await faultsOf(page, 'lab', axe)).toEqual([])
  })
})
