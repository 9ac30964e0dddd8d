import { createHash } from 'node:crypto'
import { describe, expect, it, vi } from 'vitest'
import { handleCoordinatorEvent } from '../../../src/coordinator/coordinator.ts'
import { explainJob } from '../../../src/coordinator/reports/explain.ts'
import { recordLeaseExpiry } from '../../../src/coordinator/scheduling/lease-backoff.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { escrowAccount, peerAccount, userAccount } from '../../../src/ledger/accounts.ts'
import { backoff } from '../../../src/util/backoff.ts'
import { appClass, CIRCUIT_OPEN_MS, newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

describe('ending a job', () => {
  it('releases and logs leaked holds', () => {
    const network = new SimulatedNetwork(61)
    network.submit(simulatedJob(ID), 3)
    const { ledger } = network.coordinator
    const holdId = createHash('sha256').update('leaked').digest('hex')
    ledger.apply({
      key: 'leak',
      at: network.now,
      incarnation: 1,
      transfers: [
        { kind: 'direct', debit: userAccount('local'), credit: escrowAccount(ID), amount: 5n, ref: {} },
        { kind: 'hold', holdId, debit: escrowAccount(ID), credit: peerAccount('w1'), amount: 5n, ref: {} }
      ]
    })
    network.onCoordinator({ kind: 'abort', jobId: ID })
    expect(ledger.account(escrowAccount(ID)).debitsPending).toBe(0n)
    expect(network.escrow(ID)).toBe(0n)
    expect(network.notes).toContainEqual(expect.stringMatching(/a defect/))
  })

  it('finds no leaked holds after a normal run', () => {
    const network = new SimulatedNetwork(62)
    for (const name of ['w1', 'w2']) network.addWorker(name, { taskMs: 1000 })
    network.submit(simulatedJob(ID), 10)
    network.run(5000)
    network.onCoordinator({ kind: 'abort', jobId: ID })
    expect(network.coordinator.ledger.account(escrowAccount(ID)).debitsPending).toBe(0n)
    expect(network.notes.join()).not.toMatch(/a defect/)
  })
})

describe('failure handling', () => {
  it('retries a transport failure on the same worker after a delay, without penalty', () => {
    const network = new SimulatedNetwork(63, { platforms: [] })
    network.addWorker('far', { taskMs: 100, failsWith: 'transport', failures: 2 })
    network.submit(simulatedJob(ID, { replicas: 1 }), 1)
    const start = network.now
    network.run(120_000)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', executions: 3 })
    expect(network.now - start).toBeGreaterThan(15_000)
    expect(network.coordinator.reputations.get('far')).toMatchObject({ strikes: [], failedJobs: [] })
  })

  it('gives up on a worker after four transport failures', () => {
    const network = new SimulatedNetwork(64, { platforms: [] })
    network.addWorker('far', { taskMs: 100, failsWith: 'transport' })
    network.submit(simulatedJob(ID, { replicas: 1 }), 1)
    network.run(3_600_000)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'STALLED', executions: 4 })
  })

  it('fails a chunk after node failures at three operators', () => {
    const network = new SimulatedNetwork(65, { platforms: [] })
    for (const name of ['a1', 'a2', 'a3']) network.addWorker(name, { taskMs: 100, failsWith: 'node', operator: 'acme' })
    network.submit(simulatedJob(ID, { replicas: 1 }), 1)
    network.run(60_000)
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('STALLED')
    for (const name of ['b', 'c']) network.addWorker(name, { taskMs: 100, failsWith: 'node' })
    network.run(60_000)
    const record = network.coordinator.jobs.get(ID)?.record
    expect(record?.state).toBe('FAILED')
    expect(record?.error?.message).toMatch(/three different operators/)
  })

  it('opens the circuit breaker after node failures in three jobs, then probes with one chunk', () => {
    const network = new SimulatedNetwork(66, { platforms: [] })
    network.addWorker('sick', { taskMs: 1000, failsWith: 'node', failures: 3 })
    const ids = ['a', 'b', 'c', 'd'].map(letter => `j-${letter.repeat(16)}`)
    for (const id of ids) network.submit(simulatedJob(id, { replicas: 1 }), 1)
    network.run(CIRCUIT_OPEN_MS / 2)
    expect(network.coordinator.reputations.get('sick')?.failedJobs).toHaveLength(3)
    const last = [...network.coordinator.jobs.values()].find(job => job.record.executions === 0)
    expect(last?.record).toMatchObject({
      state: 'STALLED',
      reason: { code: 'CIRCUIT_OPEN', text: expect.stringMatching(/tried again in/) as string }
    })
    network.run(CIRCUIT_OPEN_MS)
    expect(last?.record.state).toBe('COMPLETED')
    expect(network.coordinator.reputations.get('sick')?.failedJobs).toEqual([])
  })

  it('does not let node failures in the jobs of one member open the circuit for others', () => {
    const network = new SimulatedNetwork(68, { platforms: [] })
    network.addWorker('w', { taskMs: 1000, failsWith: 'node', failures: 3 })
    network.onCoordinator({ kind: 'top-up', user: 'eve', amount: 10n ** 12n })
    for (const letter of ['b', 'c', 'd'])
      network.submit({ ...simulatedJob(`j-${letter.repeat(16)}`, { replicas: 1 }), user: 'eve' }, 1)
    network.run(60_000)
    expect(network.coordinator.reputations.get('w')?.failedJobs).toEqual(['user:eve'])
    network.submit(simulatedJob(ID, { replicas: 1 }), 1)
    network.run(60_000)
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
  })

  it('backs off a worker whose leases expire until it delivers a result', () => {
    const network = new SimulatedNetwork(67, { platforms: [] })
    let silent = true
    network.addWorker('deaf', {
      get taskMs() {
        return silent ? 700_000 : 100
      },
      isSilent: () => silent
    })
    network.submit(simulatedJob(ID, { replicas: 1 }), 5)
    const job = network.coordinator.jobs.get(ID) ?? expect.fail()
    network.run(600_000)
    // Three immediately, then after about 1, 2 and 4 minutes.
    expect(job.record.executions).toBeGreaterThanOrEqual(5)
    expect(job.record.executions).toBeLessThanOrEqual(7)
    expect(job.record).toMatchObject({ state: 'STALLED', reason: { code: 'LEASES_EXPIRED' } })
    expect(explainJob(network.coordinator, job, network.now).refused).toMatchObject([
      {
        worker: 'deaf',
        reasons: [{ code: 'LEASES_EXPIRED', text: expect.stringMatching(/is eligible again in \d+ s/) as string }]
      }
    ])
    silent = false
    network.run(1_000_000)
    expect(job.record).toMatchObject({ state: 'COMPLETED', verified: 5 })
    expect(job.live.expiries.size).toBe(0)
  })

  it('uses capped exponential backoff with jitter', () => {
    const policy = { firstMs: 100, maxMs: 1000 }
    expect([1, 2, 3, 4, 5, 60].map(failures => backoff(policy, failures, 0.5))).toEqual([
      100, 200, 400, 800, 1000, 1000
    ])
    expect([0, 0.999].map(random => backoff(policy, 2, random))).toEqual([100, 300])
  })
})

describe('a repeatedly declined chunk', () => {
  it('backs off and keeps only its latest attempts', () => {
    const network = new SimulatedNetwork(67, { platforms: [] })
    network.addWorker('w1', { taskMs: 10_000 })
    network.submit(simulatedJob(ID, { replicas: 1 }), 1)
    const chunk = network.coordinator.jobs.get(ID)?.chunks[0]
    let declined = 0
    const from = network.now
    while (declined < 20) {
      network.run(250)
      const live = chunk?.attempts.find(attempt => attempt.state === 'LEASED' || attempt.state === 'RUNNING')
      if (live === undefined) continue
      declined++
      const attempt = { jobId: ID, chunk: 0, epoch: live.epoch }
      network.onCoordinator({
        kind: 'message',
        peer: 'w1',
        message: { decline: { attempt, reason: { code: 'BUSY', text: 'no room' } } }
      })
    }
    expect(network.now - from).toBeGreaterThan(500_000)
    expect(chunk?.attempts.length).toBeLessThanOrEqual(9)
  })
})

describe('denial of service by untrusted workers', () => {
  it('repeatedly resuming without leases fails no chunk', () => {
    const network = new SimulatedNetwork(70)
    for (const name of ['w1', 'w2', 'w3']) network.addWorker(name, { taskMs: 30_000 })
    network.addWorker('forgetful', { taskMs: 10_000_000, isSilent: () => true })
    network.submit(simulatedJob(ID, { replicas: undefined }, 90_000_000_000n), 20)
    const job = network.coordinator.jobs.get(ID) ?? expect.fail()
    for (let i = 0; i < 120; i++) {
      network.run(20)
      network.onCoordinator({ kind: 'message', peer: 'forgetful', message: { resume: { live: [] } } })
    }
    expect(Math.max(...job.chunks.map(({ attempts }) => attempts.length))).toBeLessThan(6)
    network.run(3_600_000)
    expect(job.record).toMatchObject({ state: 'COMPLETED', failed: 0 })
  })

  it('dropping leases under new keys neither grows the chunk record nor fails the chunk', () => {
    const network = new SimulatedNetwork(82, { platforms: [], unchecked: true })
    network.submit(simulatedJob(ID, { replicas: 1 }), 1)
    const job = network.coordinator.jobs.get(ID) ?? expect.fail()
    for (let i = 0; i < 40; i++) {
      const peer = `x${i}`
      network.addWorker(peer, { taskMs: 10_000_000, network: '8.8.8.8', diesAt: network.now + 1000 })
      network.run(800)
      for (let times = 0; times < 3 && i < 39; times++) {
        network.onCoordinator({ kind: 'message', peer, message: { resume: { live: [] } } })
        network.run(20)
      }
      network.run(200)
    }
    expect(job.record.executions).toBeGreaterThan(100)
    expect(job.chunks[0]?.attempts.length).toBeLessThan(12)
    network.addWorker('honest', { taskMs: 100_000 })
    network.run(200_000)
    expect(job.record).toMatchObject({ state: 'COMPLETED', failed: 0 })
  })

  it('false app failures fail no chunk if reference runs are possible', () => {
    const network = new SimulatedNetwork(75)
    for (const name of ['w1', 'w2']) network.addWorker(name, { taskMs: 500 })
    for (const name of ['x1', 'x2']) network.addWorker(name, { taskMs: 10, failsWith: 'app' })
    network.submit(simulatedJob(ID, { replicas: 2 }), 10)
    network.run(600_000)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', failed: 0 })
  })

  it('false app failures on every chunk do not serialize the job on the coordinator', () => {
    const network = new SimulatedNetwork(78)
    for (let i = 0; i < 10; i++) network.addWorker(`w${i}`, { taskMs: 500 })
    for (const name of ['x1', 'x2']) network.addWorker(name, { taskMs: 10, failsWith: 'app', slots: 250 })
    network.quiet(1000)
    network.submit(simulatedJob(ID, { replicas: undefined }, 90_000_000_000n), 200)
    network.run(600_000)
    const { record } = network.coordinator.jobs.get(ID) ?? expect.fail()
    expect(record).toMatchObject({ state: 'COMPLETED', failed: 0 })
    expect(record.referenceRuns).toBeLessThan(70)
  })

  it.each(['app', 'node', 'transport'] as const)('%s failures from many keys of one host fail no chunk', failsWith => {
    const network = new SimulatedNetwork(82, { platforms: [] })
    for (let i = 0; i < 5; i++) network.addWorker(`w${i}`, { taskMs: 5000, network: `192.0.2.${i}` })
    for (let i = 0; i < 16; i++)
      network.addWorker(`x${i}`, { taskMs: 10, failsWith, operator: `o${i}`, network: '198.51.100.1' })
    network.submit(simulatedJob(ID, { replicas: 2 }), 20)
    network.run(600_000)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', failed: 0 })
  })

  it('failing a chunk does not exclude other workers of the host if no others remain', () => {
    const network = new SimulatedNetwork(83, { platforms: [] })
    network.addWorker('x', { taskMs: 10, failsWith: 'node', network: '198.51.100.1' })
    network.submit(simulatedJob(ID, { replicas: 1 }), 5)
    network.run(5000)
    network.addWorker('w', { taskMs: 100, network: '198.51.100.1' })
    network.run(60_000)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', failed: 0 })
  })

  it.each([
    ['one key', 1],
    ['many keys of one host', 8]
  ])('the only proven host cannot monopolize a job (%s)', (_, keys) => {
    const network = new SimulatedNetwork(85, { platforms: [] })
    const record = simulatedJob(ID, { replicas: undefined, taskTimeout: 600 }, 90_000_000_000n)
    const apps = { [appClass(record.spec.app)]: { passes: 30, at: network.now } }
    for (let i = 0; i < keys; i++) {
      network.coordinator.reputations.set(`x${i}`, { ...newWorkerReputation(`x${i}`), apps })
      network.addWorker(`x${i}`, { taskMs: 1_000_000_000, network: '198.51.100.1' })
    }
    for (let i = 0; i < 6; i++) network.addWorker(`w${i}`, { taskMs: 100, network: `192.0.2.${i}` })
    network.quiet(1000)
    network.submit(record, 60)
    network.run(90_000)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', failed: 0 })
  })

  it('hoarding a disputed chunk does not block it', () => {
    const network = new SimulatedNetwork(84, { platforms: [] })
    for (const name of ['w1', 'liar']) network.addWorker(name, { taskMs: 100, lies: name === 'liar' })
    network.submit(simulatedJob(ID, { replicas: 2 }), 1)
    network.run(1000)
    network.addWorker('hoarder', { taskMs: 1_000_000_000 })
    network.run(1000)
    const job = network.coordinator.jobs.get(ID)
    expect(job?.chunks[0]).toMatchObject({ disputed: true, attempts: [{}, {}, { worker: 'hoarder' }] })
    network.addWorker('w2', { taskMs: 100 })
    network.run(10_000)
    expect(job?.record.state).toBe('COMPLETED')
    expect(network.wrong(ID)).toEqual([])
  })

  it('failing a chunk under a spoofed operator name does not exclude that operator', () => {
    const network = new SimulatedNetwork(79, { platforms: [], trusted: ['w1', 'w2'] })
    for (const name of ['w1', 'w2']) network.addWorker(name, { taskMs: 500, operator: 'farm' })
    network.addWorker('x', { taskMs: 10, failsWith: 'node', slots: 250, operator: 'farm' })
    network.quiet(1000)
    network.submit(simulatedJob(ID, { replicas: undefined }, 90_000_000_000n), 40)
    network.run(600_000)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', failed: 0 })
  })

  it('finishing a chunk under a spoofed operator name does not exclude that operator', () => {
    const network = new SimulatedNetwork(80, { platforms: [], trusted: ['w1', 'w2'] })
    for (const name of ['w1', 'w2']) network.addWorker(name, { taskMs: 500, operator: 'farm' })
    network.addWorker('x', { taskMs: 10, slots: 250, operator: 'farm' })
    network.quiet(1000)
    network.submit(simulatedJob(ID, { replicas: undefined }, 90_000_000_000n), 40)
    network.run(600_000)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', failed: 0 })
  })

  it('a job tracks lease expiries only for the most recent workers', () => {
    const network = new SimulatedNetwork(81)
    network.submit(simulatedJob(ID), 1)
    const job = network.coordinator.jobs.get(ID) ?? expect.fail()
    for (let i = 0; i < 2000; i++) recordLeaseExpiry(new Turn(network.coordinator, network.now), job, `x${i}`)
    expect(job.live.expiries.size).toBeLessThan(1500)
    expect(job.live.expiries.has('x1999')).toBe(true)
  })

  it('file lists of wrong results are not stored in the chunk record', () => {
    const network = new SimulatedNetwork(76, { platforms: [] })
    for (let i = 0; i < 5; i++) network.addWorker(`x${i}`, { taskMs: 10, lies: true })
    const app = { determinism: 'self-checked', checker: 'app.wasm' } as const
    network.submit(simulatedJob(ID, { replicas: undefined }, 90_000_000_000n, app), 1)
    network.run(60_000)
    const listed = network.written().filter(({ value = '' }) => value.includes('"sha256"') && value.includes('"path"'))
    const attempts = network.coordinator.jobs.get(ID)?.chunks[0]?.attempts ?? []
    expect(attempts.filter(({ state }) => state === 'REJECTED')).toHaveLength(5)
    expect(listed.filter(({ key }) => key.startsWith('chunk/'))).toEqual([])
  })

  it('a different result on every run causes a bounded number of runs', () => {
    const network = new SimulatedNetwork(77, { platforms: [] })
    for (let i = 0; i < 30; i++) network.addWorker(`x${i}`, { taskMs: 10, lies: true })
    network.submit(simulatedJob(ID, { replicas: 2 }), 1)
    network.run(600_000)
    const record = network.coordinator.jobs.get(ID)?.record
    expect(record).toMatchObject({ state: 'FAILED', executions: 14 })
    expect(record?.error?.message).toMatch(/no result has more votes/)
  })

  it('small messages trigger no job scans or repeated signing', () => {
    const network = new SimulatedNetwork(74, { unchecked: true })
    network.addWorker('w1', { taskMs: 5 })
    for (let i = 0; i < 100; i++)
      network.submit(
        simulatedJob(`j-${'a'.repeat(14)}${String.fromCharCode(97 + (i % 10), 97 + i / 10)}`, { replicas: 1 }),
        1
      )
    network.run(600_000)
    const turn = new Turn(network.coordinator, network.now)
    const looked = vi.spyOn(network.coordinator.jobs, 'values')
    const signed = vi.spyOn(network.coordinator.signer, 'sign')
    for (const message of [{ settleRequest: {} }, { resume: { live: [] } }, { drain: {} }, { refusal: {} }])
      for (let i = 0; i < 10; i++) handleCoordinatorEvent(turn, { kind: 'message', peer: 'w1', message })
    expect(looked).not.toHaveBeenCalled()
    expect(signed.mock.calls.length).toBeLessThan(2)
    expect(turn.sends.filter(({ message }) => message.receipt !== undefined).length).toBeLessThan(5)
  })

  it('hoarding many chunks does not delay a self-checked job for minutes', () => {
    const network = new SimulatedNetwork(73)
    network.addWorker('hoarder', { taskMs: 1_000_000_000, slots: 250 })
    network.quiet(1000)
    const app = { determinism: 'self-checked', checker: 'app.wasm' } as const
    network.submit(simulatedJob(ID, { replicas: undefined }, 90_000_000_000n, app), 20)
    const job = network.coordinator.jobs.get(ID) ?? expect.fail()
    network.run(5000)
    expect(job.active.size).toBe(20)
    network.addWorker('w1', { taskMs: 50 })
    network.run(60_000)
    expect(job.record.state).toBe('COMPLETED')
  })
})

describe('a job without eligible workers', () => {
  it('stalls if all workers are banned', () => {
    const network = new SimulatedNetwork(68, { platforms: [] })
    network.addWorker('liar', { taskMs: 100 })
    network.coordinator.reputations.set('liar', { ...newWorkerReputation('liar'), strikes: [network.now, network.now] })
    network.submit(simulatedJob(ID, { replicas: 1 }), 1)
    network.run(10_000)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({
      state: 'STALLED',
      reason: { code: 'BANNED', text: expect.stringMatching(/of 1 connected.*2 wrong results.*node pardon/) as string }
    })
  })

  it('stalls if every bid exceeds its price limit', () => {
    const network = new SimulatedNetwork(69, { platforms: [] })
    network.addWorker('dear', { taskMs: 100 })
    const record = simulatedJob(ID, { replicas: 1, maxPrice: '0' })
    network.submit({ ...record, maxPrice: 1n }, 1)
    network.run(20_000)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({
      state: 'STALLED',
      reason: { code: 'PRICE_TOO_HIGH' }
    })
  })
})
