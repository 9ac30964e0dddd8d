import { expect, it } from 'vitest'
import { revealedAttempts } from '../../../src/coordinator/attempt.ts'
import type { Chunk, Job } from '../../../src/coordinator/job-state.ts'
import { drawVerifier } from '../../../src/coordinator/verification/collusion/check-draws.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { expectRateAtMost, HAS_FRESH_SEED, keepRegressionSeed } from '../fresh-seeds.ts'
import { disconnectWorkers, proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import type { WorkerBehaviour } from '../simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const OTHER = 'j-bbbbbbbbbbbbbbbb'
const CONFIG = { replicas: undefined, estimate: 2, taskTimeout: 600 }
const BUDGET = 200_000_000_000n

function addHosts(net: SimulatedNetwork, name: string, count: number, behaviour: WorkerBehaviour): void {
  for (let i = 0; i < count; i++) net.addWorker(`${name}${i}`, { ...behaviour, slots: 1, network: `${name}${i}` })
}

/** A one-chunk job in which three colluders of ten keep all but `free` honest hosts busy. */
function attacked(seed: number, free: number) {
  const net = new SimulatedNetwork(seed, { platforms: [], unchecked: true })
  addHosts(net, 'x', 3, { taskMs: 10, lies: true, coalition: 'x', priceLevel: 1 })
  addHosts(net, 'free', free, { taskMs: 2000 })
  addHosts(net, 'busy', 7 - free, { taskMs: 300_000, claimsMs: 2000 })
  proveAll(net)
  net.quiet(100)
  const record = simulatedJob(ID, CONFIG, BUDGET)
  net.submit(record, 1)
  // As in mid-job, every host has a known chunk duration.
  for (const host of net.workers.keys()) net.coordinator.jobs.get(ID)?.live.hostMs.set(host, 100)
  return { net, record }
}

function endsWrong(seed: number, free: number): boolean {
  const { net, record } = attacked(seed, free)
  net.run(40_000)
  return record.state === 'COMPLETED' && net.wrong(ID).length > 0
}

/** The chance that the first draw selects an accomplice. */
const FIRST_DRAW = 2 / 9

it.each([0, 1])('keeping all but %i honest hosts busy does not improve the odds of colluders', free => {
  expectRateAtMost(FIRST_DRAW, 80, seed => endsWrong(seed, free))
  keepRegressionSeed()
  const seeds = Array.from({ length: 30 }, (_, i) => i + 1)
  expect(seeds.filter(seed => endsWrong(seed, free)).length).toBeLessThanOrEqual(9)
})

/** After an outage, the colluders reconnect first. */
function withOutage(seed: number) {
  const { net, record } = attacked(seed, 0)
  const isChecked = ({ chunks: [chunk] }: Job): boolean => chunk !== undefined && revealedAttempts(chunk).length > 1
  net.run(40_000, isChecked)
  const bringBack = disconnectWorkers(net, [...net.workers.keys()])
  net.run(2000)
  bringBack(['x0', 'x1', 'x2'])
  net.run(25_000)
  return { wrong: net.wrong(ID), code: record.reason?.code }
}

it('remembers skipped verifiers across an outage', () => {
  keepRegressionSeed()
  expect(withOutage(1)).toEqual({ wrong: [], code: 'TOO_FEW_WORKERS' })
})

it('an outage does not improve the odds of colluders', () => {
  expectRateAtMost(FIRST_DRAW, 80, seed => withOutage(seed).wrong.length > 0)
})

it('busy hosts cause no extra runs while half of the hosts deliver', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  addHosts(net, 'free', 10, { taskMs: 2000 })
  addHosts(net, 'busy', 10, { taskMs: 30_000, claimsMs: 2000 })
  net.quiet(100)
  const record = simulatedJob(ID, CONFIG, BUDGET)
  net.submit(record, 60)
  net.run(600_000)
  expect(record.state).toEqual('COMPLETED')
  // Five runs per chunk among twenty unproven hosts, plus a few speculative copies.
  expect(record.executions).toBeLessThan(6 * 60)
})

it('honest jobs that compete for hosts cause no extra runs', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  addHosts(net, 'w', 10, { taskMs: 1000 })
  proveAll(net)
  net.quiet(500)
  const records = [ID, OTHER, 'j-cccccccccccccccc'].map(id => simulatedJob(id, { ...CONFIG, estimate: 1 }, BUDGET))
  for (const record of records) net.submit(record, 100)
  net.run(200_000, () => records.every(({ endedAt }) => endedAt !== undefined))
  // each host's first batch has an audit, and some of the second ones do
  if (!HAS_FRESH_SEED) expect(records.map(({ executions }) => executions)).toEqual([113, 113, 115])
  for (const { executions } of records) expect(executions).toBeLessThanOrEqual(120)
  expect(records.map(({ state }) => state)).toEqual(['COMPLETED', 'COMPLETED', 'COMPLETED'])
})

/** Ten hosts. Colluders keep the honest ones busy, except those that are `away` on another job. */
function runWithBusyVerifiers(seed: number, { accomplices = 1, away = 0, chunks = 60 }) {
  const net = new SimulatedNetwork(seed, { platforms: [], unchecked: true })
  const record = simulatedJob(ID, { ...CONFIG, estimate: 1 }, BUDGET)
  const chunksOf = () => net.coordinator.jobs.get(ID)?.chunks ?? []
  let heldUp: (() => void)[] | undefined
  const forged = new Set<number>()
  const forges = ({ chunk }: { chunk: number }): boolean =>
    heldUp !== undefined && chunksOf()[chunk]?.attempts.length === 1 && forged.add(chunk).has(chunk)
  const handle = net.onWorker.bind(net)
  net.onWorker = (name, event) => {
    if (event.kind === 'message' && event.message.announce?.jobId === OTHER && !name.startsWith('away')) return
    if (heldUp === undefined || !name.startsWith('w') || event.kind !== 'task-done') handle(name, event)
    else heldUp.push(() => handle(name, event))
  }
  if (away > 0) {
    addHosts(net, 'away', away, { taskMs: id => (id === ID ? 1000 : 20_000) })
    net.quiet(500)
    net.submit(simulatedJob(OTHER, { ...CONFIG, replicas: 1 }, BUDGET), away)
    net.quiet(500)
  }
  const attacker = { slots: 1, coalition: 'x' }
  net.addWorker('x0', { ...attacker, taskMs: () => (heldUp === undefined ? 1000 : 50), network: 'x0', lies: forges })
  const accomplice = { ...attacker, taskMs: 1000, slots: away > 0 ? 2 : 8 }
  for (let i = 1; i <= accomplices; i++)
    net.addWorker(`x${i}`, { ...accomplice, network: `x${i}`, lies: ({ chunk }) => forged.has(chunk) })
  addHosts(net, 'w', 9 - accomplices - away, { taskMs: 1000 })
  proveAll(net, record)
  net.quiet(500)
  net.submit(record, chunks)
  net.quiet(1500)
  const waiting: (() => void)[] = (heldUp = [])
  net.run(200_000, () => [...forged].some(index => chunksOf()[index]?.attempts.some(({ isCheck }) => isCheck)))
  const isAudited = [...forged].some(index => chunksOf()[index]?.attempts.some(({ worker }) => /^x[1-9]/.test(worker)))
  heldUp = undefined
  for (const finish of waiting) finish()
  net.run(200_000, () => record.endedAt !== undefined)
  return [record.state, isAudited, net.wrong(ID).length]
}

// With these seeds a forgery is drawn for an audit, which then goes to an accomplice.
it.each([
  ['until their accomplice has the check', 1, {}],
  ['for a single draw', 10, {}],
  ['beside those that work on another job', 8, { accomplices: 2, away: 4, chunks: 24 }]
])('accepts no wrong result when colluders keep honest hosts busy only %s', (_, seed, hosts) => {
  keepRegressionSeed()
  expect(runWithBusyVerifiers(seed, hosts)).toEqual(['COMPLETED', true, 0])
})

/** Whether a forgery near the end of a job is accepted, with two accomplices and `free` of seven honest verifiers. */
function isFinalForgeryAccepted(seed: number, free: number, busyWith: 'the liars' | 'another job'): boolean {
  const net = new SimulatedNetwork(seed, { platforms: [], unchecked: true })
  const record = simulatedJob(ID, { ...CONFIG, estimate: 1 }, BUDGET)
  const chunkOf = (index = -1) => net.coordinator.jobs.get(ID)?.chunks[index]
  let lie: number | undefined
  const forges = ({ chunk }: { chunk: number }): boolean =>
    chunk === (lie ??= chunkOf(chunk)?.attempts.length === 1 ? chunk : undefined)
  const handle = net.onWorker.bind(net)
  net.onWorker = (name, event) => {
    const isBusy = name.startsWith('busy')
    if (event.kind === 'message' && event.message.announce?.jobId === OTHER && !isBusy) return
    if (event.kind !== 'task-done' || !isBusy || lie === undefined) handle(name, event)
  }
  addHosts(net, 'busy', 7 - free, { taskMs: id => (id === ID ? 1000 : 500_000) })
  net.quiet(500)
  if (busyWith === 'another job') net.submit(simulatedJob(OTHER, { ...CONFIG, replicas: 1 }, BUDGET), 7 - free)
  net.quiet(500)
  addHosts(net, 'liar', 1, { taskMs: 1950, priceLevel: 500, coalition: 'x', lies: forges })
  addHosts(net, 'x', 2, { taskMs: 1000, coalition: 'x', lies: ({ chunk }) => chunk === lie })
  addHosts(net, 'free', free, { taskMs: 1000 })
  proveAll(net, record)
  net.quiet(500)
  net.submit(record, 6)
  net.run(20_000, () => chunkOf(lie)?.value !== undefined || chunkOf(lie)?.disputed === true)
  return net.wrong(ID).length > 0
}

it.each([
  ['the liars', 0],
  ['another job', 1]
] as const)('colluders get at most two draws when hosts without a lease are busy with %s', (busyWith, free) => {
  // One of the first two draws selects an accomplice in 5 of 12 jobs.
  expectRateAtMost(5 / 12, 80, seed => isFinalForgeryAccepted(seed, free, busyWith))
  keepRegressionSeed()
  const seeds = Array.from({ length: 24 }, (_, i) => i + 1)
  expect(seeds.filter(seed => isFinalForgeryAccepted(seed, free, busyWith)).length).toBeLessThanOrEqual(10)
})

it('finishing only a run that predates the check does not count as delivering', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const record = simulatedJob(ID, { ...CONFIG, estimate: 1 }, BUDGET)
  addHosts(net, 'w', 10, { taskMs: 1000 })
  net.quiet(100)
  net.submit(record, 1)
  const isChecked = ({ chunks: [chunk] }: Job): boolean => chunk?.attempts.some(({ isCheck }) => isCheck) === true
  net.run(20_000, isChecked)
  const job = net.coordinator.jobs.get(ID) as Job
  const all = [...net.coordinator.workers.values()]
  const isAmongFew = (deliveredAfterMs: number): boolean => {
    for (const { peer } of all) job.live.deliveredAt.set(peer, net.now + deliveredAfterMs)
    const chunk = { ...(job.chunks[0] as Chunk) }
    const ready = all.filter(({ peer }) => !chunk.attempts.some(({ worker }) => worker === peer)).slice(0, 1)
    for (let draw = 0; draw < 5; draw++) {
      delete chunk.drawn
      drawVerifier(new Turn(net.coordinator, net.now + 2000), job, chunk, all, ready)
    }
    return chunk.wasDrawnAmongFew === true
  }
  expect([isAmongFew(1000), isAmongFew(1900)]).toEqual([true, false])
})
