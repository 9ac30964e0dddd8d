import { describe, expect, it } from 'vitest'
import { explainJob } from '../../../src/coordinator/reports/explain.ts'
import type { Job, JobRecord } from '../../../src/coordinator/job-state.ts'
import type { Manifest } from '../../../src/model/block.ts'
import { unfairness } from '../../../src/verification/coordinator-reputation.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import type { WorkerBehaviour } from '../simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const FUZZY = { determinism: 'fuzzy', comparator: 'like.wasm' } as const
const CHECKED = { determinism: 'self-checked', checker: 'check.wasm' } as const

interface Given {
  readonly manifest: Partial<Manifest>
  readonly workers: Readonly<Record<string, WorkerBehaviour>>
  readonly chunks?: number
  readonly config?: Partial<JobRecord['spec']['config']>
  readonly options?: ConstructorParameters<typeof SimulatedNetwork>[1]
  readonly ms?: number
}

function run(
  seed: number,
  { manifest, workers, chunks = 40, config = {}, options, ms = 3_600_000 }: Given
): { network: SimulatedNetwork; job: Job } {
  const network = new SimulatedNetwork(seed, options)
  for (const [name, behaviour] of Object.entries(workers)) network.addWorker(name, behaviour)
  network.submit(simulatedJob(ID, { replicas: undefined, ...config }, 900_000_000_000n, manifest), chunks)
  network.run(ms)
  const job = network.coordinator.jobs.get(ID)
  if (job === undefined) throw new Error('the job is gone')
  return { network, job }
}

/** Honest workers whose results differ bitwise. */
function divergentWorkers(count: number): Record<string, WorkerBehaviour> {
  return Object.fromEntries(Array.from({ length: count }, (_, i) => [`w${i}`, { taskMs: 100, bits: String(i) }]))
}

function strikes(network: SimulatedNetwork): readonly string[] {
  return network.coordinator.incidents.map(({ worker }) => worker)
}

describe('a fuzzy app', () => {
  it.each([undefined, 2, 3])('accepts and pays equivalent results (replicas %s)', replicas => {
    const { network, job } = run(1, { manifest: FUZZY, workers: divergentWorkers(4), config: { replicas } })
    expect(job.record).toMatchObject({ state: 'COMPLETED', verified: 40, decided: 40, disputes: 0 })
    expect(strikes(network)).toEqual([])
    expect(network.wrong(ID)).toEqual([])
    expect(
      Object.keys(divergentWorkers(4))
        .map(name => network.earned(name))
        .reduce((sum, earned) => sum + earned)
    ).toBe(job.record.spent)
  })

  it('runs unreplicated on proven workers, with audits', () => {
    const { job } = run(2, { manifest: FUZZY, workers: divergentWorkers(3), chunks: 300 })
    expect(job.record.state).toBe('COMPLETED')
    expect(job.record.executions / 300).toBeLessThan(1.6)
    expect(job.record.checks.audits).toBeGreaterThan(0)
  })

  it.each([3, 4, 5])('strikes only workers that differ from the reference run (seed %i)', seed => {
    const { network, job } = run(seed, {
      manifest: FUZZY,
      workers: { ...divergentWorkers(3), liar: { taskMs: 50, lies: true } }
    })
    expect(job.record.state).toBe('COMPLETED')
    expect(network.wrong(ID)).toEqual([])
    expect(strikes(network)).toEqual(['liar', 'liar'])
    expect(network.earned('liar')).toBe(0n)
  })

  it('neither strikes nor pays for a result that the comparator cannot read', () => {
    const { network, job } = run(6, {
      manifest: FUZZY,
      workers: { ...divergentWorkers(3), garbler: { taskMs: 50, bits: 'g', garbles: true } }
    })
    expect(job.record).toMatchObject({ state: 'COMPLETED', failed: 0 })
    expect(strikes(network)).toEqual([])
    expect(network.earned('garbler')).toBe(0n)
  })

  it('fails if the comparator fails even on a reference run', () => {
    const { network, job } = run(7, {
      manifest: FUZZY,
      workers: divergentWorkers(3),
      chunks: 3,
      options: { brokenResultChecker: true }
    })
    expect(job.record.state).toBe('FAILED')
    expect(job.record.error?.message).toContain('RESULT_CHECKER_FAILED')
    expect(job.record.error?.message).toContain('like.wasm')
    expect(strikes(network)).toEqual([])
  })

  it('reruns chunks whose results cannot be fetched for comparison', () => {
    const { network, job } = run(8, {
      manifest: FUZZY,
      workers: { ...divergentWorkers(3), keeper: { taskMs: 50, bits: 'k', withholds: true } },
      chunks: 10
    })
    expect(job.record.state).toBe('COMPLETED')
    expect(strikes(network)).toEqual([])
    expect(network.earned('keeper')).toBe(0n)
  })
})

/** A worker counts a result checker's rejection as half a coordinator fault, unless it is shown a competing result. */
function countsRejectionsAsHalfFaults(network: SimulatedNetwork, name: string): boolean {
  const { records, earnings } = network.worker(name)
  const refused = earnings.get('coordinator')?.rejected ?? 0
  const { unexplained = 0, contested = 0 } = records.get('coordinator')?.reputation ?? {}
  return refused > 0 && Math.abs(2 * unexplained + contested - refused) < 0.01
}

describe('a self-checked app', () => {
  it('runs each chunk once and relies on the result checker', () => {
    const { network, job } = run(11, { manifest: CHECKED, workers: divergentWorkers(3) })
    expect(job.record).toMatchObject({ state: 'COMPLETED', verified: 40, executions: 40, disputes: 0 })
    expect(network.resultChecks).toHaveLength(40)
    expect(network.wrong(ID)).toEqual([])
  })

  it('strikes workers whose results the checker rejects', () => {
    const { network, job } = run(12, {
      manifest: CHECKED,
      workers: { ...divergentWorkers(2), liar: { taskMs: 20, lies: true } }
    })
    expect(job.record.state).toBe('COMPLETED')
    expect(network.wrong(ID)).toEqual([])
    expect(strikes(network)).toEqual(['liar', 'liar'])
    expect(countsRejectionsAsHalfFaults(network, 'liar')).toBe(true)
  })

  it('gives no strike for a result that the checker cannot read', () => {
    const { network, job } = run(13, {
      manifest: CHECKED,
      workers: { ...divergentWorkers(2), garbler: { taskMs: 20, bits: 'g', garbles: true } }
    })
    expect(job.record).toMatchObject({ state: 'COMPLETED', failed: 0 })
    expect(strikes(network)).toEqual([])
    expect(network.earned('garbler')).toBe(0n)
    expect(countsRejectionsAsHalfFaults(network, 'garbler')).toBe(true)
  })

  it('fails if the checker fails on a reference run', () => {
    const { network, job } = run(14, {
      manifest: CHECKED,
      workers: divergentWorkers(2),
      chunks: 3,
      options: { brokenResultChecker: true }
    })
    expect(job.record.error?.message).toContain('RESULT_CHECKER_FAILED')
    expect(strikes(network)).toEqual([])
  })
})

describe('an app with class determinism', () => {
  const ofClass = (numericClass: string, count: number): Record<string, WorkerBehaviour> =>
    Object.fromEntries(
      Array.from({ length: count }, (_, i) => [
        `${numericClass}${i}`,
        { taskMs: 100, numericClass, bits: numericClass }
      ])
    )

  it('compares only within a class, so differences between classes cause no strikes', () => {
    const { network, job } = run(21, {
      manifest: { determinism: 'class' },
      workers: { ...ofClass('a', 4), ...ofClass('b', 4) },
      config: { replicas: 2 },
      options: { platforms: [] }
    })
    expect(job.record).toMatchObject({ state: 'COMPLETED', disputes: 0 })
    expect(strikes(network)).toEqual([])
    expect(network.earned('a0') > 0n && network.earned('b0') > 0n).toBe(true)
  })

  it('stays disputed if declared bitwise', () => {
    const { job } = run(21, {
      manifest: {},
      workers: { ...ofClass('a', 4), ...ofClass('b', 4) },
      config: { replicas: 2 },
      options: { platforms: [] },
      ms: 120_000
    })
    expect(job.record.disputes).toBeGreaterThan(0)
    expect(job.record.state).not.toBe('COMPLETED')
  })

  it('does not make workers refuse the coordinator when misdeclared as bitwise', () => {
    const { network, job } = run(5, {
      manifest: {},
      workers: divergentWorkers(6),
      chunks: 200,
      config: { replicas: 2 }
    })
    expect(job.record.state).toBe('COMPLETED')
    for (const name of Object.keys(divergentWorkers(6))) {
      const { records, earnings } = network.worker(name)
      expect(earnings.get('coordinator')?.rejected).toBeGreaterThan(10)
      const { reputation } = records.get('coordinator') ?? expect.fail()
      expect(unfairness(reputation, reputation.at)).toBeUndefined()
    }
  })

  it('detects malicious workers within a class', () => {
    const { network, job } = run(22, {
      manifest: { determinism: 'class' },
      workers: { ...ofClass('a', 6), liar: { taskMs: 50, numericClass: 'a', lies: true } },
      options: { platforms: [] }
    })
    expect(job.record.state).toBe('COMPLETED')
    expect(new Set(strikes(network))).toEqual(new Set(['liar']))
  })

  it.each([
    ['one', { ...ofClass('a', 15) }],
    ['several', { ...ofClass('a', 9), ...ofClass('b', 6) }]
  ])('starts no chunk in a class small enough to be a coalition (other classes: %s)', (_, others) => {
    const attackers = Object.fromEntries(
      Array.from({ length: 5 }, (_, i) => [
        `x${i}`,
        { taskMs: 100, numericClass: 'made up', lies: true, coalition: 'x', slots: 50 }
      ])
    )
    const { network, job } = run(28, {
      manifest: { determinism: 'class' },
      workers: { ...others, ...attackers },
      options: { platforms: [] },
      chunks: 300
    })
    expect(job.record.state).toBe('COMPLETED')
    for (const name of Object.keys(attackers)) expect(network.earned(name)).toBe(0n)
  })

  it('tries three chunks across classes, and accepts none from the largest if it could be a coalition', () => {
    const attackers = Object.fromEntries(
      Array.from({ length: 4 }, (_, i) => [
        `x${i}`,
        { taskMs: 100, numericClass: 'made up', lies: true, coalition: 'x' }
      ])
    )
    const { network, job } = run(29, {
      manifest: { determinism: 'class' },
      workers: { ...ofClass('a', 3), ...ofClass('b', 3), ...ofClass('c', 3), ...ofClass('d', 1), ...attackers },
      options: { platforms: [] },
      ms: 60_000
    })
    expect(job.record).toMatchObject({ state: 'STALLED', verified: 0, reason: { code: 'NUMERIC_CLASS_DIFFERS' } })
    expect(job.record.reason?.text).toContain('3 of "a"')
    expect(Math.max(...network.ran.values())).toBe(3)
    expect(strikes(network)).toEqual([])
  })

  it.each(['agree', 'differ until one of them grows'])('finishes on classes that are all too small and %s', how => {
    const agree = how === 'agree'
    const workers = Object.fromEntries(
      ['a', 'b', 'c', 'd', 'e'].map(name => [name, { taskMs: 100, numericClass: name, bits: agree ? '' : name }])
    )
    const given = { workers, chunks: 12, options: { platforms: [] }, ms: 30_000 }
    const { network, job } = run(29, { manifest: { determinism: 'class' }, ...given })
    if (!agree) {
      expect(job.record.state).toBe('STALLED')
      for (const [name, behaviour] of Object.entries(ofClass('b', 5))) network.addWorker(name, behaviour)
      network.run(120_000)
    }
    expect(job.record).toMatchObject({ state: 'COMPLETED' })
    expect(strikes(network)).toEqual([])
  })

  it('runs across many classes with a fixed replica count', () => {
    const { job } = run(30, {
      manifest: { determinism: 'class' },
      workers: { ...ofClass('a', 3), ...ofClass('b', 3), ...ofClass('c', 3), ...ofClass('d', 1) },
      config: { replicas: 2 },
      options: { platforms: [] }
    })
    expect(job.record.state).toBe('COMPLETED')
  })

  it('stops using workers that differ from each other and from the coordinator', () => {
    const { network, job } = run(23, {
      manifest: { determinism: 'class' },
      workers: { ...ofClass('a', 1), ...ofClass('b', 1) },
      options: { numericClass: 'c' },
      ms: 30_000
    })
    expect(job.record).toMatchObject({ state: 'STALLED', reason: { code: 'NUMERIC_CLASS_DIFFERS' } })
    expect(Math.max(...network.ran.values())).toBeLessThanOrEqual(8)
    expect([job.record.spent, strikes(network)]).toEqual([0n, []])
    expect(job.record.reason?.text).toContain('1 of "a"')
    const { waiting } = explainJob(network.coordinator, job, network.now)
    expect(waiting?.code).toBe('NUMERIC_CLASS_DIFFERS')
  })

  it('uses only the worker that shares the class of the coordinator', () => {
    const { network, job } = run(24, {
      manifest: { determinism: 'class' },
      workers: { ...ofClass('a', 1), ...ofClass('b', 1) },
      options: { numericClass: 'b', bits: 'b' }
    })
    expect(job.record.state).toBe('COMPLETED')
    expect(network.earned('a0')).toBe(0n)
    expect(network.earned('b0') > 0n).toBe(true)
  })

  it('explains why a worker alone in its class gets no chunks', () => {
    const { network, job } = run(25, {
      manifest: { determinism: 'class' },
      workers: { ...ofClass('a', 1), ...ofClass('b', 2) },
      chunks: 400,
      options: { numericClass: 'b', bits: 'b' },
      ms: 10_000
    })
    const refused = explainJob(network.coordinator, job, network.now).refused.find(({ worker }) => worker === 'a0')
    expect(refused?.reasons.map(({ code }) => code)).toEqual(['NUMERIC_CLASS_DIFFERS'])
  })

  it('restarts a chunk when its class loses its workers', () => {
    const workers = {
      ...ofClass('a', 1),
      gone: { taskMs: 100, numericClass: 'a', bits: 'a', diesAt: 1_002_900 },
      ...ofClass('b', 2)
    }
    const { network, job } = run(26, {
      manifest: { determinism: 'class' },
      workers,
      config: { replicas: 2 },
      chunks: 60,
      options: { platforms: [] }
    })
    expect(job.record.state).toBe('COMPLETED')
    expect(strikes(network)).toEqual([])
  })

  it('excludes workers that declare no class', () => {
    const { network, job } = run(27, {
      manifest: { determinism: 'class' },
      workers: { mute1: { taskMs: 10 }, mute2: { taskMs: 10 } },
      ms: 20_000
    })
    expect(job.record.state).toBe('STALLED')
    expect(
      explainJob(network.coordinator, job, network.now).refused.flatMap(({ reasons }) =>
        reasons.map(({ code }) => code)
      )
    ).toEqual(['NUMERIC_CLASS_DIFFERS', 'NUMERIC_CLASS_DIFFERS'])
  })
})

describe('a nondeterministic app', () => {
  it('runs on the coordinator and refuses untrusted workers with a reason', () => {
    const { network, job } = run(31, { manifest: { determinism: 'none' }, workers: divergentWorkers(2), chunks: 5 })
    expect(job.record).toMatchObject({ state: 'COMPLETED', executions: 5 })
    expect([...network.ran.values()]).toEqual([])
    const fresh = run(31, { manifest: { determinism: 'none' }, workers: divergentWorkers(2), chunks: 500, ms: 5_000 })
    const { refused } = explainJob(fresh.network.coordinator, fresh.job, fresh.network.now)
    expect(refused.flatMap(({ reasons }) => reasons.map(({ code }) => code))).toEqual(['NOT_TRUSTED', 'NOT_TRUSTED'])
  })

  it('waits for a trusted worker where the coordinator cannot run it', () => {
    const { job } = run(32, {
      manifest: { determinism: 'none' },
      workers: divergentWorkers(2),
      options: { platforms: [] },
      ms: 20_000
    })
    expect(job.record).toMatchObject({ state: 'STALLED', reason: { code: 'NO_MATCHING_WORKER' } })
    expect(job.record.reason?.text).toContain('determinism "none"')
  })

  it('goes to trusted workers, whose results are never compared', () => {
    const network = new SimulatedNetwork(33, { platforms: [], erratic: () => true })
    for (const name of ['t1', 't2']) {
      network.addWorker(name, { taskMs: 300 })
      ;(network.coordinator.config.trusted as Set<string>).add(name)
    }
    network.submit(simulatedJob(ID, { replicas: undefined }, 900_000_000_000n, { determinism: 'none' }), 30)
    network.run(3_600_000)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', verified: 30 })
    expect(strikes(network)).toEqual([])
  })
})
