import { expect, it } from 'vitest'
import { revealedAttempts } from '../../../src/coordinator/attempt.ts'
import type { Chunk, Job } from '../../../src/coordinator/job-state.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { onFailed } from '../../../src/coordinator/verification/pipeline/failures.ts'
import { giveUpChunk } from '../../../src/coordinator/verification/pipeline/strikes.ts'
import { openRound } from '../../../src/market/auction.ts'
import { reason } from '../../../src/model/reasons.ts'
import { hostName, isHostName } from '../../../src/verification/worker-reputation.ts'
import { keepRegressionSeed } from '../fresh-seeds.ts'
import { proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import type { SimulatedTask } from '../simulated-worker.ts'

// Without reference runs, an audit finds a proven host's wrong result, and its accomplices report failures on the
// chunk. The attempt's epoch determines whether they get it, which stands in for the random draws.

const ID = 'j-aaaaaaaaaaaaaaaa'

function disputeWith(fails: (epoch: number) => boolean) {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  for (let i = 0; i < 20; i++)
    net.addWorker(`w${i}`, {
      taskMs: 20,
      slots: 1,
      network: `w${i}`,
      lies: ({ epoch }) => epoch === 1,
      breaks: ({ epoch }) => fails(epoch)
    })
  proveAll(net)
  net.quiet(300)
  net.submit(simulatedJob(ID, { replicas: undefined, estimate: 1, retries: 0 }, 200_000_000_000n), 1)
  net.run(10_000, ({ record }) => record.disputes > 0)
  const job = net.coordinator.jobs.get(ID) as Job
  const [chunk] = job.chunks as [Chunk]
  return { net, job, chunk, liar: revealedAttempts(chunk)[0]?.worker ?? '' }
}

it('false failures by accomplices do not exhaust the retries of a dispute', () => {
  const { net, job } = disputeWith(epoch => [3, 5, 7, 9].includes(epoch))
  net.run(60_000)
  expect(job.record).toMatchObject({ state: 'COMPLETED', strikes: 1 })
  expect(net.wrong(ID)).toEqual([])
})

it('false failures do not end a dispute in a failing job while other hosts rebid', () => {
  const { net, job, chunk } = disputeWith(() => false)
  net.run(10_000, () => chunk.attempts.length > 2)
  Object.assign(job.record, { failed: 1 })
  chunk.appFailures = ['earlier']
  job.live.round = openRound(9, net.now, [...job.live.awards.keys()])
  job.live.awards.clear()
  const failure = { failureClass: 'app', reason: reason('EXIT_NONZERO', ''), exitCode: 1, stderrTail: '' }
  for (const attempt of chunk.attempts.slice(2))
    onFailed(new Turn(net.coordinator, net.now), { job, chunk, attempt }, failure)
  expect(chunk).toMatchObject({ state: 'ACTIVE', appFailures: { length: 2 } })
})

it('an outvoted attacker is penalized even if its chunk fails', () => {
  const { net, job, chunk, liar } = disputeWith(() => false)
  net.run(10_000, () => revealedAttempts(chunk).length > 2)
  giveUpChunk(new Turn(net.coordinator, net.now), job, chunk, 'LEASE_EXPIRED', '')
  expect([...net.coordinator.reputations.keys()].filter(isHostName)).toEqual([hostName(liar)])
})

it('a retry re-verifies the results of a host whose audit was disputed when the job failed', () => {
  keepRegressionSeed()
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  let isOver = false
  for (let i = 0; i < 4; i++) net.addWorker(`w${i}`, { taskMs: 2000, slots: 1, network: `w${i}` })
  const lies = ({ epoch, ran }: SimulatedTask): boolean => !isOver && epoch === 1 && (ran === 3 || ran > 14)
  net.addWorker('x', { taskMs: 2000, slots: 1, network: 'x', lies })
  proveAll(net)
  net.quiet(300)
  const record = simulatedJob(ID, { replicas: undefined, estimate: 2 }, 200_000_000_000n)
  net.submit(record, 160)
  net.run(200_000, () => record.disputes > 0)
  // As if the job had timed out.
  net.onCoordinator({ kind: 'step-failed', jobId: ID, error: { code: 'NS_E_JOB_TIMEOUT', message: '' } })
  expect(net.wrong(ID)).toHaveLength(1)
  isOver = true
  net.onCoordinator({ kind: 'retry', jobId: ID })
  net.run(200_000)
  expect(record.state).toBe('COMPLETED')
  expect(net.wrong(ID)).toEqual([])
})
