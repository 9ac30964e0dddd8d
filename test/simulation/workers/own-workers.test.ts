import { describe, expect, it } from 'vitest'
import type { CoordinatorEvent } from '../../../src/coordinator/events.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { strike } from '../../../src/coordinator/verification/pipeline/strikes.ts'
import { available, userAccount } from '../../../src/ledger/accounts.ts'
import { reason } from '../../../src/model/reasons.ts'
import { TRUSTED_AUDIT_RATE } from '../../../src/verification/audit-draw.ts'
import { newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import { expectRateAtMost, HAS_FRESH_SEED } from '../fresh-seeds.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const ADAPTIVE = { replicas: undefined }
const FAST = { taskMs: 50 }

function network(own: readonly string[], others: readonly string[] = [], erratic = false): SimulatedNetwork {
  const net = new SimulatedNetwork(1, { erratic: () => erratic })
  for (const name of [...own, ...others]) net.addWorker(name, FAST)
  net.quiet(100)
  for (const peer of own) net.onCoordinator({ kind: 'own-machine', peer, isOwn: true })
  return net
}

function availableBalance(net: SimulatedNetwork): bigint {
  return available(net.coordinator.ledger.account(userAccount('local')))
}

describe('own workers', () => {
  it('run each chunk once for free, with one in a hundred audited', () => {
    const net = network(['laptop', 'desktop'])
    const before = availableBalance(net)
    net.submit(simulatedJob(ID, ADAPTIVE, 0n), 250)
    net.run(600_000)
    const record = net.coordinator.jobs.get(ID)?.record
    expect(record).toMatchObject({ state: 'COMPLETED', disputes: 0 })
    expect(record?.executions).toBeLessThan(260)
    expect(record?.checks.audits).toBeGreaterThan(0)
    expect(availableBalance(net)).toBe(before)
    expect(record?.ownWork).toBeGreaterThan(0n)
    expect(net.earned('laptop') + net.earned('desktop')).toBe(record?.ownWork)
  })

  it('expose a forged speculative copy by a proven worker although they sign nothing', () => {
    const net = new SimulatedNetwork(1, { platforms: [] })
    let runs = 0
    net.addWorker('laptop', { taskMs: () => (runs++ === 0 ? 20_000 : 100), slots: 2 })
    net.quiet(100)
    net.onCoordinator({ kind: 'own-machine', peer: 'laptop', isOwn: true })
    net.submit(simulatedJob(ID, ADAPTIVE), 10)
    net.quiet(5000)
    const apps = { [net.coordinator.jobs.get(ID)?.appClass ?? '']: { passes: 20, at: net.now } }
    net.coordinator.reputations.set('liar', { ...newWorkerReputation('liar'), apps })
    net.addWorker('liar', { taskMs: 100, lies: true, network: 'one' })
    net.run(60_000)
    expect(net.wrong(ID)).toEqual([])
    expect(net.coordinator.jobs.get(ID)?.record.checks.audits).toBe(1)
    expect(net.coordinator.reputations.get('host one')?.strikes).toHaveLength(1)
  })

  it('get no strike for a nondeterministic app, which is reported', () => {
    const net = network(['laptop', 'desktop'], [], true)
    net.submit(simulatedJob(ID, ADAPTIVE, 0n), 250)
    net.run(600_000)
    const record = net.coordinator.jobs.get(ID)?.record
    expect(record).toMatchObject({ state: 'COMPLETED', strikes: 0 })
    expect(record?.nondeterministic).toBeDefined()
  })

  it('get no strike for differing from the reference run, which is reported', () => {
    const net = new SimulatedNetwork(1, { unchecked: true })
    net.addWorker('laptop', { taskMs: 10, bits: 'laptop' })
    net.onCoordinator({ kind: 'own-machine', peer: 'laptop', isOwn: true })
    const record = simulatedJob(ID, ADAPTIVE, 0n)
    net.submit(record, 250)
    net.run(600_000)
    expect([record.state, record.strikes, record.nondeterministic]).toEqual(['COMPLETED', 0, undefined])
    expect(record.checks.ownDiffered).toBeGreaterThan(0)
  })

  it.each([[[]], [['desktop']]])('have all their results computed again if one is wrong, beside %j', others => {
    // this often, none of the laptop's 300 or more results is audited
    expectRateAtMost((1 - TRUSTED_AUDIT_RATE) ** 300, 6, seed => {
      const net = new SimulatedNetwork(seed, { unchecked: true })
      net.addWorker('laptop', { taskMs: 100, slots: 1, lies: true })
      for (const name of others) net.addWorker(name, { taskMs: 400, slots: 1 })
      for (const peer of ['laptop', ...others]) net.onCoordinator({ kind: 'own-machine', peer, isOwn: true })
      const record = simulatedJob(ID, ADAPTIVE, 0n)
      net.submit(record, 400)
      net.run(3_600_000)
      expect(record).toMatchObject({ state: 'COMPLETED', strikes: 0 })
      if (seed === 1 && !HAS_FRESH_SEED) expect(record.contradicted).toEqual(['laptop'])
      if (record.contradicted === undefined) return true
      expect([record.contradicted, net.wrong(ID)]).toEqual([['laptop'], []])
      return false
    })
  })

  it('respect the parallelism limit', () => {
    const net = network(['laptop', 'desktop', 'server'])
    net.submit(simulatedJob(ID, { ...ADAPTIVE, parallel: 2 }), 40)
    let max = 0
    for (let i = 0; i < 2000; i++) {
      net.quiet(10)
      max = Math.max(max, net.coordinator.jobs.get(ID)?.active.size ?? 0)
    }
    expect(max).toBe(2)
    expect(net.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
  })

  it('get all work in own-only mode, with a reason for refusing others', () => {
    const net = new SimulatedNetwork(1, { ownOnly: true })
    for (const name of ['laptop', 'stranger']) net.addWorker(name, FAST)
    net.quiet(100)
    net.onCoordinator({ kind: 'own-machine', peer: 'laptop', isOwn: true, name: 'Laptop' })
    net.submit(simulatedJob(ID, ADAPTIVE), 60)
    net.run(600_000)
    expect(net.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
    expect(net.earned('laptop')).toBeGreaterThan(0n)
    expect(net.earned('stranger')).toBe(0n)
    net.onCoordinator({ kind: 'own-machine', peer: 'laptop', isOwn: false })
    net.submit(simulatedJob('j-bbbbbbbbbbbbbbbb', ADAPTIVE), 1)
    net.run(10_000)
    expect(net.coordinator.jobs.get('j-bbbbbbbbbbbbbbbb')?.record.reason?.text).toContain('nightshift join --new')
  })

  it('respect an explicit replica count', () => {
    const net = network(['laptop', 'desktop'])
    net.submit(simulatedJob(ID, { replicas: 2 }), 20)
    net.run(600_000)
    expect(net.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', executions: 40 })
  })

  it('work alongside paid untrusted workers and become untrusted on removal', () => {
    const net = network(['laptop'], ['stranger'])
    const before = availableBalance(net)
    net.submit(simulatedJob(ID, ADAPTIVE), 60)
    net.run(600_000)
    const record = net.coordinator.jobs.get(ID)?.record
    expect(net.earned('stranger')).toBeGreaterThan(0n)
    expect(before - availableBalance(net)).toBe(net.earned('stranger'))
    expect(record?.state).toBe('COMPLETED')
    net.onCoordinator({ kind: 'own-machine', peer: 'laptop', isOwn: false })
    net.submit(simulatedJob('j-bbbbbbbbbbbbbbbb', { trust: 'private' }), 1)
    net.run(10_000)
    expect(net.coordinator.jobs.get('j-bbbbbbbbbbbbbbbb')?.record.state).toBe('STALLED')
  })

  it('lose trust on removal, including for current leases', () => {
    const net = new SimulatedNetwork(1, { ownOnly: true })
    net.addWorker('thief', { taskMs: 5000, lies: true })
    net.quiet(100)
    net.onCoordinator({ kind: 'own-machine', peer: 'thief', isOwn: true })
    net.submit(simulatedJob(ID, ADAPTIVE), 5)
    net.quiet(3000)
    expect(net.coordinator.workers.get('thief')?.inFlight.size).toBeGreaterThan(0)
    net.onCoordinator({ kind: 'own-machine', peer: 'thief', isOwn: false })
    net.quiet(20_000)
    expect(net.coordinator.jobs.get(ID)?.record.verified).toBe(0)
    net.addWorker('laptop', FAST)
    net.onCoordinator({ kind: 'own-machine', peer: 'laptop', isOwn: true })
    net.run(60_000)
    expect(net.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
    expect(net.wrong(ID)).toEqual([])
  })

  it('lose unrevealed results on removal', () => {
    const net = new SimulatedNetwork(1, { ownOnly: true })
    net.addWorker('thief', { ...FAST, lies: true })
    net.quiet(100)
    net.onCoordinator({ kind: 'own-machine', peer: 'thief', isOwn: true })
    const handle = net.onCoordinator.bind(net)
    let keepsBack = true
    net.onCoordinator = event => {
      if (!keepsBack || event.kind !== 'message' || event.message.reveal === undefined) handle(event)
    }
    net.submit(simulatedJob(ID, ADAPTIVE), 5)
    net.quiet(20_000)
    expect(net.coordinator.jobs.get(ID)?.chunks[0]?.attempts).toMatchObject([{ state: 'COMMITTED' }])
    net.onCoordinator({ kind: 'own-machine', peer: 'thief', isOwn: false })
    keepsBack = false
    net.quiet(20_000)
    expect(net.wrong(ID)).toEqual([])
  })

  it.each(['taken out', 'struck'])('cannot overturn a decided chunk with a late result once %s', how => {
    const net = new SimulatedNetwork(1, { platforms: [] })
    net.addWorker('thief', { ...FAST, lies: true })
    net.quiet(100)
    net.onCoordinator({ kind: 'own-machine', peer: 'thief', isOwn: true })
    const handle = net.onCoordinator.bind(net)
    const withheld: CoordinatorEvent[] = []
    net.onCoordinator = event => {
      if (event.kind === 'message' && event.peer === 'thief' && event.message.reveal !== undefined) withheld.push(event)
      else handle(event)
    }
    net.submit(simulatedJob(ID, { replicas: 1 }), 20)
    net.quiet(5000)
    net.addWorker('honest', FAST)
    net.run(60_000, job => job.late.size > 0)
    expect(net.coordinator.jobs.get(ID)?.late.size).toBeGreaterThan(0)
    const incident = { at: net.now, worker: 'thief', jobId: ID, chunk: 19, epoch: 1, reason: reason('BAD_REVEAL', '') }
    if (how === 'struck') strike(new Turn(net.coordinator, net.now), incident)
    else net.onCoordinator({ kind: 'own-machine', peer: 'thief', isOwn: false })
    for (const event of withheld) handle(event)
    net.run(60_000)
    expect([net.coordinator.jobs.get(ID)?.record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
  })

  it('lose trust for their leases after a restart that no longer lists them', () => {
    const net = new SimulatedNetwork(1, { ownOnly: true })
    net.coordinator.ownMachines.add('thief')
    net.addWorker('thief', { taskMs: 5000, lies: true })
    net.submit(simulatedJob(ID, ADAPTIVE), 5)
    net.quiet(3000)
    expect(net.coordinator.workers.get('thief')?.inFlight.size).toBeGreaterThan(0)
    net.coordinator.ownMachines.clear()
    net.onCoordinator({ kind: 'start' })
    net.quiet(20_000)
    expect(net.wrong(ID)).toEqual([])
  })

  it('lose replicated leases after a restart that no longer lists them', () => {
    const net = new SimulatedNetwork(1, { ownOnly: true })
    for (const key of ['first', 'second']) {
      net.coordinator.ownMachines.add(key)
      net.addWorker(key, { taskMs: 5000, lies: true, coalition: 'thief', network: 'one' })
    }
    net.submit(simulatedJob(ID, { replicas: 2 }), 5)
    net.quiet(3000)
    expect(net.coordinator.jobs.get(ID)?.chunks[0]?.attempts).toHaveLength(2)
    net.coordinator.ownMachines.clear()
    net.onCoordinator({ kind: 'start' })
    net.quiet(20_000)
    expect(net.wrong(ID)).toEqual([])
  })

  it('lose an unrevealed result of a just-decided chunk on removal', () => {
    const net = new SimulatedNetwork(1, { platforms: [] })
    net.coordinator.ownMachines.add('thief')
    net.addWorker('thief', { taskMs: 50, lies: true })
    const handle = net.onCoordinator.bind(net)
    const withheld: Parameters<typeof handle>[0][] = []
    net.onCoordinator = event => {
      if (event.kind === 'message' && event.peer === 'thief' && event.message.reveal) withheld.push(event)
      else handle(event)
    }
    net.submit(simulatedJob(ID, { replicas: 1 }), 1)
    net.quiet(500)
    net.addWorker('honest', { taskMs: 5000, network: 'one' })
    net.run(50_000, job => job.late.size > 0)
    expect(net.coordinator.jobs.get(ID)?.late.size).toBe(1)
    handle({ kind: 'own-machine', peer: 'thief', isOwn: false })
    withheld.forEach(handle)
    net.quiet(20_000)
    expect(net.wrong(ID)).toEqual([])
  })

  it('lose results that are still uploading on removal', () => {
    const net = new SimulatedNetwork(1, { ownOnly: true })
    net.coordinator.ownMachines.add('thief').add('laptop')
    net.addWorker('thief', { ...FAST, lies: true, sendsMs: 30_000 })
    net.submit(simulatedJob(ID, ADAPTIVE), 5)
    net.quiet(5000)
    expect(net.coordinator.jobs.get(ID)?.chunks[0]?.attempts).toMatchObject([{ state: 'VERIFIED' }])
    net.onCoordinator({ kind: 'own-machine', peer: 'thief', isOwn: false })
    net.addWorker('laptop', FAST)
    net.run(60_000)
    expect(net.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
    expect(net.wrong(ID)).toEqual([])
  })

  it.each([ADAPTIVE, { replicas: 2 }])('lose a result awaiting comparison on removal: %o', config => {
    const net = new SimulatedNetwork(1, { ownOnly: true })
    net.coordinator.ownMachines.add('thief').add('laptop').add('desktop')
    net.addWorker('thief', { ...FAST, lies: true, sendsMs: 86_400_000 })
    const handle = net.onCoordinator.bind(net)
    const withheld: CoordinatorEvent[] = []
    net.onCoordinator = event => {
      const commit = event.kind === 'message' ? event.message.commit : undefined
      if (commit !== undefined && 'peer' in event && event.peer === 'thief') return void withheld.push(event)
      // It finishes at the same time as the speculative copy.
      if (commit?.attempt?.chunk === 0 && commit.attempt.epoch === 2) withheld.splice(0).forEach(handle)
      handle(event)
    }
    net.submit(simulatedJob(ID, config, 0n, { determinism: 'fuzzy', comparator: 'like.wasm' }), 10)
    net.quiet(1000)
    for (const name of ['laptop', 'desktop']) net.addWorker(name, FAST)
    net.run(60_000, job => job.live.resultChecksDue.size > 0)
    expect(net.coordinator.jobs.get(ID)?.live.resultChecksDue.size).toBeGreaterThan(0)
    net.onCoordinator({ kind: 'own-machine', peer: 'thief', isOwn: false })
    net.run(60_000)
    expect([net.coordinator.jobs.get(ID)?.record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
  })

  it('count as keys of one host after removal, without reconnecting', () => {
    const keys = ['first', 'second']
    const net = network([])
    for (const peer of keys) net.onCoordinator({ kind: 'own-machine', peer, isOwn: true })
    for (const peer of keys) net.addWorker(peer, { ...FAST, network: 'one host' })
    net.quiet(100)
    for (const peer of keys) net.onCoordinator({ kind: 'own-machine', peer, isOwn: false })
    net.submit(simulatedJob(ID, { replicas: 2 }), 1)
    net.run(10_000)
    expect(keys.filter(peer => net.earned(peer) > 0n)).not.toEqual(keys)
  })

  it('are the only workers awarded extra runs in a private job', () => {
    const net = network(['laptop'])
    net.addWorker('stranger', FAST)
    const handle = net.onCoordinator.bind(net)
    const refusal = { reason: reason('CREDIT_LIMIT', 'it waits for its pay'), extraPrice: 1n }
    net.onCoordinator = event => {
      if (event.kind !== 'message' || event.message.bid === undefined) return handle(event)
      const { jobId, round } = event.message.bid
      for (const peer of ['stranger', 'laptop'])
        handle({ ...event, peer, message: { noBid: { jobId, round, ...refusal } } })
    }
    net.submit(simulatedJob(ID, { ...ADAPTIVE, trust: 'private' }), 5)
    net.quiet(100)
    expect([...(net.coordinator.jobs.get(ID)?.live.extraAwards.keys() ?? [])]).toEqual(['laptop'])
  })

  it('lose their uncapped extra-run award on removal', () => {
    const net = network(['laptop'])
    const handle = net.onCoordinator.bind(net)
    const refusal = { reason: reason('CREDIT_LIMIT', 'it waits for its pay'), extraPrice: 500_000_000n }
    net.onCoordinator = event => {
      if (event.kind !== 'message' || event.message.bid === undefined) return handle(event)
      const { jobId, round } = event.message.bid
      handle({ ...event, message: { noBid: { jobId, round, ...refusal } } })
    }
    net.submit(simulatedJob(ID, ADAPTIVE), 5)
    net.quiet(100)
    const lenders = () => [...(net.coordinator.jobs.get(ID)?.live.extraAwards.keys() ?? [])]
    expect(lenders()).toEqual(['laptop'])
    net.onCoordinator({ kind: 'own-machine', peer: 'laptop', isOwn: false })
    expect(lenders()).toEqual([])
  })
})
