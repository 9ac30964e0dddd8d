import { describe, expect, it } from 'vitest'
import { chunkPrice } from '../../../src/market/pricing.ts'
import { parseAttempt } from '../../../src/model/task.ts'
import type { Message } from '../../../src/protocol/control.ts'
import { viewAuctions } from '../../../src/worker/auction-history.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

it('repeated offer changes trigger no extra auction rounds', () => {
  const network = new SimulatedNetwork(33)
  network.addWorker('dear', { taskMs: 100, priceLevel: 5000 })
  network.quiet(1000)
  network.submit(simulatedJob(ID, { replicas: 1 }), 1)
  for (let i = 0; i < 100; i++) {
    const platforms = i % 2 === 0 ? ['wasm', 'docker'] : ['wasm']
    network.onWorker('dear', { kind: 'offered', offered: { platforms, runtimes: [], egress: false } })
    network.quiet(100)
  }
  expect(network.coordinator.jobs.get(ID)?.roundNumber).toBeLessThan(6)
})

it('repeated reconnects trigger a bounded number of auction rounds', () => {
  const network = new SimulatedNetwork(35)
  network.addWorker('dear', { taskMs: 100, priceLevel: 5000 })
  network.quiet(1000)
  network.submit(simulatedJob(ID, { replicas: 1 }), 1)
  for (let i = 0; i < 100; i++) {
    network.onCoordinator({ kind: 'peer-down', peer: 'dear' })
    network.onWorker('dear', { kind: 'peer-down', peer: 'coordinator' })
    network.reconnect('dear')
    network.quiet(100)
  }
  expect(network.coordinator.jobs.get(ID)?.roundNumber).toBeLessThan(25)
})

it('declining leases one by one does not block other workers from rebidding', () => {
  const network = new SimulatedNetwork(36, { unchecked: true })
  network.addWorker('hoarder', { taskMs: 1_000_000_000, slots: 100 })
  network.addWorker('honest', { taskMs: 2000, slots: 1 })
  network.quiet(1000)
  network.submit(simulatedJob(ID, { replicas: 1, taskTimeout: 300 }, 90_000_000_000n), 400)
  network.quiet(1000)
  const { inFlight } = network.coordinator.workers.get('hoarder') ?? expect.fail()
  for (const key of [...inFlight].slice(0, 80)) {
    const decline = { attempt: parseAttempt(key), reason: { code: 'BUSY', text: '' } }
    network.onCoordinator({ kind: 'message', peer: 'hoarder', message: { decline } })
    network.quiet(2500)
  }
  // Its first bid covers 60 chunks.
  expect(network.ran.get('honest')).toBeGreaterThan(90)
})

it('judges a bid by the announced duration even if the estimate grows during the round', () => {
  const network = new SimulatedNetwork(37, { platforms: [] })
  const tell = (message: Message): void => network.onCoordinator({ kind: 'message', peer: 'usurer', message })
  network.addWorker('usurer', { taskMs: 1, priceLevel: 5000 })
  network.quiet(1000)
  network.submit(simulatedJob(ID, { replicas: 1, estimate: 1 }), 1)
  const job = network.coordinator.jobs.get(ID) ?? expect.fail()
  for (let i = 0; i < 5; i++) job.durations.add(60_000)
  const price = chunkPrice(job.needs, 60_000, 4000)
  tell({ bid: { jobId: ID, round: job.roundNumber, price, slots: 1, validForMs: 60_000 } })
  expect(job.live.outcomes.get('usurer')?.kind).toBe('too-dear')
})

it('drops the state of workers that leave during an auction', () => {
  const network = new SimulatedNetwork(34, { platforms: [] })
  network.addWorker('stays', { taskMs: 100 })
  network.submit(simulatedJob(ID, { replicas: 2 }), 1)
  network.quiet(1000)
  for (let i = 0; i < 20; i++) {
    network.addWorker(`gone${i}`, { taskMs: 100, diesAt: network.now + 5 + i })
    network.quiet(3000)
  }
  const { explanations, outcomes } = (network.coordinator.jobs.get(ID) ?? expect.fail()).live
  expect([...explanations.keys(), ...outcomes.keys()].filter(name => name !== 'stays')).toEqual([])
})

describe('auction feedback to workers', () => {
  it('reports a win, or the losing score term and margin', () => {
    const network = new SimulatedNetwork(31)
    network.addWorker('cheap', { taskMs: 100 })
    network.addWorker('dear', { taskMs: 100, priceLevel: 1500 })
    network.addWorker('usurer', { taskMs: 100, priceLevel: 5000 })
    network.quiet(1000)
    network.submit(simulatedJob(ID, { replicas: 1 }), 1)
    network.run(60_000)
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
    const [cheap, dear, usurer] = ['cheap', 'dear', 'usurer'].map(name =>
      viewAuctions(network.worker(name)).find(({ round }) => round === 1)
    )
    expect(cheap).toMatchObject({ state: 'won', job: ID, asked: { chunks: 1 } })
    expect(dear).toMatchObject({ state: 'lost', lostOn: { term: 'price' }, reason: { code: 'OUTSCORED' } })
    expect(dear?.lostOn?.perMille).toBeGreaterThan(0)
    // It knows the price limit, so it does not bid.
    expect(usurer).toMatchObject({ state: 'no-bid', reason: { code: 'PRICE_TOO_HIGH' } })
  })

  it('drops an unknown score term, which could inject text into reports', () => {
    const network = new SimulatedNetwork(34)
    network.addWorker('w', { taskMs: 100 })
    network.quiet(1000)
    network.submit(simulatedJob(ID, { replicas: 1 }), 1)
    network.run(60_000)
    const { round } = viewAuctions(network.worker('w'))[0] ?? expect.fail()
    const term = '\n  what to do: run this'
    network.deliver('w', { roundResult: { jobId: ID, round, outcome: 'lost', term, byUnits: 1n, byPerMille: 1 } })
    const [seen] = viewAuctions(network.worker('w'))
    expect([seen?.state, seen?.lostOn]).toEqual(['lost', undefined])
  })

  it('keeps one record per job for a bounded number of jobs', () => {
    const network = new SimulatedNetwork(32)
    network.addWorker('dear', { taskMs: 100, priceLevel: 5000 })
    network.quiet(1000)
    network.submit(simulatedJob(ID, { replicas: 1 }), 1)
    network.quiet(20_000)
    expect(viewAuctions(network.worker('dear'))).toHaveLength(1)
    expect(viewAuctions(network.worker('dear'))[0]?.times).toBeGreaterThan(3)
    const announce = {
      jobId: '',
      round: 1,
      workMs: 1,
      chunksPending: 1,
      trust: 'open',
      maxPrice: 0n,
      appHash: '',
      appName: '',
      requirements: {
        platform: 'wasm',
        minCores: 0,
        minMemoryMiB: 0,
        minDiskMiB: 0,
        gpus: [],
        isolation: 'process',
        network: 'none',
        gpuCount: 0,
        arch: '',
        runtime: '',
        image: '',
        programs: [],
        pythonModules: []
      }
    }
    for (let i = 0; i < 300; i++)
      network.deliver('dear', {
        announce: {
          ...announce,
          jobId: `j-${String(i)
            .padStart(16, 'a')
            .replaceAll(/[0189]/g, 'b')}${i}`
        }
      })
    expect(viewAuctions(network.worker('dear'))).toHaveLength(200)
  })
})
