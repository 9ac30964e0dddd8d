import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import type { AssetView } from '../../../src/model/asset.ts'
import { askNode, barriers, hasBrowser } from '../../support/browser.ts'
import { pushPython } from '../../support/push.ts'
import { button, choose, clickAndAnswer, DashboardLab, visit } from './lab.ts'

const SAY = `import os, shutil
shutil.copy(os.environ["ASSETS_DIR"] + "/model/word", os.environ["TASK_RESULTS_DIR"] + "/said.txt")
`

describe.skipIf(!hasBrowser)('assets on the dashboards', () => {
  let lab: DashboardLab
  let page: Page
  beforeAll(async () => {
    lab = await DashboardLab.start({ allowInnerSources: true })
    await lab.startWorker()
    page = await lab.open('coordinator')
    return async () => await lab.close()
  })

  const listed = async () => ((await lab.api.call('GET', '/v1/dev/assets')) as { assets: AssetView[] }).assets
  const limitSpeed = async (downloadMbit: number | null) =>
    await askNode(lab.dataDir('worker'), 'PUT', '/v1/owner/settings', { profile: 'always', downloadMbit })

  async function add(name: string, giveSource: () => Promise<void>): Promise<void> {
    await visit(page, '/models')
    await button(page, 'Add an asset').click()
    await page.getByRole('dialog').getByLabel('Name').fill(name)
    await giveSource()
    await button(page, 'Add').click()
    await page.getByText(`The asset ${name} is ready`).waitFor()
  }

  async function check(shown: Page, name: string): Promise<void> {
    expect(await barriers(shown)).toEqual([])
    const { NIGHTSHIFT_TEST_SCREENSHOTS: shots } = process.env
    if (shots !== undefined) await shown.screenshot({ path: join(shots, `${name}.png`) })
  }

  it('are added from a URL and from files, chosen for a job, followed as they download, and removed', async () => {
    const server = createServer((_, response) => response.setHeader('content-length', 4).end('old\n'))
    await once(server.listen(0, '127.0.0.1'), 'listening')
    onTestFinished(() => void server.close())
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/word`
    await add('words', async () => await page.getByLabel('Source').fill(url))
    await add('tuned', async () => {
      await page.getByRole('dialog').getByText('Upload files').click()
      const files = { word: Buffer.from('new\n'), weights: randomBytes(13 * 1024 ** 2), empty: Buffer.alloc(0) }
      const chosen = Object.entries(files).map(([name, buffer]) => ({ name, buffer, mimeType: 'text/plain' }))
      await page.getByLabel('Drop its files here').setInputFiles(chosen)
      await check(page, 'add-asset')
    })
    expect((await listed()).find(({ name }) => name === 'tuned')).toMatchObject({ files: 3, bytes: 13 * 1024 ** 2 + 4 })

    const manifest = { name: 'say', assets: { model: 'words' } }
    await pushPython(lab.api, 'app', SAY, { platform: 'host', manifest, register: true })
    await limitSpeed(1)
    await visit(page, '/new?app=say@1.0')
    await expect
      .poll(async () => await page.getByRole('combobox', { name: 'Asset for model' }).inputValue())
      .toMatch(/^words /)
    await choose(page, 'Asset for model', /^tuned /)
    expect(await clickAndAnswer(button(page, 'Start'), true)).toContain('tuned')
    const fetching = /Fetching the asset tuned: \d+ of 14 MiB/
    await page.getByRole('region', { name: 'Downloads' }).getByText(fetching).waitFor()
    await check(page, 'job-download')
    const jobUrl = page.url()
    const ofWorker = await lab.open('worker')
    await ofWorker.getByText(fetching).waitFor()
    await check(ofWorker, 'worker-download')
    await visit(page, '/models')
    await page.getByRole('row', { name: /tuned.*j-.*in use/ }).waitFor()
    await check(page, 'assets')

    await limitSpeed(null)
    await page.goto(jobUrl)
    await page.getByLabel('said.txt', { exact: true }).getByText('new').waitFor()
    await visit(page, '/models')
    await clickAndAnswer(page.getByRole('button', { name: /^Remove words/ }), true)
    await expect.poll(listed).toMatchObject([{ name: 'tuned' }])
  })
})
