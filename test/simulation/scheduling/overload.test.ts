import { describe, expect, it } from 'vitest'
import type { CoordinatorEvent } from '../../../src/coordinator/events.ts'
import type { Job } from '../../../src/coordinator/job-state.ts'
import type { Message } from '../../../src/protocol/control.ts'
import { checkBooks } from '../channels.ts'
import { simulatedJob } from '../jobs.ts'
import { addPool } from '../large-pool.ts'
import { SimulatedNetwork } from '../network.ts'
import { auditIndexes } from '../world/index-audit.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const WORKERS = 34
const CHUNKS = 68

/** Starts a job. The selected messages from workers arrive only on `release`. */
function start(isHeld: (message: Message, peer: string) => boolean, kind: 'own' | 'untrusted' = 'own', size = WORKERS) {
  const net = new SimulatedNetwork(1, { unchecked: true })
  addPool(net, size, kind, 100)
  const deliver = net.onCoordinator.bind(net)
  const held: CoordinatorEvent[] = []
  net.onCoordinator = event => {
    if (event.kind === 'message' && isHeld(event.message, event.peer)) held.push(event)
    else deliver(event)
  }
  net.submit(simulatedJob(ID, { replicas: 1 }), CHUNKS)
  const release = (): void => {
    for (const event of held.splice(0)) deliver(event)
  }
  return { net, job: net.coordinator.jobs.get(ID) as Job, held, release }
}

const isBid = ({ bid }: Message): boolean => bid !== undefined

describe('late bids', () => {
  it('of own workers in a large pool run the job, without another announcement', () => {
    const { net, job, held, release } = start(isBid)
    net.quiet(9000)
    expect(held).toHaveLength(WORKERS)
    release()
    auditIndexes(net.coordinator)
    net.run(1000)
    expect(job.record).toMatchObject({ state: 'COMPLETED', executions: CHUNKS })
    checkBooks(net.coordinator, net.workers.values())
  })

  it.each([
    ['untrusted', WORKERS],
    ['own', 3]
  ] as const)('of %s workers in a pool of %i are rejected', (kind, size) => {
    const { net, job, release } = start(isBid, kind, size)
    net.quiet(3000)
    release()
    expect(job.live.awards.size).toBe(0)
  })

  it('are rejected from workers that were dismissed or disowned meanwhile', () => {
    const { net, job, release } = start(isBid)
    net.quiet(3000)
    net.onCoordinator({ kind: 'dismiss', peer: 'w0', isDismissed: true })
    net.onCoordinator({ kind: 'own-machine', peer: 'w1', isOwn: false })
    release()
    expect([...net.workers.keys()].filter(peer => !job.live.awards.has(peer))).toEqual(['w0', 'w1'])
  })

  it('are requested again after a reconnect or a timeout', () => {
    const { net, held } = start(isBid)
    net.quiet(3000)
    held.length = 0
    net.reconnect('w0')
    net.quiet(6000)
    expect(held).toMatchObject([{ peer: 'w0' }])
    net.quiet(23_000)
    expect(held).toHaveLength(WORKERS)
  })
})

describe('heartbeats during a job', () => {
  it.each([
    ['own', WORKERS, 7000],
    ['own', 3, 3000],
    ['untrusted', WORKERS, 3000]
  ] as const)('of %s workers in a pool of %i are %i ms apart, and keep the leases', (kind, size, intervalMs) => {
    const net = new SimulatedNetwork(1, { unchecked: true })
    addPool(net, size, kind, 50_000)
    const deliver = net.onCoordinator.bind(net)
    const lastAt = new Map<string, number>()
    const intervals = new Map<string, number>()
    net.onCoordinator = event => {
      if (event.kind === 'message' && event.message.heartbeat?.live.length) {
        const { sentAtMs } = event.message.heartbeat
        intervals.set(event.peer, sentAtMs - (lastAt.get(event.peer) ?? 0))
        lastAt.set(event.peer, sentAtMs)
      }
      deliver(event)
    }
    net.submit(simulatedJob(ID, { replicas: 1, estimate: 50 }), size)
    net.quiet(32_000)
    expect(new Set(intervals.values())).toEqual(new Set([intervalMs]))
    expect(net.coordinator.jobs.get(ID)?.live.expiries.size).toBe(0)
  })
})

describe('silent own workers in a large pool', () => {
  it('cause no reruns when most are delayed', () => {
    const { net, job, release } = start((message, peer) => !isBid(message) && peer !== 'w0')
    net.quiet(20_000)
    release()
    net.run(1000)
    expect(job.record).toMatchObject({ state: 'COMPLETED', executions: CHUNKS })
  })

  it('get speculative copies when few are', () => {
    const { net, job } = start((message, peer) => !isBid(message) && peer === 'w0')
    net.run(5000)
    expect(job.record.verified).toBe(CHUNKS)
  })

  it('lose their leases eventually, and sooner when disconnected', () => {
    const { net, job } = start(message => !isBid(message))
    net.quiet(1000)
    net.onCoordinator({ kind: 'peer-down', peer: 'w0' })
    net.quiet(11_000)
    expect([...job.live.expiries.keys()]).toEqual(['w0'])
    net.quiet(20_000)
    expect(job.live.expiries.size).toBe(WORKERS)
  })
})
