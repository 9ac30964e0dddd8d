import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { BalanceView } from '../../../src/api/routes/wallet.ts'
import type { JobView } from '../../../src/model/job-view.ts'
import { until } from '../../support/command.ts'
import {
  type Browser,
  type BrowserHost,
  EXPORT_KEY,
  lend,
  peerOf,
  prependToRunner,
  stop,
  type Tab,
  totalsOf
} from './browser.ts'
import { type BrowserName, BROWSERS, installPackage, WebLab } from './lab.ts'

/** The primes below 100,000, 200,000 and so on, from OEIS A000720. */
const PRIME_COUNTS = [9592, 17_984, 25_997, 33_860, 41_538, 49_098, 56_543, 63_951]
const PRIMES = PRIME_COUNTS.map((count, index) => `result ${index + 1} ${count}`)

/** Changes one letter of every result. */
const FORGERY = `{
  const { postMessage } = MessagePort.prototype
  MessagePort.prototype.postMessage = function (message) {
    const at = String.fromCharCode(...(message.bytes ?? [])).indexOf('result ')
    if (at >= 0) message.bytes[at] = 'R'.charCodeAt(0)
    postMessage.call(this, message)
  }
}`
const DOWNLOADS = `performance.getEntriesByType('resource').map(({ name }) => new URL(name).pathname)`

interface Visitor {
  readonly name: BrowserName
  readonly host: BrowserHost
  browser: Browser
  tab: Tab
}

/** Tests browsers that lend to an installed package, each from its own address, beside a native volunteer. */
export function testLending(names: readonly BrowserName[]): void {
  let dir: string
  let lab: WebLab
  const visitors: Visitor[] = []
  let volunteer: Awaited<ReturnType<WebLab['addVolunteer']>>

  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-install-'))
    lab = await WebLab.start(await installPackage(dir))
    for (const name of names) {
      const host = await lab.addHost()
      const browser = lab.own(BROWSERS[name](host))
      visitors.push({ name, host, browser, tab: await browser.open(lab.link) })
    }
    await lab.addApp('primes', 'primes.c')
    await lab.addApp('squares', 'squares.py')
    await lab.addApp('behaviour', 'behaviour.py')
    ;[volunteer] = await Promise.all([lab.addVolunteer(), lab.addNumpy('squares')])
  })
  afterAll(async () => {
    await lab.close()
    await rm(dir, { recursive: true, force: true })
  })

  it('loads nothing of the worker before the press', async () => {
    for (const { tab } of visitors) {
      expect(await tab.evaluate('isSecureContext')).toBe(false)
      expect(await tab.evaluate(DOWNLOADS)).toContain('/lab.json')
      expect(await tab.evaluate(DOWNLOADS)).not.toContainEqual(expect.stringMatching(/^\/tab\//))
      await lend(tab)
    }
    const tabs = (await lab.workers()).filter(({ isolation }) => isolation === 'browser')
    expect(tabs.map(({ platforms }) => [...platforms].sort())).toEqual(names.map(() => ['python-wasm', 'wasm']))
  })

  /** Every worker runs every chunk, so all must agree, and all are paid. */
  async function runEverywhere(app: string, chunks: number): Promise<void> {
    const before = new Map((await lab.workers()).map(({ peer, accepted }) => [peer, accepted]))
    const job = await lab.run(app, chunks, `--replicas ${before.size}`)
    expect(job.state).toBe('COMPLETED')
    for (const { peer, accepted, strikes } of await lab.workers()) {
      expect(accepted, peer).toBeGreaterThan(before.get(peer) ?? 0)
      expect(strikes, peer).toBe(0)
    }
  }

  it('runs a C app and a numpy app, and is paid', async () => {
    await runEverywhere('primes', PRIMES.length)
    expect(await lab.results('primes')).toEqual(PRIMES)
    await runEverywhere('squares', 2)
    const squares = [1000n, 2000n].map(n => `result ${n / 1000n} ${((n - 1n) * n * (2n * n - 1n)) / 6n}`)
    expect(await lab.results('squares')).toEqual(squares)
    for (const { tab } of visitors) {
      const { earned, accepted } = (await lab.worker(await peerOf(tab))) ?? {}
      expect(Number(earned)).toBeGreaterThan(0)
      await expect.poll(async () => await totalsOf(tab)).toMatchObject({ earned, results: accepted })
    }
  })

  it('keeps its key, earnings and downloads over a restart', async () => {
    for (const visitor of visitors) {
      const [peer, totals] = [await peerOf(visitor.tab), await totalsOf(visitor.tab)]
      await visitor.browser.close()
      visitor.browser = lab.own(BROWSERS[visitor.name](visitor.host))
      const receivedBefore = await lab.machines.internet.received(`host${visitors.indexOf(visitor) + 1}`)
      const tab = (visitor.tab = await visitor.browser.open(lab.link))
      await until(async () => await tab.evaluate(`document.getElementById('lend')?.disabled === false`))
      // the page's copy, so that the totals must come from the worker's state
      await tab.evaluate('localStorage.clear()')
      await lend(tab)
      expect([await peerOf(tab), await totalsOf(tab)]).toEqual([peer, totals])
      const received = await lab.machines.internet.received(`host${visitors.indexOf(visitor) + 1}`)
      expect(received - receivedBefore).toBeLessThan(500_000)
    }
  })

  it('exports a key whose earnings pay for a job', async () => {
    const [{ tab }] = visitors as [Visitor]
    // A bid covers the job's timeout of 2 s, which is more than a fast machine has earned so far.
    await lab.run('behaviour', ['spin-5'], `--replicas ${(await lab.workers()).length}`)
    const paid = (await lab.worker(await peerOf(tab)))?.earned
    await expect.poll(async () => await totalsOf(tab), { timeout: 30_000 }).toMatchObject({ earned: paid })
    await writeFile(lab.machines.path('..', volunteer, 'key.json'), await tab.evaluate<string>(EXPORT_KEY))
    const refused = await lab.machines.run('echo {} >other.json; nightshift wallet import other.json', {
      on: volunteer
    })
    expect(refused.stderr).toContain('NS_E_INPUT_UNREADABLE')
    await lab.json('wallet import key.json', volunteer)
    const { earned } = await totalsOf(tab)
    const { availableBalance } = await lab.json<BalanceView>('wallet balance', volunteer)
    expect(availableBalance).toBeCloseTo(Number(earned), 8)
    const job = await lab.machines.output(
      `cp -r ${lab.machines.path('given/primes')} .; echo 1 >one.txt
      nightshift job run --app ./primes --partitioner lines --input one.txt --out out --overwrite --budget ${earned} \\
        --task-timeout 2 --timeout 300 --output json`,
      { on: volunteer }
    )
    expect((JSON.parse(job) as JobView).state).toBe('COMPLETED')
  })

  it('is caught when it falsifies', async () => {
    const { tab } = visitors.at(-1) as Visitor
    const forger = await peerOf(tab)
    for (const visitor of visitors) await stop(visitor.tab)
    await lab.json('node pause', volunteer)
    await prependToRunner(tab, 'wasm-runner.js', FORGERY)
    await lend(tab)
    const before = await lab.worker(forger)
    const job = lab.run('primes', PRIMES.length)
    await until(async () => ((await lab.worker(forger))?.strikes ?? 0) > 0, 180_000)
    await lab.json('node resume', volunteer)
    await job
    expect(await lab.results('primes')).toEqual(PRIMES)
    const struck = (await lab.workers()).filter(({ strikes }) => strikes > 0)
    expect(struck).toMatchObject([{ peer: forger, earned: before?.earned }])
  })
}
