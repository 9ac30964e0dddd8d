import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import { until } from '../../support/command.ts'
import { compileWat } from '../../support/wasm.ts'
import { type Browser, frameCount, lend, peerOf, press, setCores, stateOf, stop, waitForState } from './browser.ts'
import { type ChromiumTab, openChromium } from './chromium.ts'
import { canBrowse, WebLab } from './lab.ts'

const SIMD = `(module (memory (export "memory") 1)
  (func (export "_start") (v128.store (i32.const 0) (i32x4.splat (i32.const 1)))))`
/** V8 has no WebAssembly SIMD without these instructions. */
const WITHOUT_SIMD = '--js-flags=--no-enable-sse4-1 --no-enable-ssse3'
const ONCE = '--replicas 1'

describe.runIf(await canBrowse('chromium'))('a lending tab', () => {
  let lab: WebLab
  let browser: Browser<ChromiumTab>
  const tabs: ChromiumTab[] = []

  beforeAll(async () => {
    lab = await WebLab.start()
    browser = lab.own(openChromium(await lab.addHost()))
    await lab.addApp('behave', 'behaviour.py')
  })
  afterEach(async () => {
    for (const tab of tabs.splice(0)) await tab.close().catch(() => undefined)
    await until(async () => !(await lab.workers()).some(it => it.isolation === 'browser' && it.connected))
    for (const { strikes } of await lab.workers()) expect(strikes).toBe(0)
  })
  afterAll(async () => await lab.close())

  async function open(from = browser): Promise<ChromiumTab> {
    const tab = await from.open(lab.link)
    tabs.push(tab)
    return tab
  }

  async function lending(from = browser): Promise<ChromiumTab> {
    const tab = await open(from)
    await lend(tab)
    return tab
  }

  /** A job's attempts, with their reason codes. */
  async function attemptsOf(job: string): Promise<string> {
    return await lab.machines.output(`nightshift job tasks ${job} --output json`)
  }

  it('runs as many tasks as the volunteer chooses, and stops them at once', async () => {
    const tab = await lending()
    await setCores(tab, 2)
    const job = lab.run('behave', ['spin-3600', 'spin-3601', 'spin-3602'], `${ONCE} --task-timeout 20`).catch(() => {})
    await expect.poll(async () => await frameCount(tab), { timeout: 180_000 }).toBe(2)
    await setCores(tab, 1)
    await expect.poll(async () => await frameCount(tab)).toBe(1)
    const asksBeforeLeaving = "!dispatchEvent(new Event('beforeunload', { cancelable: true }))"
    // the page learns of tasks from the worker's next report
    await expect.poll(async () => await tab.evaluate(asksBeforeLeaving)).toBe(true)
    await press(tab, 'Stop')
    expect(await frameCount(tab)).toBe(0)
    await waitForState(tab, 'stopped')
    expect(await tab.evaluate(asksBeforeLeaving)).toBe(false)
    await expect.poll(async () => await lab.workers()).toMatchObject([{ connected: false, running: 0, queued: 0 }])
    const { jobs } = await lab.json<{ jobs: { id: string }[] }>('job list')
    await lab.json(`job abort ${jobs[0]?.id}`)
    await job
  })

  it('lets one of two tabs lend, and the other take over from it when it is frozen or closed', async () => {
    const first = await lending()
    const second = await open()
    await press(second, 'Lend this computer')
    await waitForState(second, 'elsewhere')
    expect(await stateOf(first)).toBe('idle')
    await first.call('Page.setWebLifecycleState', { state: 'frozen' })
    await waitForState(second, 'idle')
    await first.call('Page.setWebLifecycleState', { state: 'active' })
    await waitForState(first, 'elsewhere')
    const peer = await peerOf(second)
    await second.close()
    await waitForState(first, 'idle')
    expect(await peerOf(first)).toBe(peer)
    expect(await lab.workers()).toMatchObject([{ peer, connected: true }])
  })

  it('stores nothing under a token that has been replaced, and stands for election again', async () => {
    const tab = await lending()
    const withMeta = async (call: string): Promise<unknown> =>
      await tab.evaluate(`new Promise(resolve => {
        indexedDB.open('nightshift').onsuccess = ({ target: { result: database } }) =>
          (database.transaction('meta', 'readwrite').objectStore('meta').${call}.onsuccess = ({ target }) =>
            resolve(target.result))
      })`)
    await withMeta(`put('another tab', 'holder')`)
    // a new offer is stored
    await setCores(tab, 2)
    await expect.poll(async () => await withMeta(`get('holder')`)).toMatch(/^[\d-]+$/)
    await waitForState(tab, 'idle')
  })

  it('returns a task that overflows its stack, which the coordinator then runs', async () => {
    await lending()
    const job = await lab.run('behave', ['recurse-520', 'recurse-1'], ONCE)
    expect(await lab.results('behave')).toEqual(['recurse-1', 'recurse-520'])
    expect(await attemptsOf(job.id)).toContain('BROWSER_LIMIT')
  })

  describe('beside a native volunteer', () => {
    let native: Awaited<ReturnType<WebLab['addVolunteer']>>
    beforeAll(async () => void (native = await lab.addVolunteer()))

    /** Starts a job while the volunteer is paused, so that the tab gets it first. */
    async function handOver(start: () => Promise<{ readonly id: string }>, disturb: () => Promise<void>) {
      await lab.json('node pause', native)
      const job = start()
      await disturb()
      await lab.json('node resume', native)
      return await job
    }

    const ENDS = {
      closed: async (tab: ChromiumTab) => await tab.close(),
      frozen: async (tab: ChromiumTab) => await tab.call('Page.setWebLifecycleState', { state: 'frozen' }),
      // a discarded page gets no event
      discarded: (tab: ChromiumTab) => Promise.resolve(void tab.call('Page.crash').catch(() => undefined))
    }

    it.each(Object.entries(ENDS))('stalls no job when it is %s', async (_, end) => {
      const tab = await lending()
      const interrupt = async (): Promise<void> => {
        await until(async () => (await frameCount(tab)) > 0, 180_000)
        await end(tab)
      }
      await handOver(async () => await lab.run('behave', ['spin-5'], ONCE), interrupt)
      expect(await lab.results('behave')).toEqual(['spin-5'])
    })

    it.runIf(process.arch === 'x64')('leaves a job to others if it lacks an instruction', async () => {
      const tab = await lending(lab.own(openChromium(await lab.addHost(), [WITHOUT_SIMD])))
      await lab.addApp('simd', 'simd.wasm', await compileWat(SIMD))
      const explained = async (): Promise<void> =>
        await until(async () => {
          const [{ id = '' } = {}] = (await lab.json<{ jobs: { id?: string }[] }>('job list')).jobs
          return (await lab.machines.run(`nightshift job explain ${id} --output json`)).stdout.includes('BROWSER_LIMIT')
        }, 180_000)
      await handOver(async () => await lab.run('simd', 12, ONCE), explained)
      expect(await lab.worker(await peerOf(tab))).toMatchObject({ accepted: 0 })
      await stop(tab)
    })
  })
})
