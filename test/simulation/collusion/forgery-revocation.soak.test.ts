import { expect, it } from 'vitest'
import { attemptsIn, holdersOf, openAttempts } from '../../../src/coordinator/attempt.ts'
import type { CoordinatorEvent, ResultsStored } from '../../../src/coordinator/events.ts'
import type { JobRecord } from '../../../src/coordinator/job-state.ts'
import type { AttemptId } from '../../../src/model/task.ts'
import { keepRegressionSeed } from '../fresh-seeds.ts'
import { ACCOMPLICES, declined, forgedResultHash, submitToAttackers } from '../accomplices.ts'
import { disconnectWorkers, proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const [ID, OTHER_ID] = ['j-aaaaaaaaaaaaaaaa', 'j-bbbbbbbbbbbbbbbb']
const WITH_COMPARATOR = { determinism: 'fuzzy', comparator: 'compare' } as const

const jobOf = (id: string, app = {}): JobRecord =>
  simulatedJob(id, { replicas: undefined, estimate: 1 }, 400_000_000_000n, app)

interface Attack {
  readonly record: JobRecord
  /** Number of proven keys on the malicious host. */
  readonly keys: number
  /** Wrong results per key. */
  readonly liesOfKey: number
  readonly asksForPay?: boolean
}

/**
 * The keys of one host in ten reveal wrong results simultaneously, outside any batch, and two accomplices confirm
 * those they are drawn to verify. Forged files are withheld while a comparator waits for them.
 */
function simultaneousForgeries({ record, keys, liesOfKey, asksForPay = false }: Attack): {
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
  // After the penalty a wrong result would need a second check, which would expose them.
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
    if (event.kind === 'results-stored' && event.value === forgedResultHash(event.chunk)) {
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
    const refund = (): void => handle(declined(peer, id))
    // Without a speculative copy it would be audited in a batch.
    if (isLiar(peer) && !copied.has(id.chunk)) refund()
    else if (!ACCOMPLICES.includes(peer) || !isCopy(id)) handle(event)
    else if (message.reveal !== undefined) refund()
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

/** Runs the job until the attackers have most chunks and their accomplices have speculative copies. */
function start(net: SimulatedNetwork, record: JobRecord, chunkCount: number): void {
  submitToAttackers(net, record, chunkCount)
  net.run(4000)
}

it.each([false, true])('revokes confirmed forgeries when sibling keys are penalized (paid: %s)', asksForPay => {
  keepRegressionSeed()
  const record = jobOf(ID)
  const { net, show } = simultaneousForgeries({ record, keys: 40, liesOfKey: 1, asksForPay })
  start(net, record, 50)
  show()
  net.run(500)
  expect(net.wrong(ID)).not.toEqual([])
  net.run(600_000)
  expect([record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
})

/** A job with some confirmed forgeries. The others are disputed and await their files. */
function withPendingForgeries(asksForPay: boolean, prepare: (net: SimulatedNetwork) => void = () => undefined) {
  keepRegressionSeed()
  const record = jobOf(ID, WITH_COMPARATOR)
  const { net, show } = simultaneousForgeries({ record, keys: 1, liesOfKey: 40, asksForPay })
  prepare(net)
  start(net, record, 50)
  // With fuzzy determinism, speculative copies start much later.
  net.run(29_000)
  show()
  net.run(10_000)
  expect(net.wrong(ID)).not.toEqual([])
  return { net, record }
}

it.each([false, true])(
  'revokes confirmed forgeries when their worker withholds files in another job (paid: %s)',
  asksForPay => {
    const { net } = withPendingForgeries(asksForPay)
    net.onCoordinator({ kind: 'peer-down', peer: 'liar0' })
    net.reconnect('liar0')
    disconnectWorkers(net, ACCOMPLICES)
    net.submit(jobOf(OTHER_ID, WITH_COMPARATOR), 20)
    net.run(60_000, () => net.coordinator.reputations.has('host one'))
    net.quiet(100)
    expect([net.coordinator.reputations.has('host one'), net.wrong(ID)]).toEqual([true, []])
  }
)

it('revokes confirmed forgeries when a sibling key is struck in another job', () => {
  const { net, record } = withPendingForgeries(false)
  disconnectWorkers(net, [...ACCOMPLICES, 'liar0'])
  net.addWorker('twin', { taskMs: 1000, slots: 1, network: 'one', lies: true })
  proveAll(net, record)
  net.quiet(100)
  net.submit(jobOf(OTHER_ID, WITH_COMPARATOR), 20)
  net.run(60_000, () => net.coordinator.reputations.has('host one'))
  expect([net.coordinator.reputations.has('host one'), net.wrong(ID)]).toEqual([true, []])
})

it('revokes confirmed forgeries when a sibling key gets the detectable ones recalled', () => {
  const files: CoordinatorEvent[] = []
  let isHeld = true
  const { net, record } = withPendingForgeries(false, net => {
    net.addWorker('twin', { taskMs: 1000, slots: 1, network: 'one', lies: true, garbles: true })
    const handle = net.onCoordinator.bind(net)
    const isOfTwin = ({ chunk, value }: ResultsStored): boolean =>
      holdersOf(net.coordinator.jobs.get(ID)?.chunks[chunk] ?? { attempts: [] }, value)[0]?.worker === 'twin'
    net.onCoordinator = event =>
      isHeld && event.kind === 'results-stored' && isOfTwin(event) ? void files.push(event) : handle(event)
  })
  // As if reset by a member's job, which must not affect this one.
  net.coordinator.reputations.delete('liar0')
  isHeld = false
  for (const event of files) net.onCoordinator(event)
  net.run(600_000)
  expect([record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
})

it('revokes confirmed forgeries on retry of a job that failed while files were withheld', () => {
  const { net, record } = withPendingForgeries(false)
  net.run(60_000)
  net.onCoordinator({ kind: 'step-failed', jobId: ID, error: { code: 'NS_E_JOB_TIMEOUT', message: 'too long' } })
  disconnectWorkers(net, ['liar0'])
  net.onCoordinator({ kind: 'retry', jobId: ID })
  net.run(600_000)
  expect([record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
})

it('revokes confirmed forgeries of a failed job when a sibling key is struck before the retry', () => {
  const { net, record } = withPendingForgeries(false)
  net.onCoordinator({ kind: 'step-failed', jobId: ID, error: { code: 'NS_E_JOB_TIMEOUT', message: 'too long' } })
  disconnectWorkers(net, [...ACCOMPLICES, 'liar0'])
  net.addWorker('twin', { taskMs: 1000, slots: 1, network: 'one', lies: true })
  proveAll(net, record)
  net.quiet(100)
  net.submit(jobOf(OTHER_ID, WITH_COMPARATOR), 20)
  net.run(600_000)
  net.onCoordinator({ kind: 'retry', jobId: ID })
  net.run(600_000)
  expect([record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
})
