import { expect, it } from 'vitest'
import { handleCoordinatorEvent } from '../../../src/coordinator/coordinator.ts'
import type { Job } from '../../../src/coordinator/job-state.ts'
import { CHUNKS } from '../../../src/coordinator/tables.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import type { Message, Offer } from '../../../src/protocol/control.ts'
import { SAMPLES } from '../../network/support/samples.ts'
import { HAS_FRESH_SEED } from '../fresh-seeds.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const LONG = 'a'.repeat(2000)
const OFFER = {
  ...(SAMPLES.find(({ offer }) => offer !== undefined)?.offer as Offer),
  slotsTotal: 256,
  memoryMiB: 8192,
  validForMs: 600_000,
  freeFor: 0
}

/** Connects an untrusted worker on its own host that reports every chunk as failed. */
function addFailing(net: SimulatedNetwork, peer: string): void {
  const onWorker = net.onWorker.bind(net)
  const say = (message: Message): void => net.onCoordinator({ kind: 'message', peer, message })
  const failure = { failureClass: 'app', reason: { code: 'APP_FAILED', text: LONG }, exitCode: 1, stderrTail: '' }
  net.onWorker = (name, event) => {
    if (name !== peer || event.kind !== 'message') return onWorker(name, event)
    const { announce, lease } = event.message
    if (announce !== undefined) say({ bid: { ...announce, price: 1n, slots: 16, validForMs: 60_000 } })
    if (lease !== undefined) say({ failed: { attempt: lease.attempt, ...failure } })
  }
  net.onCoordinator({ kind: 'peer-up', peer, role: 'worker', network: `host of ${peer}` })
  say({ offer: OFFER })
}

function attemptsInMemory({ coordinator }: SimulatedNetwork): number {
  return [...coordinator.jobs.values()].flatMap(({ chunks }) => chunks.flatMap(({ attempts }) => attempts)).length
}

it('keeps all chunk errors but the first only in the database', () => {
  const net = new SimulatedNetwork(1, { platforms: [] })
  for (const peer of ['x', 'y']) addFailing(net, peer)
  net.submit(simulatedJob(ID, { replicas: 1 }), 20)
  net.run(20_000)
  const { record, chunks } = net.coordinator.jobs.get(ID) as Job
  expect(record.error?.message).toContain('20 of 20 chunks failed; chunk 0: APP_FAILED: aaa')
  expect(attemptsInMemory(net)).toBe(0)
  expect(chunks.filter(({ error }) => error !== undefined)).toEqual([])
  const stored = net.written().flatMap(({ key, value = '' }) => (key.startsWith('chunk/') ? CHUNKS.decode(value) : []))
  // the job gave up the others before their second try
  const retried = stored.find(
    ({ index, attempts }) => (HAS_FRESH_SEED ? index > 0 : index === 2) && attempts.length === 2
  )
  expect(retried).toMatchObject({ error: { message: `APP_FAILED: ${LONG}` } })
})

it('a failed job drops the attempts of its pending chunks', () => {
  const net = new SimulatedNetwork(1, { platforms: [] })
  addFailing(net, 'x')
  const record = simulatedJob(ID, { replicas: 1, jobTimeout: 3 })
  net.submit(record, 20)
  net.run(20_000)
  expect(record).toMatchObject({ state: 'FAILED', executions: 20 })
  expect(attemptsInMemory(net)).toBe(0)
})

it('bounds the chunks that two always-failing hosts queue for reference runs', () => {
  const net = new SimulatedNetwork(1, { unchecked: true })
  for (const peer of ['x', 'y']) addFailing(net, peer)
  const record = simulatedJob(ID, { replicas: 1 }, 10n ** 11n)
  net.submit(record, 1200)
  net.run(6000)
  expect(attemptsInMemory(net)).toBeLessThan(1600)
  net.addWorker('honest', { taskMs: 100, slots: 4, network: 'elsewhere' })
  net.run(3000)
  expect(net.ran.get('honest')).toBeGreaterThan(20)
})

it('bounds the failed attempts of one host across all jobs', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  addFailing(net, 'x')
  for (let i = 0; i < 10; i++) net.submit(simulatedJob(`j-${i}`, { replicas: 1 }), 1)
  net.quiet(500)
  // As if each job had many chunks.
  for (const chunk of [...net.coordinator.jobs.values()].flatMap(({ chunks }) => chunks))
    chunk.attempts = Array.from({ length: 410 }, () => chunk.attempts).flat()
  net.quiet(500)
  const record = simulatedJob(ID, { replicas: 1 })
  net.submit(record, 50)
  net.quiet(500)
  expect(record.executions).toBe(1)
})

it('truncates a long offer in explanations, which are rebuilt every turn', () => {
  const net = new SimulatedNetwork(1, { platforms: [] })
  const platforms = Array.from({ length: 64 }, () => 'a'.repeat(256))
  net.onCoordinator({ kind: 'peer-up', peer: 'x', role: 'worker' })
  net.onCoordinator({ kind: 'message', peer: 'x', message: { offer: { ...OFFER, platforms } } })
  net.submit(simulatedJob(ID), 1)
  expect(net.coordinator.jobs.get(ID)?.live.explanations.get('x')?.[0]?.text.length).toBeLessThan(400)
})

it('bounds the refusal text kept for untrusted workers, but not for trusted ones', () => {
  const net = new SimulatedNetwork(1, { platforms: [], trusted: ['x0'], unchecked: true })
  const { jobs } = net.coordinator
  for (let i = 0; i < 60; i++) net.submit(simulatedJob(`j-${i}`), 1)
  const turn = new Turn(net.coordinator, net.now)
  const message = { refusal: { reason: { code: 'BUSY', text: LONG } } }
  for (let i = 0; i < 200; i++) {
    handleCoordinatorEvent(turn, { kind: 'peer-up', peer: `x${i}`, role: 'worker' })
    handleCoordinatorEvent(turn, { kind: 'message', peer: `x${i}`, message })
  }
  net.onCoordinator({ kind: 'tick' })
  const kept = [...jobs.values()].flatMap(({ live }) => [...live.explanations.values()].flat())
  expect(kept.filter(({ code }) => code === 'BUSY')).toHaveLength(60 * 200)
  expect(kept.reduce((sum, { text }) => sum + text.length, 0)).toBeLessThan(5_000_000)
  expect(jobs.get('j-0')?.live.explanations.get('x0')?.[0]?.text).toBe(LONG)
})

it('an ended job drops per-bidder state', () => {
  const net = new SimulatedNetwork(1)
  net.addWorker('x', { taskMs: 100_000, isSilent: () => true })
  net.submit(simulatedJob(ID, { replicas: 1 }), 1)
  net.run(15_000)
  const { outcomes, expiries } = (net.coordinator.jobs.get(ID) as Job).live
  expect([outcomes.size, expiries.size]).toEqual([1, 1])
  net.onCoordinator({ kind: 'abort', jobId: ID })
  const { live } = net.coordinator.jobs.get(ID) ?? expect.fail()
  expect([live.outcomes.size, live.expiries.size]).toEqual([0, 0])
})
