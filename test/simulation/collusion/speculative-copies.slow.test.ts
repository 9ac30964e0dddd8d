import { describe, expect, it } from 'vitest'
import type { CoordinatorEvent } from '../../../src/coordinator/events.ts'
import type { AttemptId } from '../../../src/model/task.ts'
import { appClass, newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import { keepRegressionSeed } from '../fresh-seeds.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { fileOf, success, type WorkerBehaviour } from '../simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const ATTACKER = { taskMs: 10, slots: 100, lies: true, coalition: 'x' }

/** Seven honest hosts and one that takes most chunks. All are proven, and the coordinator cannot run the app. */
function hoarded(taskMs: number, behaviour: WorkerBehaviour) {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const record = simulatedJob(ID, { replicas: undefined, taskTimeout: 600 }, 900_000_000_000n)
  const add = (name: string, how = behaviour): void => {
    const apps = { [appClass(record.spec.app)]: { passes: 20, at: net.now } }
    net.coordinator.reputations.set(name, { ...newWorkerReputation(name), passes: 20, apps })
    net.addWorker(name, { ...how, network: name })
  }
  add('x0')
  net.quiet(500)
  net.submit(record, 24)
  // By then it has leases but no results.
  net.run(15)
  for (let i = 0; i < 7; i++) add(`w${i}`, { taskMs, slots: 1 })
  const attemptsOf = (chunk: number) => net.coordinator.jobs.get(ID)?.chunks[chunk]?.attempts ?? []
  /** Number of colluders on a chunk, or 0 if an honest host also has it. */
  const alone = (chunk: number): number =>
    attemptsOf(chunk).every(({ worker }) => worker.startsWith('x')) ? attemptsOf(chunk).length : 0
  const refund = (peer: string, attempt: AttemptId): void => {
    const decline = { attempt, reason: { code: 'DISK_TOO_SMALL', text: '' } }
    net.onCoordinator({ kind: 'message', peer, message: { decline } })
  }
  return { net, record, add, alone, refund }
}

describe('colluders that stay idle for speculative copies get no wrong result accepted', () => {
  it('by revealing only when an accomplice has the copy', () => {
    const { net, record, add, alone, refund } = hoarded(1000, ATTACKER)
    const handle = net.onCoordinator.bind(net)
    const held = new Map<CoordinatorEvent & { kind: 'message' }, AttemptId>()
    net.onCoordinator = event => {
      if (event.kind === 'message' && event.peer.startsWith('x') && event.message.reveal?.attempt !== undefined)
        held.set(event, event.message.reveal.attempt)
      else handle(event)
    }
    net.run(1000)
    add('x1')
    let lies = 0
    for (let i = 0; i < 300 && record.endedAt === undefined; i++) {
      net.run(100)
      for (const [event, attempt] of held) {
        if (alone(attempt.chunk) === 1) continue
        held.delete(event)
        if (alone(attempt.chunk) === 0) refund(event.peer, attempt)
        else {
          lies++
          handle(event)
        }
      }
    }
    expect(lies).toBeGreaterThan(5)
    expect(net.wrong(ID)).toEqual([])
  })

  it('by waiting until three of them have a chunk to themselves', () => {
    const { net, add, alone } = hoarded(1000, { taskMs: 1e9, slots: 100 })
    net.run(1000)
    add('x1')
    net.run(8000)
    add('x2')
    net.run(2500)
    let lies = 0
    for (const name of ['x0', 'x1', 'x2'])
      for (const [key, { id }] of [...net.worker(name).attempts].filter(([, { id }]) => alone(id.chunk) === 3)) {
        const result = success([fileOf(id.chunk, true, 'x')], 1000, Buffer.alloc(32, id.chunk))
        net.onWorker(name, { kind: 'task-done', key, result, content: [] })
        lies++
      }
    net.run(10_000)
    expect(lies).toBeGreaterThan(5)
    expect(net.wrong(ID)).toEqual([])
  })

  it('by making honest audits look late with instant forgeries', () => {
    const { net, add } = hoarded(20_000, ATTACKER)
    net.run(1000)
    add('x1')
    net.run(15_000)
    expect(net.wrong(ID)).toEqual([])
  })
})

it('decides a result whose batch passed while the result checker awaited the files of a copy', () => {
  keepRegressionSeed()
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const manifest = { determinism: 'fuzzy', comparator: 'like.wasm' } as const
  const record = simulatedJob(ID, { replicas: undefined }, 900_000_000_000n, manifest)
  const apps = { [appClass(record.spec.app)]: { passes: 100, at: net.now } }
  net.coordinator.reputations.set('slow', { ...newWorkerReputation('slow'), passes: 100, apps })
  // its four long results form one batch
  net.addWorker('slow', { taskMs: 40_000, slots: 4 })
  net.quiet(500)
  net.submit(record, 4)
  net.run(100)
  net.addWorker('x', { taskMs: 1e9, slots: 4, withholds: true })
  // the copy ends just before the batch closes
  net.run(39_800)
  const handle = net.onCoordinator.bind(net)
  const held: CoordinatorEvent[] = []
  net.onCoordinator = event => {
    if (event.kind === 'results-stored' && event.unavailableAt.includes('x') && !event.stored) held.push(event)
    else handle(event)
  }
  const job = net.coordinator.jobs.get(ID)
  const [key = '', copy] = [...net.worker('x').attempts].find(([, { id }]) => !job?.chunks[id.chunk]?.audit) ?? []
  for (const [other, { id }] of [...net.worker('x').attempts]) {
    const files = [fileOf(id.chunk, id === copy?.id, 'x')]
    if (other === key || job?.chunks[id.chunk]?.audit !== undefined)
      net.onWorker('x', { kind: 'task-done', key: other, result: success(files, 1, Buffer.alloc(32)), content: [] })
  }
  net.addWorker('w', { taskMs: 100, slots: 4 })
  net.run(30_000)
  expect([held.length, job?.live.batches.size]).toEqual([1, 0])
  net.onCoordinator = handle
  for (const event of held) handle(event)
  net.run(120_000)
  expect(record.state).toBe('COMPLETED')
})

describe('three colluders that are the only proven hosts of ten', () => {
  function lies(passes: number, shunsOthers: boolean): readonly number[] {
    const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
    const record = simulatedJob(ID, { replicas: undefined }, 900_000_000_000n)
    const apps = { [appClass(record.spec.app)]: { passes, at: net.now } }
    const isSafe = ({ chunk }: { readonly chunk: number }): boolean =>
      net.coordinator.jobs.get(ID)?.chunks[chunk]?.attempts.every(({ worker }) => worker.startsWith('x')) === true
    for (const name of ['x0', 'x1', 'x2']) {
      net.coordinator.reputations.set(name, { ...newWorkerReputation(name), passes, apps })
      net.addWorker(name, { ...ATTACKER, slots: 4, lies: shunsOthers ? isSafe : true, network: name })
    }
    for (let i = 0; i < 7; i++) net.addWorker(`w${i}`, { taskMs: 200, slots: 1, network: `w${i}` })
    net.quiet(500)
    net.submit(record, 20)
    net.run(60_000)
    expect(record.state).toBe('COMPLETED')
    return net.wrong(ID)
  }

  it('do not audit each other', () => expect(lies(20, true)).toEqual([]))

  it('do not outweigh the seven that contradict them', () => expect(lies(200, false)).toEqual([]))
})
