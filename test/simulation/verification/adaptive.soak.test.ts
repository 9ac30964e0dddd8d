import { describe, expect, it } from 'vitest'
import type { Job } from '../../../src/coordinator/job-state.ts'
import { keepRegressionSeed } from '../fresh-seeds.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import type { WorkerBehaviour } from '../simulated-worker.ts'
import { runCell } from './cell.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const ADAPTIVE = { replicas: undefined }

function run(
  seed: number,
  workers: Readonly<Record<string, WorkerBehaviour>>,
  chunks: number,
  { platforms = ['wasm'], config = {} }: { platforms?: readonly string[]; config?: object } = {}
): { network: SimulatedNetwork; job: Job } {
  const network = new SimulatedNetwork(seed, { platforms })
  for (const [name, behaviour] of Object.entries(workers)) network.addWorker(name, behaviour)
  network.submit(simulatedJob(ID, { ...ADAPTIVE, ...config }, 900_000_000_000n), chunks)
  network.run(3_600_000)
  const job = network.coordinator.jobs.get(ID)
  if (job === undefined) throw new Error('the job is gone')
  return { network, job }
}

function honest(count: number, taskMs = 100): Record<string, WorkerBehaviour> {
  return Object.fromEntries(Array.from({ length: count }, (_, i) => [`w${i}`, { taskMs }]))
}

describe('adaptive verification', () => {
  it('costs under 1.6 runs per chunk at first and under 1.2 once workers are proven', () => {
    const { network, job } = run(1, honest(4), 200)
    expect(job.record).toMatchObject({ state: 'COMPLETED', verified: 200, decided: 200, disputes: 0 })
    const first = job.record.executions / 200
    expect(first).toBeLessThan(1.6)
    expect(job.record.checks.batches).toBeGreaterThan(0)
    expect(job.record.checks.audits).toBeGreaterThan(0)
    const again = 'j-bbbbbbbbbbbbbbbb'
    network.submit(simulatedJob(again, ADAPTIVE, 90_000_000_000n), 200)
    network.run(3_600_000)
    const { record } = network.coordinator.jobs.get(again) ?? job
    expect(record.state).toBe('COMPLETED')
    expect(record.executions / 200).toBeLessThan(1.2)
    expect(record.executions / 200).toBeLessThan(first)
  })

  it('verifies a sole worker by reference runs', () => {
    const { network, job } = run(2, honest(1), 60)
    expect(job.record).toMatchObject({ state: 'COMPLETED', verified: 60 })
    expect(network.earned('w0')).toBe(job.record.spent)
    expect(network.earned('w0') > 0n).toBe(true)
  })

  it.each([1, 2, 3, 4, 5])(
    'detects a proven worker that starts cheating and revokes its unaudited results (seed %i)',
    seed => {
      const { network, job } = run(seed, { ...honest(4), traitor: { taskMs: 100, lies: ({ ran }) => ran >= 60 } }, 400)
      expect(job.record.state).toBe('COMPLETED')
      expect(network.coordinator.incidents.some(({ worker }) => worker === 'traitor')).toBe(true)
      expect(network.coordinator.incidents.every(({ worker }) => worker === 'traitor')).toBe(true)
      expect(job.record.checks.revoked).toBeGreaterThan(0)
      expect(network.wrong(ID)).toEqual([])
    }
  )

  it('bans an honest worker whose hardware miscomputes two checked results, and no other', () => {
    keepRegressionSeed()
    const cell = { attack: 'lying auditor', share: 0.3, workers: 10, chunksEach: 200, proven: false } as const
    expect(runCell(cell, 34_486)).toMatchObject({ state: 'COMPLETED', wrong: 0, honestBanned: 0, faultyBanned: 1 })
  })

  it('bans a malicious worker before it is proven', () => {
    const { network, job } = run(7, { ...honest(3), liar: { taskMs: 50, lies: true } }, 100)
    expect(job.record.state).toBe('COMPLETED')
    expect(network.wrong(ID)).toEqual([])
    expect(network.earned('liar')).toBe(0n)
    expect(network.coordinator.reputations.get('liar')?.struckBy?.times).toBe(2)
  })

  it('rejects a wrong result from two colluding workers', () => {
    const { network, job } = run(
      8,
      { ...honest(4), a: { taskMs: 50, lies: true, coalition: 'x' }, b: { taskMs: 50, lies: true, coalition: 'x' } },
      100
    )
    expect(job.record.state).toBe('COMPLETED')
    expect(network.wrong(ID)).toEqual([])
    expect(network.earned('a') + network.earned('b')).toBe(0n)
  })

  it.each(['all workers are asked for new bids', 'the coordinator has slept and lost its connections'])(
    'does not accept two colluders as a quorum when %s',
    moment => {
      const network = new SimulatedNetwork(15, { platforms: [] })
      const attacker = { taskMs: 50, lies: true, coalition: 'x' }
      for (const [name, worker] of Object.entries({ a: attacker, b: attacker, ...honest(5, 2000) }))
        network.addWorker(name, worker)
      network.submit(simulatedJob(ID, { ...ADAPTIVE, confidence: 90 }, 900_000_000_000n), 200)
      const job = network.coordinator.jobs.get(ID) ?? never()
      const isPlot = () =>
        job.chunks.some(
          ({ state, attempts }) =>
            state === 'ACTIVE' &&
            attempts.length === 2 &&
            attempts.every(one => one.state === 'REVEALED' && one.worker < 'c')
        )
      for (let ms = 0; ms < 600_000 && !isPlot(); ms++) network.run(1)
      expect(isPlot()).toBe(true)
      if (moment.startsWith('all')) {
        for (const award of job.live.awards.values()) job.live.awards.set(award.worker, { ...award, validUntil: 0 })
        job.nextRoundAt = 0
      } else {
        network.now += 60_000
        for (const name of network.workers.keys()) network.onCoordinator({ kind: 'peer-down', peer: name })
      }
      for (let i = 0; i < 2; i++) network.onCoordinator({ kind: 'tick' })
      expect(network.wrong(ID)).toEqual([])
    }
  )

  it('decides by vote when reference runs are impossible', () => {
    const { network, job } = run(9, { ...honest(6), liar: { taskMs: 50, lies: true } }, 100, { platforms: [] })
    expect(job.record.state).toBe('COMPLETED')
    expect(network.wrong(ID)).toEqual([])
    expect(network.earned('liar')).toBe(0n)
  })

  it('stalls before any run if the pool cannot reach the confidence level', () => {
    const { job } = run(10, honest(3), 20, { platforms: [] })
    expect(job.record).toMatchObject({ state: 'STALLED', executions: 0, reason: { code: 'TOO_FEW_WORKERS' } })
    expect(run(10, honest(3), 20, { platforms: [], config: { confidence: 98 } }).job.record.state).toBe('COMPLETED')
  })

  it('uses more runs at higher confidence', () => {
    const sure = run(11, honest(4), 400, { config: { confidence: 99.9 } }).job.record
    const loose = run(11, honest(4), 400, { config: { confidence: 95 } }).job.record
    expect(sure.state).toBe('COMPLETED')
    expect(sure.executions).toBeGreaterThan(loose.executions)
  })

  it.each([
    ['local', 0, 'COMPLETED', undefined],
    ['private', 3, 'STALLED', 'NOT_TRUSTED'],
    ['verified', 3, 'STALLED', 'NOT_ESTABLISHED']
  ] as const)('gives a job with trust %s to none of %i untrusted workers', (trust, untrustedPeers, state, code) => {
    const { network, job } = run(12, honest(untrustedPeers), 5, { config: { trust } })
    expect(job.record.state).toBe(state)
    if (code !== undefined) expect(job.record.reason?.text).toContain(`--trust ${trust}`)
    expect([...network.ran.values()]).toEqual([])
  })

  it('does not fail a chunk on false failure reports', () => {
    const spoilers = Object.fromEntries(
      Array.from({ length: 4 }, (_, i) => [
        `s${i}`,
        { taskMs: 20, failsWith: i % 2 === 0 ? ('app' as const) : ('node' as const) }
      ])
    )
    const { network, job } = run(14, { ...honest(3), ...spoilers }, 60)
    expect(job.record).toMatchObject({ state: 'COMPLETED', failed: 0 })
    expect(network.wrong(ID)).toEqual([])
  })

  it('gives no strikes for a nondeterministic app', () => {
    const network = new SimulatedNetwork(13, { erratic: chunk => chunk % 4 === 0 })
    for (const [name, behaviour] of Object.entries(honest(5))) network.addWorker(name, behaviour)
    network.submit(simulatedJob(ID, ADAPTIVE, 900_000_000_000n), 300)
    network.run(3_600_000)
    const job = network.coordinator.jobs.get(ID)
    expect(job?.record.state).toBe('COMPLETED')
    expect(job?.record.nondeterministic).toBeDefined()
    for (const reputation of network.coordinator.reputations.values())
      expect(reputation.strikes, reputation.peer).toEqual([])
  })
})

function never(): never {
  throw new Error('the job is gone')
}
