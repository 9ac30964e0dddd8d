import type { Page } from 'playwright-core'
import { beforeAll, describe, expect, it } from 'vitest'
import { openRemoteStore } from '../../../src/data/sources/remote-stores.ts'
import { openConnections } from '../../../src/network/network-guard.ts'
import { hasBrowser } from '../../support/browser.ts'
import { streamOf } from '../../support/bytes.ts'
import { SERVERS, startDataServer } from '../../support/data-servers.ts'
import { folder } from '../../support/folder.ts'
import { pushPython } from '../../support/push.ts'
import { button, choose, clickAndAnswer, DashboardLab, visit } from './lab.ts'

const UPPER = `import os
text = open(os.environ["TASK_DIR"] + "/data.bin").read()
open(os.environ["TASK_RESULTS_DIR"] + "/row", "w").write(text.upper())
`
const ROWS = { name: 'rows.txt', mimeType: 'text/plain', buffer: Buffer.from('a\nb\n') }

describe.skipIf(!hasBrowser)('a job on the dashboard', () => {
  let lab: DashboardLab
  let page: Page
  const push = async (name: string, script: string) =>
    await pushPython(lab.api, 'app', script, { manifest: { name }, register: true, replace: true })

  beforeAll(async () => {
    lab = await DashboardLab.start({ allowInnerSources: true })
    await lab.startWorker()
    await push('upper', UPPER)
    await lab.api.call('POST', '/v1/dev/blocks/upper@1.0/template', {
      id: 'by-line',
      app: 'upper',
      partitioner: 'lines',
      assembler: 'concat',
      params: { partitioner: { count: 1 } }
    })
    page = await lab.open('coordinator', { viewport: { width: 1280, height: 720 } })
    return async () => await lab.close()
  })

  const result = () => page.getByLabel('result', { exact: true })
  const shownResult = () => expect.poll(async () => (await result().innerText()).trim(), { timeout: 120_000 })
  const shownJob = async () => {
    await page.waitForURL(/\/jobs\/j-/)
    return await lab.client.jobs.get(page.url().split('/').at(-1) ?? '')
  }
  const fromMenu = async (name: string) => {
    await button(page, 'More').click()
    return page.getByRole('menuitem', { name })
  }

  it("takes its app's template, is edited as a draft, and runs again with its input", async () => {
    await visit(page, '/new')
    await choose(page, 'App or template', 'upper@1.0')
    await page.locator('input[type=file]').setInputFiles(ROWS)
    await button(page, 'Save as draft').dblclick()
    await page.getByRole('link', { name: 'Edit' }).waitFor()
    await page.reload()
    await page.getByRole('link', { name: 'Edit' }).click()
    await page.getByText('rows.txt').waitFor()
    await page.getByText('Name and limits').click()
    await page.getByLabel('Budget').pressSequentially('1,5')
    await button(page, 'Start').click()
    await shownResult().toBe('A\nB')
    const first = await shownJob()
    expect(first).toMatchObject({ partitioner: 'lines', chunks: { total: 2 }, settings: { budget: '1.5' } })
    expect(await lab.api.call('GET', '/v1/computing/jobs')).toMatchObject({ data: [{ id: first.id }] })
    const { y = Infinity } = (await result().boundingBox()) ?? {}
    expect(y).toBeLessThan(720)

    // This tab has never had the file, and the coordinator deletes it with the job's other temporary data.
    await (await fromMenu('Duplicate')).click()
    const lost = page.getByText('Choose the input again')
    await lost.or(page.getByText('rows.txt')).first().waitFor()
    if (await lost.isVisible()) expect(await button(page, 'Start').isDisabled()).toBe(true)
    else await button(page, 'Remove files').click()
    await page.locator('input[type=file]').setInputFiles(ROWS)
    await button(page, 'Start').click()
    await shownResult().toBe('A\nB')
    await (await fromMenu('Run again, reusing results')).click()
    await page.getByText('rows.txt').waitFor()
    await button(page, 'Start').click()
    await shownResult().toBe('A\nB')
    expect(await shownJob()).toMatchObject({ reuse: { chunks: 2 } })
  })

  it('is retried with the app that was pushed in place of the broken one, and asks before it is deleted', async () => {
    await push('fixable', 'raise SystemExit(1)\n')
    const request = { input: Buffer.from('a\n'), assembler: 'concat', config: { retries: 0 } }
    const job = await lab.client.run({ app: 'fixable@1.0', ...request })
    await visit(page, `/jobs/${job.id}`)
    await button(page, 'Retry failed chunks').waitFor()
    await push('fixable', UPPER)
    await button(page, 'Retry failed chunks').click()
    await page.getByText(/job retry \S+ --app '?fixable@1\.0/).waitFor()
    await button(page, 'Retry').click()
    await shownResult().toBe('A')

    await clickAndAnswer(await fromMenu('Delete with its results'), false)
    expect(await job.status()).toMatchObject({ state: 'COMPLETED' })
    await clickAndAnswer(await fromMenu('Delete with its results'), true)
    await page.waitForURL(/\/jobs$/)
    await expect(job.status()).rejects.toMatchObject({ code: 'NS_E_JOB_UNKNOWN' })
  })

  it.each(['Close', 'Finish'])('ends by %s while it is open, and shows its own result', async ending => {
    const app = await pushPython(lab.api, 'app', UPPER.replace('/row', '/counts.json'))
    const job = await lab.client.open({ name: ending, app, assembler: 'sum' })
    await job.add('{"1": 10}', { key: 'first' })
    await visit(page, `/jobs/${job.id}`)
    await job.next()
    await page.getByRole('tab', { name: 'Results' }).click()
    await button(page, 'Get what is finished').click()
    const preview = page.getByRole('tabpanel').locator('pre')
    await preview.getByText('10').waitFor()
    await job.add('{"1": 5}', { key: 'second' })
    await job.next()
    await clickAndAnswer(button(page, ending), true)
    expect(await job.wait()).toMatchObject({ state: 'COMPLETED' })
    await preview.getByText('15').waitFor()
  })

  it.skipIf(SERVERS.s3 === undefined)('reads a bucket with a secret that was stored on the page', async () => {
    const server = await startDataServer('s3', await folder())
    const connections = openConnections(true)
    try {
      const { url: endpoint, login } = server
      const place = { kind: 's3', bucket: 'data', path: 'in', region: 'us-east-1', endpoint, login } as const
      const store = await openRemoteStore(place, connections)
      await store.write('rows.txt', streamOf('c\nd\n'), 4, new AbortController().signal)
      await visit(page, '/settings')
      await button(page, 'Add a secret').click()
      const typed = { Name: 'store', 'Access key': login.accessKey, 'Secret key': login.secretKey, Endpoint: endpoint }
      for (const [label, text] of Object.entries(typed)) await page.getByRole('dialog').getByLabel(label).fill(text)
      await button(page, 'Store').click()
      await page.getByText('store was stored').waitFor()
      await visit(page, '/new?app=upper@1.0')
      await page.getByText('Bucket or URL').click()
      await page.getByLabel('URL', { exact: true }).fill('s3://data/in/rows.txt')
      await choose(page, 'Secret', 'store')
      await page.getByText(/^1 file with 4 B/).waitFor()
      await button(page, 'Start').click()
      await shownResult().toBe('C\nD')
    } finally {
      await connections.close()
      await server.close()
    }
  })
})
