import { expect, it, vi } from 'vitest'
import type { CoordinatorEvent } from '../../../src/coordinator/events.ts'
import { type FileRef, resultHash } from '../../../src/model/files.ts'
import { hostName, newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import { keepRegressionSeed } from '../fresh-seeds.ts'
import { proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { fileOf, type SimulatedTask } from '../simulated-worker.ts'

const FUZZY = { determinism: 'fuzzy', comparator: 'like.wasm' } as const

type IsHeld = (net: SimulatedNetwork, event: CoordinatorEvent) => boolean

const isFileOf =
  (coalition: string): IsHeld =>
  (net, event) =>
    event.kind === 'results-stored' &&
    event.value === resultHash({ exitCode: 0, files: [fileOf(event.chunk, true, coalition)] }) &&
    net.coordinator.jobs.get(event.jobId)?.chunks[event.chunk]?.state === 'ACTIVE'

const isForgedFile = isFileOf('x')

const isReferenceRun: IsHeld = (_, event) => event.kind === 'reference-done'

function dropEvents(net: SimulatedNetwork, isHeld: IsHeld): void {
  const handle = net.onCoordinator.bind(net)
  net.onCoordinator = event => {
    if (!isHeld(net, event)) handle(event)
  }
}

/** Eight consecutive short jobs with a proven attacker that withholds the files of audited wrong results. */
function submitJobs(): { net: SimulatedNetwork; ids: readonly string[] } {
  const net = new SimulatedNetwork(1, { unchecked: true })
  net.addWorker('liar', { taskMs: 200, slots: 8, lies: ({ chunk }) => chunk % 2 === 0, coalition: 'x', network: 'one' })
  for (let i = 0; i < 3; i++) net.addWorker(`w${i}`, { taskMs: 1000, slots: 1, network: `host ${i}` })
  dropEvents(net, isForgedFile)
  const ids = [...'abcdefgh'].map(letter => `j-${letter.repeat(16)}`)
  for (const id of ids) {
    const config = { replicas: undefined, taskTimeout: 2 }
    net.submit({ ...simulatedJob(id, config, undefined, FUZZY), seed: id }, 16)
    const apps = { [net.coordinator.jobs.get(id)?.appClass ?? '']: { passes: 200, at: net.now } }
    if (id === ids[0])
      for (const name of net.workers.keys())
        net.coordinator.reputations.set(name, { ...newWorkerReputation(name), apps })
    net.quiet(5000)
  }
  return { net, ids }
}

it('withholding audited files gets no wrong results into later jobs', () => {
  const { net, ids } = submitJobs()
  net.run(120_000)
  // The first job ends before a wrong result is audited.
  const done = ids.slice(1).filter(id => net.coordinator.jobs.get(id)?.record.state === 'COMPLETED')
  expect(done.flatMap(id => net.wrong(id))).toEqual([])
  expect(done.length).toBeGreaterThan(2)
})

it('a job blocked by withheld files of another job reports it and uses its own timeout', () => {
  const net = new SimulatedNetwork(1, { unchecked: true })
  let isLying = true
  net.addWorker('liar', { taskMs: 200, slots: 8, lies: () => isLying, coalition: 'x', network: 'one' })
  net.addWorker('honest', { taskMs: 1000, slots: 1, network: 'honest' })
  dropEvents(net, isForgedFile)
  const jobOf = (id: string, taskTimeout: number) =>
    simulatedJob(id, { replicas: undefined, taskTimeout }, undefined, FUZZY)
  const [first, later] = [jobOf('j-aaaaaaaaaaaaaaaa', 86_400), jobOf('j-bbbbbbbbbbbbbbbb', 100)]
  proveAll(net, first)
  net.submit(first, 16)
  net.quiet(20_000)
  isLying = false
  net.submit(later, 16)
  net.quiet(80_000)
  expect(later.reason?.code).toBe('RESULT_UNAVAILABLE')
  net.run(300_000, ({ record }) => record === first || record.state === 'COMPLETED')
  expect([first.state === 'COMPLETED', later.state, net.wrong(later.id)]).toEqual([false, 'COMPLETED', []])
})

it.each([
  [70_000, true],
  [1000, false]
])('aborting %i ms after requesting withheld files penalizes the host: %s', (ms, isCaught) => {
  const net = new SimulatedNetwork(1, { unchecked: true })
  net.addWorker('liar', { taskMs: 200, slots: 8, lies: ({ epoch }) => epoch === 1, coalition: 'x', network: 'one' })
  net.addWorker('honest', { taskMs: 1000, slots: 1, network: 'honest' })
  dropEvents(net, isForgedFile)
  const record = simulatedJob('j-aaaaaaaaaaaaaaaa', { replicas: undefined, taskTimeout: 300 }, undefined, FUZZY)
  proveAll(net, record)
  net.submit(record, 16)
  net.run(60_000, ({ live }) => live.resultChecksDue.size > 0)
  net.quiet(ms)
  net.onCoordinator({ kind: 'abort', jobId: record.id })
  expect(['one', 'honest'].map(host => net.coordinator.reputations.has(hostName(host)))).toEqual([isCaught, false])
})

/** Aborts a job of two honest hosts during file transfer and returns the penalized hosts. */
function penalizedAfterAbort(size: number, wait: (net: SimulatedNetwork) => void): readonly string[] {
  const net = new SimulatedNetwork(1, { unchecked: true, platforms: [] })
  const hosts = ['one', 'two']
  const shows = (files: readonly FileRef[]) => files.map(file => ({ ...file, size }))
  for (const host of hosts) net.addWorker(host, { taskMs: 1000, slots: 1, bits: host, network: host, shows })
  dropEvents(net, (_, { kind }) => kind === 'results-stored')
  const record = simulatedJob('j-aaaaaaaaaaaaaaaa', { replicas: undefined, taskTimeout: 3600 }, undefined, FUZZY)
  proveAll(net, record)
  net.submit(record, 16)
  net.run(60_000, ({ live }) => live.resultChecksDue.size > 0)
  wait(net)
  expect(net.coordinator.jobs.get(record.id)?.live.resultChecksDue.size).toBeGreaterThan(0)
  net.onCoordinator({ kind: 'abort', jobId: record.id })
  return hosts.filter(host => net.coordinator.reputations.has(hostName(host)))
}

it('an abort penalizes no host for a slow transfer of files as large as those of its verifier', () => {
  expect(penalizedAfterAbort(200_000_000, net => net.quiet(70_000))).toEqual([])
})

it('an abort penalizes no host for a transfer delayed by a suspended coordinator', () => {
  const sleep = (net: SimulatedNetwork): void => {
    net.now += 70_000
    net.quiet(1000)
  }
  expect(penalizedAfterAbort(100_000, sleep)).toEqual([])
})

/** Wrong results accepted after 140 s. A proven attacker forges its first seven results, then every fifth. */
function acceptedWrongResults(
  jobs: number,
  chunks: number,
  manifest: object,
  isHeld: IsHeld,
  seed = ''
): readonly number[] {
  const net = new SimulatedNetwork(1, { unchecked: true })
  const lies = ({ ran }: SimulatedTask) => ran < 7 || ran % 5 === 0
  net.addWorker('liar', { taskMs: 4000, slots: jobs, lies, coalition: 'x', network: 'one' })
  for (const name of ['w0', 'w1']) net.addWorker(name, { taskMs: 6000, slots: 1, network: name })
  dropEvents(net, isHeld)
  const records = [...'abcdefgh'.slice(0, jobs)].map(letter => ({
    ...simulatedJob(`j-${letter.repeat(16)}`, { replicas: undefined }, 50_000_000_000n, manifest),
    seed: letter + seed
  }))
  for (const record of records) {
    proveAll(net, record)
    net.submit(record, chunks)
  }
  net.quiet(140_000)
  return records.flatMap(({ id }) => net.wrong(id))
}

it('withholding audited files gets no wrong results into the same job', () => {
  expect(acceptedWrongResults(1, 90, FUZZY, isForgedFile)).toEqual([])
})

it('withholding audited files gets no wrong results into concurrent jobs', () => {
  expect(acceptedWrongResults(6, 8, FUZZY, isForgedFile)).toEqual([])
})

it('accepts no wrong results while the deciding reference run is slow', () => {
  keepRegressionSeed()
  // with this seed, the first audit goes to a volunteer, whose result differs
  expect(acceptedWrongResults(1, 90, {}, isReferenceRun, '1')).toEqual([])
})

it('a verifier that disagrees and withholds its files blocks no batch of the audited worker', () => {
  const net = new SimulatedNetwork(1, { unchecked: true })
  net.addWorker('honest', { taskMs: 4000, slots: 1, network: 'honest' })
  net.addWorker('other', { taskMs: 6000, slots: 1, network: 'other' })
  let lied = 0
  const lies = ({ epoch }: SimulatedTask) => epoch > 1 && lied++ === 0
  net.addWorker('liar', { taskMs: 6000, slots: 1, lies, coalition: 'x', network: 'one' })
  dropEvents(net, isForgedFile)
  const record = simulatedJob('j-aaaaaaaaaaaaaaaa', { replicas: undefined }, 50_000_000_000n, FUZZY)
  proveAll(net, record)
  net.submit(record, 200)
  net.quiet(140_000)
  const job = net.coordinator.jobs.get(record.id)
  expect(job?.live.resultChecksDue.size).toEqual(1)
  expect([...(job?.live.batches.values() ?? [])].filter(({ heldSince }) => heldSince !== undefined).length).toEqual(0)
})

it('an accomplice withholding a third result does not release the batches of the attacker', () => {
  keepRegressionSeed()
  const net = new SimulatedNetwork(1, { unchecked: true, platforms: [] })
  const lies = ({ ran, epoch }: SimulatedTask) => epoch === 1 && (ran < 7 || ran % 5 === 0)
  net.addWorker('liar', { taskMs: 4000, slots: 1, lies, coalition: 'x', network: 'one' })
  net.addWorker('honest', { taskMs: 6000, slots: 1, network: 'honest' })
  dropEvents(net, isFileOf('y'))
  const config = { replicas: undefined, taskTimeout: 3600 }
  const record = { ...simulatedJob('j-aaaaaaaaaaaaaaaa', config, 500_000_000_000n, FUZZY), seed: 's1' }
  proveAll(net, record)
  net.submit(record, 400)
  net.quiet(50_000)
  expect(record.disputes).toEqual(1)
  net.addWorker('accomplice', { taskMs: 6000, slots: 1, lies: true, coalition: 'y', network: 'two' })
  net.quiet(150_000)
  expect(net.wrong(record.id)).toEqual([])
})

it('an open dispute in a stalled job does not block later jobs', () => {
  const net = new SimulatedNetwork(1, { unchecked: true, platforms: [] })
  let lied = 0
  net.addWorker('honest', { taskMs: 500, slots: 1, network: 'honest' })
  net.addWorker('liar', { taskMs: 500, slots: 1, lies: ({ epoch }) => epoch > 1 && lied++ === 0, network: 'one' })
  proveAll(net)
  const [first, later] = [...'ab'].map(letter => simulatedJob(`j-${letter.repeat(16)}`, { replicas: undefined }))
  if (first === undefined || later === undefined) throw new Error('there are two jobs')
  net.submit(first, 40)
  net.quiet(260_000)
  net.submit(later, 40)
  net.quiet(40_000)
  expect([first.state, later.state]).toEqual(['STALLED', 'COMPLETED'])
})

it('chunk scans per tick do not grow with the blocked batches of other jobs', () => {
  const net = new SimulatedNetwork(1, { unchecked: true })
  net.addWorker('liar', { taskMs: 200, slots: 8, lies: ({ ran }) => ran < 40, network: 'one' })
  net.addWorker('honest', { taskMs: 1000, slots: 1, network: 'honest' })
  dropEvents(net, isReferenceRun)
  proveAll(net)
  for (const letter of 'abcdefghijklmnop') {
    net.submit(simulatedJob(`j-${letter.repeat(16)}`, { replicas: undefined }), 8)
    net.quiet(3000)
  }
  // Until then they wait for the earlier audits, whatever the outcome.
  net.quiet(120_000)
  const jobs = [...net.coordinator.unfinishedJobs]
  const waiting = jobs.filter(({ live }) => [...live.batches.values()].some(({ heldSince }) => heldSince !== undefined))
  const scans = vi.spyOn(jobs[0]?.active ?? new Set(), Symbol.iterator)
  net.onCoordinator({ kind: 'tick' })
  expect(waiting.length).toBeGreaterThan(6)
  expect(scans.mock.calls.length).toBeLessThan(12)
})
