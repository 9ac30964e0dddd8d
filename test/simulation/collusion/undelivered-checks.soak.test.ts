import { expect, it } from 'vitest'
import { reason } from '../../../src/model/reasons.ts'
import { isHostName } from '../../../src/verification/worker-reputation.ts'
import type { TaskResult } from '../../../src/worker/state.ts'
import { keepRegressionSeed } from '../fresh-seeds.ts'
import { proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { failure } from '../simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const isHit = (chunk: number): boolean => chunk % 3 > 0

interface Attack {
  /** What happens to most chunks on the affected hosts. */
  readonly trouble: 'fail in transport' | 'are given back' | 'lose their results'
  readonly forMs: number
  /** Number of unaffected hosts. */
  readonly spared: number
  readonly lie: boolean
  readonly areNew?: boolean
  /** Slots per unaffected host. */
  readonly slots?: number
  /** Fail and retry the job when the fault ends. */
  readonly isRetried?: boolean
  readonly seed?: number
}

/** Runs a job on ten hosts without reference runs. */
function run({ trouble, forMs, spared, lie, areNew = false, slots = 8, isRetried = false, seed = 1 }: Attack) {
  const net = new SimulatedNetwork(seed, { platforms: [], unchecked: true })
  const until = net.now + forMs
  for (let i = 0; i < 10; i++) {
    const name = i < spared ? `x${i}` : `w${i}`
    const lies = ({ chunk }: { chunk: number }): boolean => lie && i < spared && isHit(chunk) && net.now < until
    net.addWorker(name, { taskMs: 1000, slots: i < spared ? slots : 1, network: name, lies, coalition: 'x' })
  }
  if (!areNew) proveAll(net)
  const hits = (name: string, chunk: number): boolean => name.startsWith('w') && isHit(chunk) && net.now < until
  const [onWorker, onCoordinator] = [net.onWorker.bind(net), net.onCoordinator.bind(net)]
  const givenBack = trouble === 'are given back' ? reason('BUSY', '') : undefined
  const result = { ...failure('transport'), givenBack } as TaskResult
  if (trouble === 'lose their results')
    net.onCoordinator = event => {
      if (event.kind !== 'message') return onCoordinator(event)
      const [peer, attempt] = [event.peer, event.message.reveal?.attempt]
      onCoordinator(attempt !== undefined && hits(peer, attempt.chunk) ? { kind: 'reveal-lost', peer, attempt } : event)
    }
  else
    net.onWorker = (name, event) => {
      const fails = event.kind === 'task-done' && hits(name, Number(event.key.split('/')[2]))
      onWorker(name, fails ? { ...event, result } : event)
    }
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1, allowPartial: true, retries: 0 }, 90_000_000_000n)
  net.quiet(500)
  net.submit(record, 60)
  net.run(until - net.now)
  const meanwhile = net.wrong(ID)
  if (isRetried) {
    expect(meanwhile).not.toEqual([])
    net.onCoordinator({ kind: 'step-failed', jobId: ID, error: { code: 'NS_E_JOB_TIMEOUT', message: 'too long' } })
    net.onCoordinator({ kind: 'retry', jobId: ID })
  }
  net.run(600_000)
  const caught = [...net.coordinator.reputations.keys()].filter(isHostName)
  return { state: record.state, wrong: net.wrong(ID), meanwhile, caught }
}

// With some seeds, lost results exclude so many honest hosts from one chunk that the job rightly waits for more.
it.each([
  ['fail in transport', 8, 1],
  ['are given back', 32, 1],
  ['lose their results', 8, 2]
] as const)('audits that %s on honest hosts are not redrawn until they reach an accomplice', (trouble, slots, seed) => {
  keepRegressionSeed()
  expect(run({ trouble, forMs: 60_000, spared: 3, lie: true, slots, seed })).toMatchObject({
    state: 'COMPLETED',
    wrong: []
  })
})

it('repeated transport failures do not let an attacker evade audits', () => {
  const end = run({ trouble: 'fail in transport', forMs: 90_000, spared: 1, lie: true })
  expect(end).toMatchObject({ state: 'COMPLETED', wrong: [], caught: ['host x0'] })
})

it('revokes wrong results on retry of a job that failed with an undelivered audit', () => {
  keepRegressionSeed()
  const end = run({ trouble: 'fail in transport', forMs: 90_000, spared: 3, lie: true, isRetried: true })
  expect(end).toMatchObject({ state: 'COMPLETED', wrong: [] })
})

it('three unproven colluders cannot decide alone while the others are in lease backoff', () => {
  const end = run({ trouble: 'are given back', forMs: 50_000, spared: 3, lie: true, slots: 4, areNew: true })
  expect(end).toMatchObject({ state: 'COMPLETED', wrong: [], meanwhile: [] })
})

it('undelivered audits do not penalize an honest host', () => {
  const end = run({ trouble: 'fail in transport', forMs: 90_000, spared: 1, lie: false })
  expect(end).toMatchObject({ state: 'COMPLETED', caught: [] })
})
