import { expect, it } from 'vitest'
import type { JobRecord } from '../../../src/coordinator/job-state.ts'
import { newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import { disconnectWorkers, proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const ATTACKERS = ['x0', 'x1']
const HONEST = ['w0', 'w1', 'w2', 'w3', 'w4', 'w5']

/**
 * Eight proven hosts and no reference runs. Two forge results once `haveBegun` is set.
 * @param busyMs queueing delay at the honest hosts from then on
 */
function pool(busyMs = 0) {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const liars = { haveBegun: false }
  const attacker = {
    taskMs: () => (liars.haveBegun ? 10 : 2000),
    lies: () => liars.haveBegun,
    slots: 1,
    coalition: 'x'
  }
  for (const name of ATTACKERS) net.addWorker(name, { ...attacker, network: name })
  const honest = { taskMs: () => (liars.haveBegun ? busyMs : 0) + 2000, claimsMs: 2000, slots: 1 }
  for (const name of HONEST) net.addWorker(name, { ...honest, network: name })
  proveAll(net)
  net.quiet(100)
  const submit = (chunks: number, id = ID): JobRecord => {
    const record = simulatedJob(id, { replicas: undefined, estimate: 2 }, 50_000_000_000n)
    net.submit(record, chunks)
    return record
  }
  return { net, liars, submit }
}

it.each(['runs already', 'comes meanwhile'])(
  'colluders that reconnect first after an outage cannot verify each other in a job that %s',
  when => {
    const { net, liars, submit } = pool()
    const first = when === 'runs already' ? submit(40) : submit(1, 'j-bbbbbbbbbbbbbbbb')
    net.quiet(first.id === ID ? 1000 : 6000)
    const bringBack = disconnectWorkers(net, [...ATTACKERS, ...HONEST])
    const record = first.id === ID ? first : submit(40)
    net.quiet(60_000)
    liars.haveBegun = true
    bringBack(ATTACKERS)
    net.quiet(25_000)
    const waitedFor = record.reason?.code
    bringBack(HONEST)
    net.run(600_000)
    expect([record.state, net.wrong(ID).length, waitedFor]).toEqual(['COMPLETED', 0, 'TOO_FEW_WORKERS'])
  }
)

it('colluders cannot verify each other when all honest bids miss a round', () => {
  const { net, liars, submit } = pool()
  const handle = net.onCoordinator.bind(net)
  net.onCoordinator = event => {
    if (event.kind !== 'message' || event.message.bid?.round !== 1 || ATTACKERS.includes(event.peer)) handle(event)
  }
  liars.haveBegun = true
  const record = submit(40)
  net.run(600_000)
  expect([record.state, net.wrong(ID).length]).toEqual(['COMPLETED', 0])
})

it('colluders gain nothing while another coordinator keeps honest hosts busy', () => {
  const { net, liars, submit } = pool(80_000)
  const record = submit(60)
  net.quiet(1000)
  // As in mid-job, every host has a known chunk duration.
  for (const host of net.workers.keys()) net.coordinator.jobs.get(ID)?.live.hostMs.set(host, 1000)
  liars.haveBegun = true
  net.quiet(75_000)
  // The first draw still selects the accomplice at the usual rate.
  expect(net.wrong(ID).length).toBeLessThan(4)
  liars.haveBegun = false
  net.run(600_000)
  expect([record.state, net.wrong(ID).length]).toEqual(['COMPLETED', 0])
})

it('a job continues on the remaining hosts if the others never return', () => {
  const { net, submit } = pool()
  const record = submit(20)
  net.quiet(1000)
  disconnectWorkers(net, HONEST)
  net.run(90_000)
  expect(record.state).toEqual('COMPLETED')
})

it('half of the hosts cannot stall a job repeatedly by leaving', () => {
  const { net, submit } = pool()
  const untrustedPeers = HONEST.slice(2)
  const record = submit(200)
  for (let visit = 0; visit < 5; visit++) {
    net.run(1500)
    const bringBack = disconnectWorkers(net, untrustedPeers)
    net.run(34_000)
    if (visit > 0) expect(record.reason?.code).toBeUndefined()
    bringBack(untrustedPeers)
  }
  expect(record.state).toEqual('COMPLETED')
})

it('own workers do not wait for missing untrusted hosts', () => {
  const { net, submit } = pool()
  const own = ['laptop', 'desktop', 'server', 'spare']
  for (const peer of own) {
    net.addWorker(peer, { taskMs: 2000, slots: 1 })
    net.onCoordinator({ kind: 'own-machine', peer, isOwn: true })
    // After a strike they verify each other.
    net.coordinator.reputations.set(peer, { ...newWorkerReputation(peer), strikes: [net.now] })
  }
  const record = submit(20)
  net.quiet(1000)
  disconnectWorkers(net, [...ATTACKERS, ...HONEST])
  net.run(300_000)
  expect([record.state, record.reason?.text]).toEqual(['COMPLETED', undefined])
})

/** 18 hosts each let a lease expire but stay connected. Seven others deliver. */
function withSilentHosts(bidAgain: boolean) {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  const silent = { taskMs: 3_600_000, slots: 1, isSilent: () => true }
  for (let i = 0; i < 18; i++) net.addWorker(`s${i}`, { ...silent, network: `s${i}` })
  const handle = net.onCoordinator.bind(net)
  net.onCoordinator = event => {
    const isLaterBid = event.kind === 'message' && event.peer.startsWith('s') && (event.message.bid?.round ?? 0) > 1
    if (bidAgain || !isLaterBid) handle(event)
  }
  net.quiet(100)
  const record = simulatedJob(ID, { replicas: undefined, estimate: 2 }, 50_000_000_000n)
  net.submit(record, 18)
  net.quiet(5000)
  for (let i = 0; i < 7; i++) net.addWorker(`w${i}`, { taskMs: 2000, slots: 1, network: `w${i}` })
  return { net, record }
}

it('does not wait for hosts that delivered nothing and stopped bidding', () => {
  const { net, record } = withSilentHosts(false)
  net.run(300_000)
  expect(record.state).toEqual('COMPLETED')
})

it('reports LEASES_EXPIRED and fails no chunk while silent hosts keep bidding', () => {
  const { net, record } = withSilentHosts(true)
  net.run(300_000, () => record.failed > 0 || record.reason?.code === 'LEASES_EXPIRED')
  expect([record.failed, record.reason?.code]).toEqual([0, 'LEASES_EXPIRED'])
})
