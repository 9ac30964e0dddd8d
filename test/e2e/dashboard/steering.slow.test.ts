import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { findCoordinator } from '../../../src/sdk/client/connect.ts'
import { barriers, hasBrowser, openBrowser, openPage, signIn } from '../../support/browser.ts'
import { localNetwork } from '../../support/network.ts'
import { pushPython } from '../../support/push.ts'

const SCRIPT = `import os, time
text = open(os.environ["TASK_DIR"] + "/data.bin").read()
if text == "hang\\n": time.sleep(600)
open(os.environ["TASK_RESULTS_DIR"] + "/row", "w").write(text)
`

it.skipIf(!hasBrowser)('steers a job in the dashboard, and keeps its results', async () => {
  const network = await localNetwork(1)
  onTestFinished(async () => await network.close())
  const browser = await openBrowser()
  onTestFinished(async () => await browser.close())
  const dataDir = join(network.dir, 'coordinator')
  const client = await findCoordinator(dataDir)
  const job = await client.run({
    app: await pushPython(network.api, 'app', SCRIPT),
    input: Buffer.from('a\nb\nhang\n'),
    partitioner: 'lines',
    assembler: 'concat',
    params: { partitioner: { count: 1 } },
    config: { replicas: 1 }
  })
  const status = () => expect.poll(async () => await job.status(), { timeout: 90_000 })
  await status().toMatchObject({ chunks: { done: 2 } })
  const { page, troubles } = await openPage(browser)
  await signIn(page, dataDir)
  await page.goto(new URL(`/jobs/${job.id}`, page.url()).href)
  const click = async (name: string): Promise<void> => await page.getByRole('button', { name, exact: true }).click()

  await click('Pause')
  await status().toMatchObject({ isPaused: true })
  await click('Change settings')
  await page.getByRole('dialog').getByLabel('Budget').fill('7')
  expect(await barriers(page)).toEqual([])
  await click('Save')
  await status().toMatchObject({ settings: { budget: '7' } })
  await click('Resume')
  await click('Stop')
  await click('Continue')
  await page.getByRole('dialog').getByLabel('Priority').fill('3')
  await click('Retry')
  await status().toMatchObject({ settings: { priority: 3 }, chunks: { done: 2 } })
  await click('Stop')
  await status().toMatchObject({ state: 'CANCELLED' })
  await page.getByRole('tab', { name: 'Results' }).click()
  await click('Get what is finished')
  await page.getByText('Missing chunks: 2.').waitFor()
  expect(troubles).toEqual([])

  await click('More')
  await page.getByRole('menuitem', { name: 'Run again, reusing results' }).click()
  await click('Remove files')
  const corrected = { name: 'rows.txt', mimeType: 'text/plain', buffer: Buffer.from('a\nb\nc\n') }
  await page.locator('input[type=file]').first().setInputFiles(corrected)
  await page.getByText(/reused/).waitFor()
  await click('Start')
  await expect.poll(async () => await page.getByLabel('result', { exact: true }).innerText()).toMatch(/^a\nb\nc/)
  const second = await client.get(`/v1/computing${new URL(page.url()).pathname}`)
  expect(second).toMatchObject({ job: { run: { executions: 1, reuse: { chunks: 2 } } } })
})
