import { setMaxListeners } from 'node:events'
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Page } from 'playwright-core'
import { readEndpoint } from '../../src/server/api/endpoint.ts'
import { askNode, hasBrowser, openBrowser, openPage, pageLink, signIn } from '../support/browser.ts'
import { Api, startNode } from '../support/nodes.ts'
import { compileWat, NOOP, pushWasm } from '../support/wasm.ts'
import { type Figure, median } from './figure.ts'

const CHUNKS = 100_000
const TIMES = 3
const WATCHED_MS = 8000
/** Turns without and with readers: what else the machine does differs more between two turns than they do. */
const TURNS = 16
const TURN_MS = 3000
/** Pages that are read at once: what ten of them cost is lost in what two turns differ by. */
const PAGES = 100

/** The page of a coordinator in a real browser, and what open pages cost the coordinator, while a large job runs. */
export async function benchPage(): Promise<readonly Figure[]> {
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
      {
        name: 'first view of the page',
        value: `${kib.toFixed(0)} KiB`,
        baseline: '300 KiB',
        ratio: 300 / kib,
        goal: 1
      },
      { name: 'until it is there', value: `${ms.toFixed(0)} ms`, baseline: '1000 ms', ratio: 1000 / ms, goal: 1 },
      {
        name:
          `frames a second while a job of ${CHUNKS} chunks runs, ` +
          `with the thread of the page busy for ${busy.toFixed(0)} %`,
        value: rate.toFixed(1),
        baseline: '55',
        ratio: rate / 55,
        goal: 1
      },
      {
        name: 'what ten open pages take of the thread on which the coordinator runs jobs',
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
  /** as they were sent */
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

/** Frames a second, and the share of its time that the thread of the page computes. */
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

/** Cores that the coordinator needs beyond what its chunks take, by turns without and with readers. */
async function costOfTenPages(dataDir: string, pid: number, id: string): Promise<number> {
  const costs: number[] = []
  for (let msOfChunk = 0, i = 0; i < TURNS; i++) {
    const reading = new AbortController()
    setMaxListeners(0, reading.signal)
    const isRead = i % 2 === 1
    const pages = Array.from({ length: isRead ? PAGES : 0 }, async () => await follow(dataDir, id, reading.signal))
    // the first answers have every chunk
    await sleep(1000)
    const [start, busy, done] = [performance.now(), await busyMs(pid), await doneOf(dataDir, id)]
    await sleep(TURN_MS)
    const chunks = (await doneOf(dataDir, id)) - done
    const took = (await busyMs(pid)) - busy
    if (isRead) costs.push(((took - chunks * msOfChunk) / (performance.now() - start) / PAGES) * 10)
    else msOfChunk = took / chunks
    reading.abort()
    await Promise.all(pages)
  }
  return Math.max(median(costs), 0.001)
}

/** Reads what an open page of the job reads. */
async function follow(dataDir: string, id: string, signal: AbortSignal): Promise<void> {
  const { url = '', token = '' } = (await readEndpoint(dataDir)) ?? {}
  try {
    const answer = await fetch(`${url}/v1/computing/live?job=${id}`, { headers: { authorization: token }, signal })
    await answer.body?.pipeTo(new WritableStream())
  } catch (error) {
    if (!signal.aborted) throw error
  }
}

/** Processor time of a process so far; Linux counts it in hundredths of a second. */
async function busyMs(pid: number): Promise<number> {
  const fields = (await readFile(`/proc/${pid}/stat`, 'utf8')).split(') ')[1]?.split(' ') ?? []
  return (Number(fields[11]) + Number(fields[12])) * 10
}
