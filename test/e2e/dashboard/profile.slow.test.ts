import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Browser, Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, expect, it, vi } from 'vitest'
import { barriers, openBrowser, openPage, signIn } from '../../support/browser.ts'
import { folder } from '../../support/folder.ts'
import { type LocalNetwork, localNetwork } from '../../support/network.ts'
import { ended } from '../../support/nodes.ts'
import { pushPython } from '../../support/push.ts'

const WAIT = { timeout: 120_000, interval: 250 }
/** Holds 100 MiB, uses half a second of CPU, and sleeps. */
const HEAVY = `perl -e '$x = "x"; $x x= 100 << 20; 1 while (times)[0] + (times)[1] < 0.5; sleep 3'`

let network: LocalNetwork
let browser: Browser
let page: Page
let troubles: readonly string[]
let jobId: string

const get = async (path: string) =>
  (await network.api.request('GET', `/v1/computing/${path}`)).body as Record<string, any>
const visit = async (path: string) => await page.goto(new URL(path, page.url()).href)
const firstRow = async (table: string) =>
  await page.getByRole('table', { name: table }).locator('tbody tr').first().locator('td').allInnerTexts()

async function submit(script: string, n: number): Promise<string> {
  const app = await pushPython(network.api, 'app', '', {
    platform: 'host',
    config: { programs: ['perl', 'sleep'] },
    manifest: { entrypoint: 'main.sh', determinism: 'none', device_requirements: { min_memory: 1 } },
    files: { 'main.sh': `${script}\necho >"$TASK_RESULTS_DIR/$CHUNK_NUMBER"` }
  })
  const job = { app, partitioner: 'replicate', params: { partitioner: { n } }, config: { estimate: 0.01 } }
  return (await network.api.submit({ name: 'profiled', ...job })).id as string
}

beforeAll(async () => {
  network = await localNetwork(0)
  for (const slots of [2, 1]) {
    const own = [network.coordinator.peerId]
    const { peerId } = await network.addWorker({ name: 'desk', slots, own, ownerSettings: { profile: 'always' } })
    await vi.waitFor(
      async (): Promise<unknown> => await network.api.call('PUT', `/v1/computing/machines/${peerId}/own`),
      WAIT
    )
  }
  jobId = await submit(`echo "<b>line $CHUNK_NUMBER"; [ $CHUNK_NUMBER != 51 ] || ${HEAVY}`, 53)
  expect(await network.api.waitFor(jobId, ended, 240_000)).toMatchObject({ state: 'COMPLETED' })
  browser = await openBrowser()
  ;({ page, troubles } = await openPage(browser))
  await signIn(page, join(network.dir, 'coordinator'))
})
afterEach(() => expect(troubles).toEqual([]))
afterAll(async () => {
  await browser.close()
  await network.close()
})

it('sorts a heavy chunk from the second page to the top', async () => {
  await visit(`/jobs/${jobId}`)
  await page.getByRole('tab', { name: 'Chunks' }).click()
  await page.getByRole('button', { name: 'Next' }).click()
  await expect.poll(async () => (await firstRow('Chunks'))[0], WAIT).toBe('50')
  await page.getByRole('button', { name: 'Peak memory' }).click()
  await expect.poll(async () => (await firstRow('Chunks'))[0], WAIT).toBe('51')
  const [task] = (await get(`jobs/${jobId}/profile?orderBy=cpuMs desc&limit=1`)).tasks
  expect(task.chunk).toBe(51)
  expect(task.durationMs).toBeGreaterThanOrEqual(3000)
  const cells = await firstRow('Chunks')
  expect(cells[2]).toBe(`desk (${String(task.worker).slice(-8)})`)
  expect(cells[6]).toMatch(/^1\d\d MiB of 1 GiB$/)
})

it('opens a chunk from its bar in the timeline', async () => {
  await visit(`/jobs/${jobId}`)
  await page.getByRole('tab', { name: 'Timeline' }).click()
  const bars = page.locator('.timeline rect', { hasText: 'succeeded' })
  await expect.poll(async () => await bars.count(), WAIT).toBeGreaterThanOrEqual(53)
  expect(await barriers(page)).toEqual([])
  await bars.filter({ hasText: 'Chunk 51:' }).first().click()
  await page.getByRole('dialog').getByText('<b>line 51').first().waitFor()
  await page.keyboard.press('Escape')
  const all = await bars.count()
  await page.getByRole('button', { name: 'Zoom in' }).click()
  await expect.poll(async () => await bars.count(), WAIT).toBeLessThan(all)
})

it('downloads the whole log', async () => {
  await visit(`/jobs/${jobId}`)
  await page.getByRole('tab', { name: 'Log' }).click()
  const download = page.waitForEvent('download')
  await page.getByRole('button', { name: 'Download log' }).click()
  const log = await readFile(await (await download).path(), 'utf8')
  const chunks = [...log.matchAll(/\[chunk (\d+) attempt \d stdout\] <b>line \1$/gm)].map(([, chunk]) => chunk)
  expect(new Set(chunks).size).toBe(53)
})

it('profiles the commands of a map job', async () => {
  vi.stubEnv('NIGHTSHIFT_DATA', await folder())
  const map = {
    cwd: await folder({ heavy: HEAVY }),
    command: `echo v{}; [ {} != b ] || sh heavy`,
    values: ['a', 'b', 'c']
  }
  await network.api.call('POST', '/v1/computing/map', { ...map, memoryGiB: 0.5, timeoutS: 600 })
  vi.unstubAllEnvs()
  const id = String((await get('jobs')).data[0].id)
  const { tasks } = await get(`jobs/${id}/profile?orderBy=cpuMs desc`)
  expect(tasks[0].cpuMs).toBeGreaterThan(450)
  expect(tasks[1].cpuMs ?? 0).toBeLessThan(450)
  await visit(`/jobs/${id}`)
  await page.getByRole('button', { name: 'Peak memory' }).click()
  await expect.poll(async () => (await firstRow('Commands')).join(), WAIT).toMatch(/of 10 min,.*,1\d\d MiB of 512 MiB$/)
  await page.getByRole('button', { name: String(tasks[0].chunk), exact: true }).click()
  await page.getByRole('dialog').getByText('vb').waitFor()
})

it('counts only chunks with a slot as running, and links to them from their machine', async () => {
  const id = await submit('[ $CHUNK_NUMBER -lt 12 ] || sleep 600', 40)
  const peer = network.workers[1]?.peerId ?? ''
  await vi.waitFor(async () => {
    const { counts } = await get(`jobs/${id}/profile`)
    const running = network.workers.map(worker => worker.status().running)
    expect(running[1]?.[0]?.chunk).toBeGreaterThanOrEqual(12)
    expect(counts.running).toBe(running.flat().length)
    const queued = network.workers[1]?.status().queued
    expect((await get(`machines/${peer}`)).machine).toMatchObject({ running: 1, queued })
  }, WAIT)
  await visit(`/machines/${peer}`)
  await page.getByRole('img', { name: /^Memory, GiB: now (?!0$)/ }).waitFor()
  const chunk = String(network.workers[1]?.status().running[0]?.chunk)
  await page.getByRole('table', { name: 'Running now' }).getByRole('link', { name: chunk, exact: true }).click()
  await page.getByRole('dialog', { name: `Chunk ${chunk}` }).waitFor()
})

it("hides a job's profile and running tasks from other users", async () => {
  await network.api.call('POST', '/v1/auth/users', { id: 'eve' })
  const { apiKey } = await network.api.call('POST', '/v1/auth/api_key', { name: 'key', userId: 'eve' })
  const asEve = async (path: string) => await network.api.as(apiKey as string).request('GET', `/v1/computing/${path}`)
  for (const view of ['profile', 'timeline'])
    expect((await asEve(`jobs/${jobId}/${view}`)).body.error.code).toBe('NS_E_JOB_UNKNOWN')
  expect((await asEve(`machines/${network.workers[1]?.peerId ?? ''}/load`)).body.running).toEqual([])
})

it.each(['profile?orderBy=colour', 'profile?limit=1001', 'timeline?from=5&to=5'])('rejects %s', async query => {
  expect((await get(`jobs/${jobId}/${query}`)).error.code).toBe('NS_E_USAGE')
})
