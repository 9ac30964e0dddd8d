import { openAttempts, revealedAttempts } from '../../src/coordinator/attempt.ts'
import type { CoordinatorEvent } from '../../src/coordinator/events.ts'
import type { Chunk } from '../../src/coordinator/job-state.ts'
import type { AttemptId } from '../../src/model/task.ts'
import { appClass, newWorkerReputation } from '../../src/verification/worker-reputation.ts'
import { declined } from './accomplices.ts'
import { disconnectWorkers, proveAll, simulatedJob } from './jobs.ts'
import { SimulatedNetwork } from './network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const TASK_MS = 5000

interface Attack {
  readonly seed: number
  readonly chunkCount: number
  readonly hosts: number
  readonly keysOfHost: number
}

/**
 * Sybil attack by 30% of hosts. Each has a proven key that stalls chunks until the coalition's unproven keys get them.
 * Those reveal a wrong result if no honest worker has the chunk, hope for accomplices as verifiers, and leave.
 * @returns the number of chunks attempted and the number with an accepted wrong result
 */
export function throwawayKeys({ seed, chunkCount, hosts, keysOfHost }: Attack) {
  const net = new SimulatedNetwork(seed, { unchecked: true, platforms: [] })
  const record = simulatedJob(ID, { replicas: undefined, estimate: TASK_MS / 1000, taskTimeout: 600 }, 900_000_000_000n)
  const chunkAt = (index: number) => net.coordinator.jobs.get(ID)?.chunks[index] as Chunk
  const attackers = Array.from({ length: 0.3 * hosts }, (_, i) => `x${i}`)
  const isKey = (worker: string): boolean => worker.startsWith('key')
  const quick = { taskMs: 50, claimsMs: TASK_MS, coalition: 'x' }
  const slots = Math.floor((0.8 * chunkCount) / attackers.length)
  // A proven key risks nothing by supplying the last check that a forgery needs.
  const isSure = ({ chunk }: { chunk: number }): boolean => {
    const shown = revealedAttempts(chunkAt(chunk))
    return shown.some(({ isCheck }) => isCheck) && shown.every(({ worker }) => isKey(worker))
  }
  for (const network of attackers) net.addWorker(network, { ...quick, slots, network, lies: isSure })
  for (let i = attackers.length; i < hosts; i++) net.addWorker(`w${i}`, { taskMs: TASK_MS, slots: 1, network: `w${i}` })
  proveAll(net, record)
  // Without a few passes, three agreeing keys would not be credible.
  const apps = { [appClass(record.spec.app)]: { passes: 2, at: net.now } }
  for (const network of attackers)
    for (let i = 0; i < keysOfHost; i++) {
      const name = `key ${i} ${network}`
      net.addWorker(name, { ...quick, slots: 1, network, lies: true })
      net.coordinator.reputations.set(name, { ...newWorkerReputation(name), apps })
    }

  const handle = net.onCoordinator.bind(net)
  const held = new Map<string, CoordinatorEvent>()
  const tries = new Set<number>()
  const refund = (peer: string, attempt: AttemptId): void => {
    handle(declined(peer, attempt))
    net.deliver(peer, { recall: { attempt, reason: { code: 'SUPERSEDED', text: '' } } })
  }
  let revealAt = Infinity
  net.onCoordinator = event => {
    if (event.kind === 'tick' && net.now >= revealAt) {
      for (const commit of held.values()) handle(commit)
      held.clear()
    }
    if (event.kind !== 'message' || event.peer.startsWith('w')) return handle(event)
    const { peer, message } = event
    const id = (message.commit ?? message.reveal)?.attempt
    const open = id === undefined ? [] : openAttempts(chunkAt(id.chunk))
    const attempt = open.find(({ epoch }) => epoch === id?.epoch)
    if (id === undefined || attempt === undefined) return handle(event)
    const isOurs = open.every(({ worker }) => !worker.startsWith('w'))
    const hasKey = open.some(({ worker }) => isKey(worker))
    if (isKey(peer) && !isOurs) return refund(peer, id)
    if (!isKey(peer) && hasKey && net.now >= revealAt && !isSure(id)) return refund(peer, id)
    if (message.commit !== undefined && attempt.isCheck !== true && net.now < revealAt) {
      // By then checks are no longer reserved for proven workers.
      if (isKey(peer) && revealAt === Infinity) revealAt = net.now + 3 * TASK_MS
      return void held.set(`${id.chunk}/${id.epoch}`, event)
    }
    handle(event)
    if (!isKey(peer) || !revealedAttempts(chunkAt(id.chunk)).some(({ worker }) => worker === peer)) return
    tries.add(id.chunk)
    disconnectWorkers(net, [peer])
  }
  net.quiet(300)
  net.submit(record, chunkCount)
  net.run(12 * TASK_MS, () => net.now > revealAt + 2 * TASK_MS)
  revealAt = Math.min(revealAt, net.now)
  // so many keys make the simulation slow
  disconnectWorkers(net, [...net.workers.keys()].filter(isKey))
  net.run(1_500_000)
  return { net, record, tries: tries.size, wrong: net.wrong(ID).length }
}

/**
 * Sybil attack while no host is proven. Attackers decline every chunk shared with an honest worker. Each key reveals
 * one wrong result, stays to serve its files, and is replaced by a new key.
 */
export function attackUnprovenPool({ seed, chunkCount, hosts, keysOfHost }: Attack) {
  const net = new SimulatedNetwork(seed, { unchecked: true, platforms: [] })
  const record = simulatedJob(ID, { replicas: undefined, estimate: TASK_MS / 1000, taskTimeout: 600 }, 900_000_000_000n)
  const attackers = Math.floor(0.3 * hosts)
  const addKey = (network?: string): void => {
    const lying = { taskMs: 50, claimsMs: TASK_MS, coalition: 'x', lies: true }
    net.addWorker(`key${net.workers.size}`, { ...lying, slots: 1, network })
  }
  for (let i = 0; i < attackers * keysOfHost; i++) addKey(`x${i % attackers}`)
  for (let i = attackers; i < hosts; i++) net.addWorker(`w${i}`, { taskMs: TASK_MS, slots: 1, network: `w${i}` })
  const handle = net.onCoordinator.bind(net)
  const chunkOfKey = new Map<string, number>()
  net.onCoordinator = event => {
    if (event.kind !== 'message' || event.peer.startsWith('w')) return handle(event)
    const { peer, message } = event
    const id = (message.commit ?? message.reveal)?.attempt
    if (id === undefined || chunkOfKey.get(peer) === id.chunk) return handle(event)
    const open = openAttempts(net.coordinator.jobs.get(ID)?.chunks[id.chunk] as Chunk)
    if (chunkOfKey.has(peer) || open.some(({ worker }) => worker.startsWith('w'))) {
      handle(declined(peer, id))
      return net.deliver(peer, { recall: { attempt: id, reason: { code: 'SUPERSEDED', text: '' } } })
    }
    handle(event)
    if (message.reveal === undefined) return
    chunkOfKey.set(peer, id.chunk)
    handle({ ...event, message: { drain: {} } })
    addKey(net.coordinator.workers.get(peer)?.network)
  }
  net.quiet(300)
  net.submit(record, chunkCount)
  net.run(1_500_000)
  return { record, tries: new Set(chunkOfKey.values()).size, wrong: net.wrong(ID).length }
}
