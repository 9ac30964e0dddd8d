import { describe, expect, it } from 'vitest'
import { MINT, userAccount } from '../../../src/ledger/accounts.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const TASK_MS = 2000
const WORKERS = 5

interface Planned {
  /** Submission time, in ms from the start. */
  readonly at: number
  readonly chunks: number
  readonly priority?: number
  readonly user?: string
}

const idOf = (index: number): string => `j-${String.fromCharCode(97 + index).repeat(16)}`

/** Runs jobs on workers of one slot each. */
class SharedPool {
  readonly #network = new SimulatedNetwork(1, { unchecked: true })
  readonly #jobs: readonly Planned[]
  readonly #start: number

  constructor(jobs: readonly Planned[]) {
    this.#jobs = jobs
    for (let i = 1; i <= WORKERS; i++) this.#network.addWorker(`w${i}`, { taskMs: TASK_MS, slots: 1 })
    const credit = (user: string) =>
      ({ kind: 'direct', debit: MINT, credit: userAccount(user), amount: 10n ** 12n, ref: {} }) as const
    const transfers = [credit('alice'), credit('bob')]
    this.#network.coordinator.ledger.apply({ key: 'users', at: 0, incarnation: 1, transfers })
    this.#network.quiet(1000)
    this.#start = this.#network.now
    for (const [i, { at, chunks, priority = 0, user = 'local' }] of jobs.entries()) {
      this.#network.quiet(this.#start + at - this.#network.now)
      const record = simulatedJob(idOf(i), { replicas: 1, priority, estimate: undefined }, 10n ** 11n)
      this.#network.submit({ ...record, user }, chunks)
    }
  }

  /** Each job's duration from submission, in ms. */
  times(): readonly number[] {
    this.#network.run(10_000_000)
    return this.#jobs.map(({ at }, i) => (this.#record(i)?.endedAt ?? Infinity) - this.#start - at)
  }

  /** Verified chunks per job at the moment the given job ends. */
  doneAtEndOf(index: number): readonly number[] {
    while (this.#record(index)?.endedAt === undefined) this.#network.quiet(100)
    return this.#jobs.map((_, i) => this.#record(i)?.verified ?? 0)
  }

  #record(index: number) {
    return this.#network.coordinator.jobs.get(idOf(index))?.record
  }
}

describe('fair sharing', () => {
  it('finishes a small job promptly with little delay to a large one', () => {
    const alone = (chunks: number): number => (chunks / WORKERS) * TASK_MS
    const [big, small] = new SharedPool([
      { at: 0, chunks: 300 },
      { at: 5.3 * TASK_MS, chunks: 10 }
    ]).times()
    expect(small).toBeLessThanOrEqual(1.5 * alone(10) + TASK_MS)
    expect(big).toBeLessThanOrEqual(1.05 * alone(300))
  })

  it('serves the highest priority first without starving others', () => {
    const [low = 0, high] = new SharedPool([
      { at: 0, chunks: 100 },
      { at: TASK_MS, chunks: 200, priority: 1 }
    ]).doneAtEndOf(1)
    expect(high).toBe(200)
    expect(low).toBeGreaterThanOrEqual(15)
    expect(low).toBeLessThan(50)
  })

  it('favours the user with the least demand, regardless of the priorities of others', () => {
    const crowd = [1, 2, 3].map(at => ({ at, chunks: 30, user: 'alice', priority: 9 }))
    const done = new SharedPool([...crowd, { at: 5 * TASK_MS, chunks: 40, user: 'bob' }]).doneAtEndOf(3)
    expect(done[3]).toBe(40)
    expect(done.slice(0, 3).reduce((sum, count) => sum + count, 0)).toBeLessThan(60)
  })

  it('keeps the minimum share against a user who submits many underestimated jobs', () => {
    const network = new SimulatedNetwork(1, { unchecked: true })
    const honest = idOf(0)
    network.addWorker('w', { taskMs: id => (id === honest ? 1000 : 20_000), slots: 1 })
    const transfers = [
      { kind: 'direct', debit: MINT, credit: userAccount('eve'), amount: 10n ** 12n, ref: {} }
    ] as const
    network.coordinator.ledger.apply({ key: 'users', at: 0, incarnation: 1, transfers })
    network.quiet(1000)
    const config = { replicas: 1, estimate: 0.001, maxPrice: '1' }
    const underestimated = Array.from({ length: 20 }, (_, i) => idOf(i + 1))
    for (const id of underestimated) network.submit({ ...simulatedJob(id, config, 10n ** 10n), user: 'eve' }, 1)
    network.submit(simulatedJob(honest, { replicas: 1, estimate: 1 }), 10)
    const { jobs } = network.coordinator
    while (jobs.get(honest)?.record.endedAt === undefined) {
      network.quiet(1000)
      // Removed jobs no longer count towards the user's usage.
      for (const jobId of underestimated)
        if (jobs.get(jobId)?.record.endedAt !== undefined) network.onCoordinator({ kind: 'remove', jobId })
    }
    expect(underestimated.filter(id => !jobs.has(id)).length).toBeLessThan(8)
  })

  it('does not wait for verifiers that another job occupies for half an hour', () => {
    const network = new SimulatedNetwork(7, { platforms: [] })
    const [long, short] = [idOf(0), idOf(1)]
    for (let i = 0; i < 10; i++)
      network.addWorker(`w${i}`, { taskMs: id => (id === long ? 1_800_000 : 1000), slots: 1, network: `192.0.2.${i}` })
    network.submit(simulatedJob(long, { replicas: undefined, taskTimeout: 3600 }, 10n ** 11n), 2)
    network.run(5000)
    network.submit(simulatedJob(short, { replicas: undefined }, 10n ** 11n), 50)
    network.run(120_000, ({ record }) => record.id === long || record.state === 'COMPLETED')
    expect(network.coordinator.jobs.get(short)?.record.state).toBe('COMPLETED')
  })
})
