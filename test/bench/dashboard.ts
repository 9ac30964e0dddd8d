import { setMaxListeners } from 'node:events'
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Page } from 'playwright-core'
import { readEndpoint } from '../../src/api/endpoint.ts'
import { askNode, hasBrowser, openBrowser, openPage, pageLink, signIn } from '../support/browser.ts'
import { Api, startNode } from '../support/nodes.ts'
import { compileWat, NOOP, pushWasm } from '../support/wasm.ts'
import { type Measurement, median } from './measurement.ts'

const CHUNKS = 100_000
const TIMES = 3
const WATCHED_MS = 8000
/** Rounds alternate without and with readers. Many are needed, because noise exceeds the effect. */
const ROUNDS = 16
const ROUND_MS = 3000
/** Concurrent readers. The cost of ten would be lost in the noise. */
const PAGES = 100

/** Measures the dashboard in a real browser, and its cost to the coordinator, during a large job. */
export async function benchDashboard(): Promise<readonly Measurement[]> {
  if (!hasBrowser) throw new Error('no browser is installed: scripts/prerequisites does that')
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-bench-'))
  const coordinator = await startNode('coordinator', join(dir, 'c'))
  const worker = await startNode('worker', join(dir, 'w'), ['--peer', coordinator.addresses[0] ?? ''])
  const browser = await openBrowser()
  try {
    const views: FirstView[] = []
    for (let i = 0; i < TIMES; i++) {
      const { page } = await openPage(browser)
      views.push(await firstView(page, coordinator.dataDir))
      await page.context().close()
    }
    const id = await startJob(coordinator.dataDir)
    const { page } = await openPage(browser)
    await signIn(page, coordinator.dataDir)
    await page.goto(new URL(`/jobs/${id}`, page.url()).href)
    await page.getByRole('img', { name: /^Chunks: / }).waitFor()
    const watches: { readonly frames: number; readonly busy: number }[] = []
    for (let i = 0; i < TIMES; i++) watches.push(await watch(page))
    await page.context().close()
    const cores = await costOfTenPages(coordinator.dataDir, coordinator.process.pid ?? 0, id)
    const kib = median(views.map(view => view.bytes)) / 1024
    const ms = median(views.map(view => view.ms))
    const rate = median(watches.map(({ frames }) => frames))
    const busy = median(watches.map(watched => watched.busy)) * 100
    return [
      { name: 'dashboard load size', value: `${kib.toFixed(0)} KiB`, baseline: '300 KiB', ratio: 300 / kib, goal: 1 },
      { name: 'dashboard load time', value: `${ms.toFixed(0)} ms`, baseline: '1000 ms', ratio: 1000 / ms, goal: 1 },
      {
        name: `frame rate while a job of ${CHUNKS} chunks runs, ` + `main thread utilization ${busy.toFixed(0)} %`,
        value: rate.toFixed(1),
        baseline: '55',
        ratio: rate / 55,
        goal: 1
      },
      {
        name: 'coordinator CPU for ten open dashboards',
        value: `${(cores * 100).toFixed(1)} %`,
        baseline: '3 %',
        ratio: 0.03 / cores,
        goal: 1
      }
    ]
  } finally {
    await browser.close()
    await worker.stop('SIGKILL')
    await coordinator.stop('SIGKILL')
    await rm(dir, { recursive: true, force: true })
  }
}

interface FirstView {
  /** Transfer size. */
  readonly bytes: number
  readonly ms: number
}

async function firstView(page: Page, dataDir: string): Promise<FirstView> {
  await page.goto(await pageLink(dataDir), { waitUntil: 'commit' })
  await page.getByRole('heading', { level: 1 }).waitFor()
  return await page.evaluate(() => {
    const parts = [...performance.getEntriesByType('navigation'), ...performance.getEntriesByType('resource')]
    const bytes = parts.reduce((sum, part) => sum + (part as PerformanceResourceTiming).encodedBodySize, 0)
    return { bytes, ms: performance.now() }
  })
}

async function startJob(dataDir: string): Promise<string> {
  const api = await Api.of(dataDir)
  const { id } = (await api.submit({
    name: `noop ${CHUNKS}`,
    app: await pushWasm(api, 'noop', await compileWat(NOOP)),
    partitioner: 'replicate',
    assembler: 'passthrough',
    params: { partitioner: { n: CHUNKS }, app: {}, assembler: {} },
    config: { replicas: 1, estimate: 0.002, budget: '1000' }
  })) as { id: string }
  while ((await doneOf(dataDir, id)) === 0) await sleep(200)
  return id
}

const doneOf = async (dataDir: string, id: string): Promise<number> =>
  (await askNode<{ job: { run: { chunks: { done: number } } } }>(dataDir, 'GET', `/v1/computing/jobs/${id}`)).job.run
    .chunks.done

/** Frame rate and main-thread utilization. */
async function watch(page: Page): Promise<{ readonly frames: number; readonly busy: number }> {
  const browser = await page.context().newCDPSession(page)
  await browser.send('Performance.enable', { timeDomain: 'threadTicks' })
  const busyS = async (): Promise<number> =>
    (await browser.send('Performance.getMetrics')).metrics.find(({ name }) => name === 'TaskDuration')?.value ?? NaN
  const before = await busyS()
  const frames = await page.evaluate(async ms => {
    const start = performance.now()
    let shown = 0
    for (; performance.now() - start < ms; shown++) await new Promise(requestAnimationFrame)
    return (shown * 1000) / (performance.now() - start)
  }, WATCHED_MS)
  return { frames, busy: ((await busyS()) - before) / (WATCHED_MS / 1000) }
}

/** Extra coordinator CPU, in cores, for ten open dashboards. */
async function costOfTenPages(dataDir: string, pid: number, id: string): Promise<number> {
  const costs: number[] = []
  for (let msOfChunk = 0, i = 0; i < ROUNDS; i++) {
    const reading = new AbortController()
    setMaxListeners(0, reading.signal)
    const isRead = i % 2 === 1
    const pages = Array.from({ length: isRead ? PAGES : 0 }, async () => await follow(dataDir, id, reading.signal))
    // Skip the initial responses, which list every chunk.
    await sleep(1000)
    const [start, busy, done] = [performance.now(), await busyMs(pid), await doneOf(dataDir, id)]
    await sleep(ROUND_MS)
    const chunks = (await doneOf(dataDir, id)) - done
    const took = (await busyMs(pid)) - busy
    if (isRead) costs.push(((took - chunks * msOfChunk) / (performance.now() - start) / PAGES) * 10)
    else msOfChunk = took / chunks
    reading.abort()
    await Promise.all(pages)
  }
  return Math.max(median(costs), 0.001)
}

/** Consumes the same event stream as an open job page. */
async function follow(dataDir: string, id: string, signal: AbortSignal): Promise<void> {
  const { url = '', token = '' } = (await readEndpoint(dataDir)) ?? {}
  try {
    const answer = await fetch(`${url}/v1/computing/live?job=${id}`, { headers: { authorization: token }, signal })
    await answer.body?.pipeTo(new WritableStream())
  } catch (error) {
    if (!signal.aborted) throw error
  }
}

/** CPU time of a process. Linux counts it in 10 ms ticks. */
async function busyMs(pid: number): Promise<number> {
  const fields = (await readFile(`/proc/${pid}/stat`, 'utf8')).split(') ')[1]?.split(' ') ?? []
  return (Number(fields[11]) + Number(fields[12])) * 10
}
