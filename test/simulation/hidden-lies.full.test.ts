import { expect, it } from 'vitest'
import { attemptsIn, holdersOf, openAttempts } from '../../src/coordinator/attempt.ts'
import type { CoordinatorEvent, ResultsStored } from '../../src/coordinator/events.ts'
import type { JobRecord } from '../../src/coordinator/job-state.ts'
import type { AttemptId } from '../../src/model/task.ts'
import { ACCOMPLICES, declined, lieOf, submitToLiars } from './accomplices.ts'
import { cut, proveAll, simulatedJob } from './jobs.ts'
import { SimulatedNetwork } from './network.ts'

const [ID, OTHER_ID] = ['j-aaaaaaaaaaaaaaaa', 'j-bbbbbbbbbbbbbbbb']
const WITH_COMPARATOR = { determinism: 'fuzzy', comparator: 'compare' } as const

const jobOf = (id: string, app = {}): JobRecord =>
  simulatedJob(id, { replicas: undefined, estimate: 1 }, 400_000_000_000n, app)

interface Plot {
  readonly record: JobRecord
  /** proven keys of the lying host */
  readonly keys: number
  /** chunks on which each of them lies */
  readonly liesOfKey: number
  readonly asksForPay?: boolean
}

/**
 * As in paired-lies.test.ts: the keys of one host of ten show lies outside of any batch, all at once, and two
 * accomplices confirm those that they are drawn to check. Files of lies do not come while a comparator waits for them.
 */
function liesAtOnce({ record, keys, liesOfKey, asksForPay = false }: Plot): {
  net: SimulatedNetwork
  show: () => void
} {
  const net = new SimulatedNetwork(1, { unchecked: true })
  const chunkAt = (index: number) => net.coordinator.jobs.get(ID)?.chunks[index] ?? { attempts: [] }
  const isLiar = (worker: string): boolean => worker.startsWith('liar')
  const held = new Map<number, CoordinatorEvent>()
  const hasLie = ({ chunk }: { chunk: number }): boolean =>
    held.has(chunk) && openAttempts(chunkAt(chunk)).some(({ worker }) => isLiar(worker))
  for (let i = 0; i < 7; i++) net.addWorker(`w${i}`, { taskMs: 1000, slots: 1, network: `w${i}` })
  for (let i = 0; i < keys; i++)
    net.addWorker(`liar${i}`, { taskMs: 1000, slots: liesOfKey, network: 'one', coalition: 'x', lies: true })
  // later a lie would need a second check, which would find them out
  const lies = (task: { chunk: number }): boolean => hasLie(task) && !net.coordinator.reputations.has('host one')
  for (const name of ACCOMPLICES)
    net.addWorker(name, { taskMs: 50, slots: 256, network: name, coalition: 'x', lies, priceLevel: 4000 })
  proveAll(net, record)

  const handle = net.onCoordinator.bind(net)
  const isCopy = (id: AttemptId): boolean =>
    hasLie(id) && chunkAt(id.chunk).attempts.find(({ epoch }) => epoch === id.epoch)?.isCheck !== true
  const copied = new Map<number, CoordinatorEvent>()
  let isShown = false
  net.onCoordinator = event => {
    if (event.kind === 'results-stored' && event.value === lieOf(event.chunk)) {
      if (event.jobId !== ID) return handle({ ...event, stored: false, unavailableAt: ['liar0'] })
      if (attemptsIn(chunkAt(event.chunk), 'VERIFIED').length === 0) return
    }
    if (event.kind !== 'message') return handle(event)
    const { peer, message } = event
    const id = (message.commit ?? message.reveal)?.attempt
    if (id?.jobId !== ID) return handle(event)
    if (isLiar(peer) && message.commit !== undefined && !isShown) {
      held.set(id.chunk, event)
      return handle({ ...event, message: { drain: {} } })
    }
    const giveBack = (): void => handle(declined(peer, id))
    // without a copy it would be audited in a batch
    if (isLiar(peer) && !copied.has(id.chunk)) giveBack()
    else if (!ACCOMPLICES.includes(peer) || !isCopy(id)) handle(event)
    else if (message.reveal !== undefined) giveBack()
    else if (isShown) handle(event)
    else copied.set(id.chunk, event)
    if (asksForPay) handle({ ...event, message: { settleRequest: {} } })
  }
  const show = (): void => {
    isShown = true
    for (const [chunk, commit] of copied) for (const event of [commit, held.get(chunk) ?? commit]) handle(event)
  }
  return { net, show }
}

/** Runs the job until the liars have most chunks, and their accomplices copies of them. */
function start(net: SimulatedNetwork, record: JobRecord, chunkCount: number): void {
  submitToLiars(net, record, chunkCount)
  net.run(4000)
}

it.each([false, true])('confirmed lies of lucky keys go when others of their host are caught, paid: %s', asksForPay => {
  const record = jobOf(ID)
  const { net, show } = liesAtOnce({ record, keys: 40, liesOfKey: 1, asksForPay })
  start(net, record, 50)
  show()
  net.run(500)
  expect(net.wrong(ID)).not.toEqual([])
  net.run(600_000)
  expect([record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
})

/** A job with confirmed lies. The others are contradicted, and wait for their files. */
function withWaitingLies(asksForPay: boolean, prepare: (net: SimulatedNetwork) => void = () => undefined) {
  const record = jobOf(ID, WITH_COMPARATOR)
  const { net, show } = liesAtOnce({ record, keys: 1, liesOfKey: 40, asksForPay })
  prepare(net)
  start(net, record, 50)
  // where right results may differ, copies come much later
  net.run(29_000)
  show()
  net.run(10_000)
  expect(net.wrong(ID)).not.toEqual([])
  return { net, record }
}

it.each([false, true])('confirmed lies go when their worker keeps files back in another job, paid: %s', asksForPay => {
  const { net } = withWaitingLies(asksForPay)
  net.onCoordinator({ kind: 'peer-down', peer: 'liar0' })
  net.reconnect('liar0')
  cut(net, ACCOMPLICES)
  net.submit(jobOf(OTHER_ID, WITH_COMPARATOR), 20)
  net.run(60_000, () => net.coordinator.reputations.has('host one'))
  net.quiet(100)
  expect([net.coordinator.reputations.has('host one'), net.wrong(ID)]).toEqual([true, []])
})

it('confirmed lies go when another key of their host is struck in another job', () => {
  const { net, record } = withWaitingLies(false)
  cut(net, [...ACCOMPLICES, 'liar0'])
  net.addWorker('twin', { taskMs: 1000, slots: 1, network: 'one', lies: true })
  proveAll(net, record)
  net.quiet(100)
  net.submit(jobOf(OTHER_ID, WITH_COMPARATOR), 20)
  net.run(60_000, () => net.coordinator.reputations.has('host one'))
  expect([net.coordinator.reputations.has('host one'), net.wrong(ID)]).toEqual([true, []])
})

it('confirmed lies go when another key has those recalled that would be found', () => {
  const files: CoordinatorEvent[] = []
  let isHeld = true
  const { net, record } = withWaitingLies(false, net => {
    net.addWorker('twin', { taskMs: 1000, slots: 1, network: 'one', lies: true, garbles: true })
    const handle = net.onCoordinator.bind(net)
    const isOfTwin = ({ chunk, value }: ResultsStored): boolean =>
      holdersOf(net.coordinator.jobs.get(ID)?.chunks[chunk] ?? { attempts: [] }, value)[0]?.worker === 'twin'
    net.onCoordinator = event =>
      isHeld && event.kind === 'results-stored' && isOfTwin(event) ? void files.push(event) : handle(event)
  })
  // as by a job of a member, which has no say in this one
  net.coordinator.reputations.delete('liar0')
  isHeld = false
  for (const event of files) net.onCoordinator(event)
  net.run(600_000)
  expect([record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
})

it('confirmed lies go from a job that fails while the files of other lies are owed, and is retried', () => {
  const { net, record } = withWaitingLies(false)
  net.run(60_000)
  net.onCoordinator({ kind: 'step-failed', jobId: ID, error: { code: 'NS_E_JOB_TIMEOUT', message: 'too long' } })
  cut(net, ['liar0'])
  net.onCoordinator({ kind: 'retry', jobId: ID })
  net.run(600_000)
  expect([record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
})

it('confirmed lies go from a job that has failed when another key of their host is struck before its retry', () => {
  const { net, record } = withWaitingLies(false)
  net.onCoordinator({ kind: 'step-failed', jobId: ID, error: { code: 'NS_E_JOB_TIMEOUT', message: 'too long' } })
  cut(net, [...ACCOMPLICES, 'liar0'])
  net.addWorker('twin', { taskMs: 1000, slots: 1, network: 'one', lies: true })
  proveAll(net, record)
  net.quiet(100)
  net.submit(jobOf(OTHER_ID, WITH_COMPARATOR), 20)
  net.run(600_000)
  net.onCoordinator({ kind: 'retry', jobId: ID })
  net.run(600_000)
  expect([record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
})
