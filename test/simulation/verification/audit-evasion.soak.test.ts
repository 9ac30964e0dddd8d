import { expect, it } from 'vitest'
import type { CoordinatorEvent } from '../../../src/coordinator/events.ts'
import { reason } from '../../../src/model/reasons.ts'
import { appClass, newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import { keepRegressionSeed } from '../fresh-seeds.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const OTHER = 'j-bbbbbbbbbbbbbbbb'

/** Two honest workers. They and the peers in `names` are proven. */
function provenPool(...names: readonly string[]) {
  const net = new SimulatedNetwork(1, { unchecked: true })
  const record = simulatedJob(ID, { replicas: undefined }, 90_000_000_000n)
  const apps = { [appClass(record.spec.app)]: { passes: 100, at: net.now } }
  for (const name of ['w0', 'w1', ...names])
    net.coordinator.reputations.set(name, { ...newWorkerReputation(name), passes: 100, apps })
  for (const name of ['w0', 'w1']) net.addWorker(name, { taskMs: id => (id === ID ? 2000 : 10), slots: 1 })
  return { net, record }
}

/** Makes a worker decline selected chunks of the first job. */
function declines(net: SimulatedNetwork, worker: string, wants: (chunk: number) => boolean): void {
  const handle = net.onWorker.bind(net)
  net.onWorker = (name, event) => {
    const attempt = event.kind === 'message' ? event.message.lease?.attempt : undefined
    if (name !== worker || attempt?.jobId !== ID || !wants(attempt.chunk)) return handle(name, event)
    const decline = { attempt, reason: reason('SPEC_INVALID', 'no') }
    net.onCoordinator({ kind: 'message', peer: name, message: { decline } })
  }
}

it('revokes a wrong result when a sibling key that declined its chunk is penalized', () => {
  keepRegressionSeed()
  const { net, record } = provenPool('first', 'next')
  net.addWorker('first', { taskMs: 2000, network: 'one', lies: ({ ran }) => ran === 3 })
  let lies = false
  net.addWorker('next', { taskMs: 2000, network: 'one', lies: ({ epoch }) => lies && epoch === 1 })
  declines(net, 'next', chunk => chunk < 20)
  net.quiet(500)
  net.submit(record, 160)
  net.run(25_000)
  net.onWorker('first', { kind: 'drain' })
  net.run(20_000)
  const [lie] = net.wrong(ID).map(index => net.coordinator.jobs.get(ID)?.chunks[index])
  expect(lie?.attempts.map(({ state }) => state)).toEqual(['DECLINED', 'VERIFIED'])
  lies = true
  net.run(600_000)
  expect(record.strikes).toBeGreaterThan(0)
  expect([record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
})

it('a strike in the job of a member does not let a malicious worker evade an audit', () => {
  keepRegressionSeed()
  const { net, record } = provenPool('liar')
  const lies = ({ ran }: { readonly ran: number }) => ran === 3 || ran > 20
  net.addWorker('liar', { taskMs: id => (id === ID ? 2000 : 10), slots: 1, network: 'one', asksForPay: true, lies })
  net.quiet(500)
  net.submit(record, 160)
  net.run(45_000)
  expect(net.wrong(ID).map(index => net.coordinator.jobs.get(ID)?.chunks[index]?.state)).toEqual(['DECIDED'])
  // Delay its wrong result in the other job until a batch is revealed whose audit waits for a busy worker.
  const handle = net.onCoordinator.bind(net)
  const held: CoordinatorEvent[] = []
  net.onCoordinator = event => {
    const isHeld = event.kind === 'message' && event.peer === 'liar' && event.message.reveal?.attempt?.jobId === OTHER
    if (isHeld) held.push(event)
    else handle(event)
  }
  net.onCoordinator({ kind: 'top-up', user: 'member', amount: 90_000_000_000n })
  const other = { ...simulatedJob(OTHER, { replicas: 3, priority: 5 }), user: 'member' }
  net.submit(other, 1)
  const chunks = net.coordinator.jobs.get(ID)?.chunks ?? []
  net.run(60_000, () =>
    chunks.some(
      ({ state, audit, attempts: [first] }) => state === 'ACTIVE' && audit !== undefined && first?.worker === 'liar'
    )
  )
  for (const event of held) handle(event)
  net.run(60_000, () => other.strikes > 0)
  Object.assign(net.workers.get('liar') ?? {}, { alive: false })
  net.onCoordinator({ kind: 'peer-down', peer: 'liar' })
  net.run(600_000)
  expect(other.strikes).toBe(1)
  expect([record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
})
