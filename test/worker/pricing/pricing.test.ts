import { chmod, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { chunkPrice, clampPrice, tariffPrice } from '../../../src/market/pricing.ts'
import { UNITS_PER_BYC } from '../../../src/model/bytechip.ts'
import type { RequirementsView } from '../../../src/model/machine.ts'
import { viewAuctions } from '../../../src/worker/auction-history.ts'
import { rulesOf } from '../../../src/worker/owner/settings.ts'
import { runPriceScript, parsePriceOutput } from '../../../src/worker/price-script.ts'
import { workerStatus } from '../../../src/worker/reports.ts'
import { simulatedJob } from '../../simulation/jobs.ts'
import { SimulatedNetwork } from '../../simulation/network.ts'

const needs: RequirementsView = {
  platform: 'wasm',
  minCores: 2,
  minMemoryMiB: 4096,
  minDiskMiB: 0,
  gpus: [],
  isolation: 'process',
  network: 'none',
  gpuCount: 1,
  arch: '',
  runtime: '',
  image: '',
  programs: [],
  pythonModules: []
}
const HOUR_MS = 3_600_000
const ID = 'j-aaaaaaaaaaaaaaaa'
const never = new AbortController().signal

describe("an owner's prices", () => {
  it.each([
    ['share=0.25', 2n],
    ['>=12GiB share=0.25', 4n]
  ])('follow the part of a GPU that %s reserves', (selector, price) => {
    const share = { ...needs, gpuCount: 0, gpus: [selector] }
    const devices = [{ model: 'RTX 4090', vramMiB: 24 * 1024 }]
    expect(tariffPrice(share, HOUR_MS, { core: 0, gib: 0, gpu: 8 }, devices)).toBe(price * UNITS_PER_BYC)
  })

  it('can be a tariff for each resource', () => {
    expect(tariffPrice(needs, HOUR_MS, { core: 1, gib: 0.5, gpu: 10 })).toBe(14n * UNITS_PER_BYC)
    expect(tariffPrice({ ...needs, gpuCount: 0 }, HOUR_MS, { core: 0.75, gib: 0.25, gpu: 9 })).toBe(
      chunkPrice({ ...needs, gpuCount: 0 }, HOUR_MS, 1000)
    )
  })

  it('never leave their bounds', async () => {
    const amount = fc.bigInt({ min: 0n, max: 10n ** 15n })
    await fc.assert(
      fc.property(amount, amount, amount, (price, a, b) => {
        const [least, most] = a < b ? [a, b] : [b, a]
        const asked = clampPrice(price, least, most)
        expect(asked >= least && asked <= most).toBe(true)
        if (price >= least && price <= most) expect(asked).toBe(price)
      })
    )
  })

  it.each([
    [{ minimum: 2, maximum: 1 }, ['price.minimum', 'price.maximum']],
    [{ strategy: 'script' }, ['price.strategy', 'price.script']]
  ])('are refused with both settings named when %j contradict each other', (price, names) => {
    for (const name of names) expect(() => rulesOf({ price })).toThrow(name)
    expect(() => rulesOf({ price: { minimum: 1, maximum: 1 } })).not.toThrow()
  })

  it('follow the settings while a worker runs', () => {
    const network = new SimulatedNetwork(51)
    network.addWorker('w1', { taskMs: 100 })
    network.onWorker('w1', {
      kind: 'owner',
      news: { rules: rulesOf({ profile: 'always', price: { strategy: 'tariff', core: 1.5, gib: 0.5 } }) }
    })
    network.quiet(500)
    network.submit(simulatedJob(ID, { replicas: 1, estimate: 1 }), 1)
    network.run(60_000)
    const [auction] = viewAuctions(network.worker('w1'))
    expect(auction?.bid?.price).toBe((2 / 3600).toFixed(9).replace(/0+$/, ''))
  })
})

describe('a price script', () => {
  let dir = ''
  beforeEach(async () => {
    dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
  })
  afterEach(async () => {
    await rm(dir, { recursive: true, force: true })
  })

  async function script(body: string): Promise<readonly string[]> {
    const file = join(dir, 'price.sh')
    await writeFile(file, `#!/bin/sh\n${body}\n`)
    await chmod(file, 0o700)
    return [file]
  }
  const ask = async (body: string, timeoutMs = 60_000, signal = never) =>
    await runPriceScript(
      { key: '', command: await script(body), timeoutMs, job: JSON.stringify({ job: ID, workMs: 1000 }) },
      signal
    )

  it('reads the job and returns a price or a refusal', async () => {
    expect(await ask('grep -q workMs && echo \'{"price": 0.5}\'')).toEqual({ kind: 'price', price: UNITS_PER_BYC / 2n })
    expect(await ask('echo \'{"no": "not on sundays"}\'')).toEqual({ kind: 'no', why: 'not on sundays' })
  })

  it.each([
    ['exit 3', 'code 3'],
    ['echo broken >&2; exit 1', 'broken'],
    ['echo half', 'not JSON'],
    ['echo \'{"price": -1}\'', 'neither'],
    ['echo \'{"price": "1e9"}\'', 'not an amount'],
    ['yes', 'printed more']
  ])('that runs %j fails with a reason', async (body, why) => {
    const answer = await ask(body)
    expect(answer.kind).toBe('failed')
    expect((answer as { why: string }).why).toContain(why)
  })

  it('is killed with its children on timeout', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
    onTestFinished(() => void vi.useRealTimers())
    const answer = ask(`sleep 600 & echo $! > ${join(dir, 'child')}; wait`, 300_000)
    const child = await vi.waitUntil(async () => Number(await readFile(join(dir, 'child'), 'utf8').catch(() => '')))
    vi.advanceTimersByTime(300_000)
    expect(await answer).toEqual({ kind: 'failed', why: 'it took longer than 300000 ms' })
    // An unreaped zombie counts as dead.
    await vi.waitFor(async () => {
      expect(await readFile(`/proc/${child}/stat`, 'utf8').catch(() => 'gone')).toMatch(/^gone$|\) Z /)
    })
  })

  it('fails if it is missing or the worker is shutting down', async () => {
    expect(
      (await runPriceScript({ key: '', command: [join(dir, 'nothing')], timeoutMs: 60_000, job: '{}' }, never)).kind
    ).toBe('failed')
    expect(
      (await runPriceScript({ key: '', command: ['price\0script'], timeoutMs: 60_000, job: '{}' }, never)).kind
    ).toBe('failed')
    expect(await ask('sleep 60', 5000, AbortSignal.abort())).toEqual({
      kind: 'failed',
      why: 'the worker is shutting down'
    })
  })

  it('never yields a negative price from arbitrary output', async () => {
    await fc.assert(
      fc.property(fc.oneof(fc.string(), fc.json()), text => {
        const answer = parsePriceOutput(text)
        if (answer.kind === 'price') expect(answer.price >= 0n).toBe(true)
      })
    )
  })

  it("sets bids within the owner's bounds, and its errors are shown only to the owner", () => {
    const network = new SimulatedNetwork(52)
    network.addWorker('w1', { taskMs: 100 })
    network.onWorker('w1', {
      kind: 'owner',
      news: {
        rules: rulesOf({ profile: 'always', price: { strategy: 'script', script: ['/bin/price'], maximum: 0.36 } })
      }
    })
    network.quiet(500)
    network.submit(simulatedJob(ID, { replicas: 1, estimate: 1 }), 1)
    network.quiet(100)
    const key = (): string => [...network.worker('w1').priceQueue.asked.keys()][0] ?? ''
    expect(key()).toContain(ID)
    network.onWorker('w1', {
      kind: 'priced',
      key: key(),
      answer: { kind: 'failed', why: 'it ended with code 1: my secret' }
    })
    expect(workerStatus(network.worker('w1'), network.now).price).toMatchObject({
      strategy: 'script',
      trouble: { reason: { code: 'PRICE_SCRIPT_FAILED', text: expect.stringContaining('my secret') } }
    })
    network.quiet(100)
    expect(JSON.stringify([...(network.coordinator.jobs.get(ID)?.live.explanations.values() ?? [])])).toContain(
      'PRICE_SCRIPT_FAILED'
    )
    expect(JSON.stringify([...(network.coordinator.jobs.get(ID)?.live.explanations.values() ?? [])])).not.toContain(
      'my secret'
    )
    network.quiet(4000)
    network.onWorker('w1', { kind: 'priced', key: key(), answer: { kind: 'price', price: UNITS_PER_BYC } })
    expect(workerStatus(network.worker('w1'), network.now).price.trouble).toBeUndefined()
    network.run(60_000)
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
    expect(network.earned('w1')).toBe(UNITS_PER_BYC / 100_000n)
  })
})

it('runs a price script in "/" so that it cannot load planted modules', async () => {
  const command = ['sh', '-c', 'echo "{\\"no\\": \\"in $(pwd).\\"}"']
  const answer = await runPriceScript({ key: '', command, timeoutMs: 60_000, job: '{}' }, new AbortController().signal)
  expect(JSON.stringify(answer)).toContain('in /.')
})
