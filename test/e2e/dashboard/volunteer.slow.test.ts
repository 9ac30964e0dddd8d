import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { serveWorker } from '../../../src/api/worker.ts'
import { runCommand } from '../../../src/cli/program.ts'
import { writeLending } from '../../../src/node/lending.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { dataDirectory } from '../../../src/util/paths.ts'
import { ensurePrivateDirectory } from '../../../src/fs/private-directory.ts'
import { barriers, hasBrowser, openBrowser, openPage, signIn } from '../../support/browser.ts'
import { folder } from '../../support/folder.ts'
import { captureStream } from '../../support/heard.ts'
import { type LocalNetwork, localNetwork } from '../../support/network.ts'
import { compileWat } from '../../support/wasm.ts'

/** Sleeps for a second. */
const SLEEP = `(module
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (func (export "_start")
    (i32.store (i32.const 16) (i32.const 1))
    (i64.store (i32.const 24) (i64.const 1000000000))
    (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 1) (i32.const 128)))))`

const MARKUP = '<img src=x onerror="alert(1)">'
const LABS = [
  { name: 'Glacier lab', description: 'We model how Alpine glaciers will retreat, to plan for summer water.' },
  { name: 'Malaria <b>group</b>', description: `We search for drugs against resistant parasites. ${MARKUP}` }
] as const

async function submit({ api }: LocalNetwork, name: string, description: string, n: number, minMemory = 0.1) {
  const manifest = { name, description, version: '1.0', platform: 'wasm', entrypoint: 'app.wasm' }
  const { hash } = (await api.call('POST', '/v1/dev/blocks', {
    manifest: { ...manifest, device_requirements: { min_memory: minMemory } },
    files: [{ path: 'app.wasm', ...(await api.upload(await compileWat(SLEEP))) }]
  })) as { hash: string }
  const params = { partitioner: { n }, app: {}, assembler: {} }
  const config = { replicas: 1, budget: '10' }
  return (
    (await api.submit({ name, app: `sha256:${hash}`, partitioner: 'replicate', params, config })) as { id: string }
  ).id
}

async function nightshift(...args: string[]): Promise<unknown> {
  let shown = ''
  captureStream('stdout', text => {
    shown += text
  })
  await runCommand(['node', 'nightshift', ...args, '--output', 'json'])
  return JSON.parse(shown)
}

it.skipIf(!hasBrowser)('a volunteer sees the work for two labs, and weights them', async () => {
  vi.stubEnv('NIGHTSHIFT_DATA', await folder())
  const [glacier, malaria] = [await localNetwork(0), await localNetwork(0)]
  const dataDir = dataDirectory('worker')
  const coordinators = [glacier, malaria].map(({ coordinator: { peerId, addresses } }, i) => ({
    ...(LABS[i] ?? LABS[0]),
    peer: peerId,
    addresses: [...addresses]
  }))
  await ensurePrivateDirectory(dataDir)
  await writeLending(dataDir, { coordinators })
  const worker = await serveWorker({
    dataDir,
    listen: ['/ip4/127.0.0.1/tcp/0'],
    mdns: false,
    profile: 'local',
    log: createLogger('silent'),
    peers: coordinators.flatMap(({ addresses }) => addresses),
    lentTo: new Map(coordinators.map(lab => [lab.peer, lab])),
    slots: 2,
    allowProcessIsolation: true,
    ownerSettings: { profile: 'always' }
  })
  const browser = await openBrowser()
  onTestFinished(async () => {
    await browser.close()
    await worker.close({ drain: false })
    await Promise.all([glacier.close(), malaria.close()])
  })
  const { page, troubles } = await openPage(browser, { viewport: { width: 1280, height: 900 } })
  await signIn(page, dataDir)
  await page.getByRole('heading', { name: /^Ready for .* and / }).waitFor()

  await page.getByRole('combobox', { name: 'Weight of Glacier lab' }).click()
  await page.getByRole('option', { name: 'Weight 5' }).click()
  await page.getByText('83 % of the time').waitFor()
  expect(await nightshift('lend', 'weight', 'glacier lab', '0')).toMatchObject({ error: { code: 'NS_E_USAGE' } })
  await nightshift('lend', 'weight', 'glacier lab', '3')
  expect(await nightshift('lend', 'list')).toMatchObject({ coordinators: [{ weight: 3 }, { weight: 1 }] })
  await page.getByText('75 % of the time').waitFor()

  await submit(glacier, 'too-large', 'Needs more memory than this machine has', 5, 4000)
  const ice = await submit(glacier, 'ice-flow', 'Simulates a century of ice flow under 400 climate scenarios', 400)
  const docking = await submit(malaria, 'docking', `Fits molecules to a protein of the parasite ${MARKUP}`, 300)
  const accepted = (): number[] =>
    coordinators.map(({ peer }) => worker.coordinatorAccounts().find(it => it.coordinator === peer)?.accepted ?? 0)
  await vi.waitUntil(() => Math.min(...accepted()) >= 2, { timeout: 120_000 })
  const [heavyBefore = 0, lightBefore = 0] = accepted()
  await vi.waitUntil(() => (accepted()[1] ?? 0) >= lightBefore + 10, { timeout: 200_000 })
  const [heavy = 0, light = 0] = accepted()
  const ratio = (heavy - heavyBefore) / (light - lightBefore)
  expect(ratio).toBeGreaterThan(2)
  expect(ratio).toBeLessThan(4.5)

  const { jobs = [], total } = worker.status()
  expect(jobs.map(({ job, progress }) => [job, progress?.total]).sort()).toEqual(
    [
      [ice, 400],
      [docking, 300]
    ].sort()
  )
  expect(total?.runMs).toBeGreaterThanOrEqual(1000 * (heavy + light))
  const running = page.getByRole('list', { name: 'Running now' })
  await running.getByText(/[1-9]\d+ of 400 parts done/).waitFor()
  await running.getByText(`Fits molecules to a protein of the parasite ${MARKUP}`).waitFor()
  await page.getByText(LABS[1].description).waitFor()
  expect(await page.getByRole('heading', { name: /^Computing for / }).textContent()).toContain(LABS[1].name)
  expect(await page.locator('main img').count()).toBe(0)
  expect(await barriers(page)).toEqual([])

  // a rejection needs a faulty machine, so the status gets one on its way to the page
  const HASH = 'c0ffee'.repeat(8)
  await page.route('**/v1/computing/status', async route => {
    const status = worker.status()
    const lastRejection = { at: Date.now(), reason: { code: 'WRONG_RESULT', text: `its hash ${HASH} differs` } }
    const [first, ...others] = status.coordinators
    const containersUnenforced = 'without cgroups, memory and processes are only sampled'
    const json = { ...status, containersUnenforced, coordinators: [{ ...first, lastRejection }, ...others] }
    await route.fulfill({ json })
  })
  const warning = page.getByRole('status').filter({ hasText: 'did not accept a result' })
  await warning.waitFor()
  expect(await page.locator('main').innerText()).not.toMatch(/c0ffee|cgroups/)
  const { NIGHTSHIFT_TEST_SCREENSHOTS: shots } = process.env
  for (const width of [1280, 360]) {
    await page.setViewportSize({ width, height: 900 })
    await expect.poll(async () => await page.evaluate(() => document.documentElement.scrollWidth)).toBe(width)
    if (shots !== undefined) await page.screenshot({ path: join(shots, `volunteer-${width}.png`), fullPage: true })
  }
  await warning.getByText('Details').click()
  await warning.getByText(HASH).waitFor()
  expect(await barriers(page)).toEqual([])
  expect(troubles).toEqual([])
})
