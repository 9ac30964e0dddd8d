import { expect, it } from 'vitest'
import { specWithSettings } from '../../../src/coordinator/job-settings.ts'
import type { Job, JobRecord } from '../../../src/coordinator/job-state.ts'
import { specOfRevision } from '../../../src/coordinator/scheduling/task.ts'
import { reason } from '../../../src/model/reasons.ts'
import { simulatedJob, taskRef } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { readReceipt, receiptOf } from '../receipt.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const CHUNKS = 6
const OUT_OF_MEMORY = { failureClass: 'app', reason: reason('MEMORY_EXCEEDED', ''), exitCode: 0, stderrTail: '' }

interface Setup {
  /** what each worker lends */
  readonly offersMiB?: readonly number[]
  readonly areTrusted?: boolean
  /** a worker that always says that it ran out */
  readonly liar?: string
  readonly config?: Partial<JobRecord['spec']['config']>
}

/** Runs an app with a `min_memory` of 1 that needs `neededMiB`, for a coordinator that cannot run it. */
function run(neededMiB: number, { offersMiB = [8192, 8192, 8192, 8192], areTrusted, liar, config }: Setup = {}) {
  const names = offersMiB.map((_, index) => `w${index}`)
  const net = new SimulatedNetwork(5, { platforms: [], trusted: areTrusted === true ? names : [] })
  for (const [index, name] of names.entries())
    net.addWorker(name, { taskMs: 500, slots: 1, network: name, memoryMiB: offersMiB[index] })
  const handle = net.onCoordinator.bind(net)
  net.onCoordinator = event => {
    const { commit, reveal } = event.kind === 'message' ? event.message : {}
    const attempt = (commit ?? reveal)?.attempt
    const job = net.coordinator.jobs.get(ID)
    if (event.kind !== 'message' || attempt === undefined || job === undefined) return handle(event)
    const { revision } = job.chunks[attempt.chunk]?.attempts.find(({ epoch }) => epoch === attempt.epoch) ?? {}
    const hasEnough = (specOfRevision(job.record.spec, revision).config.memoryMiB ?? 1024) >= neededMiB
    const failure = { ...event, message: { failed: { attempt, ...OUT_OF_MEMORY } } }
    return handle(hasEnough && event.peer !== liar ? event : failure)
  }
  net.quiet(300)
  const app = { device_requirements: { min_memory: 1 } }
  net.submit(simulatedJob(ID, { estimate: 0.5, replicas: undefined, ...config }, 400_000_000_000n, app), CHUNKS)
  net.run(300_000)
  const job = net.coordinator.jobs.get(ID) as Job
  return { net, job, end: [job.record.state, job.needs.minMemoryMiB] }
}

it.each([true, false])('doubles the memory of a job until its tasks fit (trusted workers: %s)', async areTrusted => {
  const { net, job, end } = run(3000, { areTrusted })
  expect(end).toEqual(['COMPLETED', 4096])
  expect(job.record).toMatchObject({ strikes: 0, failed: 0 })
  expect(readReceipt(await receiptOf(net, ID)).chunks).toHaveLength(CHUNKS)
})

it('stops at what the largest trusted worker lends', () => {
  const setup = { areTrusted: true, offersMiB: [2048, 2048, 6000] }
  expect([run(5000, setup).end, run(7000, setup).end]).toEqual([
    ['COMPLETED', 6000],
    ['FAILED', 6000]
  ])
})

it('lets untrusted workers raise it only to what most of them lend', () => {
  expect(run(5000, { offersMiB: [3000, 3000, 3000, 8192, 8192] }).end).toEqual(['FAILED', 3000])
})

it('does not believe one untrusted worker among others', () => {
  expect(run(0, { liar: 'w0', offersMiB: Array(6).fill(8192) }).end).toEqual(['COMPLETED', 1024])
})

it('keeps a limit that the user has set, also in place of one that has grown', () => {
  expect(run(3000, { areTrusted: true, config: { memoryMiB: 2048 } }).end).toEqual(['FAILED', 2048])
  const { net, job } = run(9000, { areTrusted: true })
  const settings = { memoryMiB: 2048 }
  const task = taskRef({ ...job.record, spec: specWithSettings(job.record.spec, settings) }, CHUNKS)
  net.onCoordinator({ kind: 'retry', jobId: ID, update: { settings, task } })
  net.run(300_000)
  expect([job.record.state, job.needs.minMemoryMiB]).toEqual(['FAILED', 2048])
})
