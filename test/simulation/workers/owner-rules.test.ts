import { describe, expect, it } from 'vitest'
import { hasNoTrafficLeft, IDLE_CONDITIONS } from '../../../src/worker/owner/allowance.ts'
import { rulesOf } from '../../../src/worker/owner/settings.ts'
import { leaseAhead, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

describe('a worker under owner rules', () => {
  it('declines queued leases on pause and gets the chunks again on resume', () => {
    const network = new SimulatedNetwork(81, { platforms: [] })
    network.addWorker('w1', { taskMs: jobId => (jobId === ID ? 3000 : 60) })
    network.onWorker('w1', { kind: 'owner', news: { rules: rulesOf({ profile: 'always' }) } })
    leaseAhead(network, 'w1')
    network.submit(simulatedJob(ID, { replicas: 1, estimate: 0.001 }), 200)
    network.run(500)
    const { state } = network.workers.get('w1') ?? {}
    expect([...(state?.attempts.values() ?? [])].map(attempt => attempt.state)).toContain('QUEUED')
    network.onWorker('w1', { kind: 'owner', news: { command: { kind: 'pause', release: false } } })
    network.run(1000)
    expect([...(state?.attempts.values() ?? [])].map(attempt => attempt.state)).not.toContain('QUEUED')
    network.onWorker('w1', { kind: 'owner', news: { command: null } })
    network.run(900_000)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', verified: 200 })
  })

  // Otherwise an untrusted peer could fetch its results repeatedly in that state.
  it.each([
    ['is paused', { kind: 'pause', release: false }, false],
    ['runs on battery', null, true]
  ] as const)('enforces its traffic quota while it %s', (_, command, onBattery) => {
    const network = new SimulatedNetwork(81)
    network.addWorker('w1', { taskMs: 60 })
    const rules = rulesOf({ traffic: { gib: 1, days: 30 } })
    const isOverAt = (gib: number): boolean => {
      const seen = { ...IDLE_CONDITIONS, onBattery, trafficBytes: gib * 2 ** 30 }
      network.onWorker('w1', { kind: 'owner', news: { rules, seen, command } })
      return hasNoTrafficLeft(network.worker('w1'))
    }
    expect([isOverAt(1.05), isOverAt(1.2)]).toEqual([false, true])
  })

  it('may yield a running chunk repeatedly without failing it', () => {
    const network = new SimulatedNetwork(82, { platforms: [] })
    network.addWorker('w1', { taskMs: 4000 })
    network.submit(simulatedJob(ID, { replicas: 1 }), 1)
    for (let times = 0; times < 8; times++) {
      const attempts = network.workers.get('w1')?.state.attempts
      for (let i = 0; i < 400 && attempts?.size === 0; i++) network.run(100)
      const [[key] = ['']] = attempts ?? []
      expect(key, `after ${times} times`).not.toBe('')
      const why = { code: 'MACHINE_IN_USE', text: 'the machine is in use' } as const
      network.onWorker('w1', {
        kind: 'task-done',
        key,
        content: [],
        result: {
          ok: false,
          failureClass: 'transport',
          code: 'CANCELLED',
          message: why.text,
          exitCode: 0,
          stderrTail: '',
          usage: { wallMs: 0, cpuMs: 0, peakMemoryBytes: 0 },
          givenBack: why
        }
      })
    }
    network.run(60_000)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', failed: 0 })
    expect(network.coordinator.reputations.get('w1')).toMatchObject({ strikes: [], failedJobs: [] })
  })

  it('resumes work for a coordinator that is no longer denied', () => {
    const network = new SimulatedNetwork(83, { platforms: [] })
    network.addWorker('w1', { taskMs: 100 })
    network.run(1000)
    network.onWorker('w1', {
      kind: 'owner',
      news: { rules: rulesOf({ profile: 'always', coordinators: { deny: ['coordinator'] } }) }
    })
    network.submit(simulatedJob(ID, { replicas: 1 }), 3)
    network.run(20_000)
    expect(network.coordinator.workers.get('w1')?.rejection?.code).toBe('OWNER_DENIES')
    network.onWorker('w1', { kind: 'owner', news: { rules: rulesOf({ profile: 'always' }) } })
    network.run(60_000)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', verified: 3 })
  })

  it.each([
    ['stays connected', false],
    ['comes back later', true]
  ])('reveals committed results to a newly denied coordinator and is paid when it %s', (_, comesBack) => {
    const network = new SimulatedNetwork(84, { platforms: [] })
    network.addWorker('w1', { taskMs: 3000, operator: 'a' })
    network.addWorker('w2', { taskMs: 9000, operator: 'b' })
    // With two replicas, the first reveal waits for the second commitment.
    network.submit(simulatedJob(ID, { replicas: 2 }), 4)
    const { state } = network.workers.get('w1') ?? {}
    const states = (): readonly string[] => [...(state?.attempts.values() ?? [])].map(attempt => attempt.state)
    for (let i = 0; i < 200 && !states().includes('COMMITTED'); i++) network.run(50)
    expect(states()).toContain('COMMITTED')
    network.onWorker('w1', {
      kind: 'owner',
      news: { rules: rulesOf({ profile: 'always', coordinators: { deny: ['coordinator'] } }) }
    })
    expect(states()).not.toContain('QUEUED')
    const begun = states().length
    if (comesBack) network.reconnect('w1')
    // The job needs another worker for its second replica.
    network.addWorker('w3', { taskMs: 3000, operator: 'c' })
    network.run(100_000)
    expect(network.coordinator.workers.get('w1')?.rejection?.code).toBe('OWNER_DENIES')
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', verified: 4 })
    expect(state?.earnings.get('coordinator')?.accepted).toBe(begun)
  })
})
