import { describe, expect, it } from 'vitest'
import { newJob } from '../../../src/coordinator/jobs.ts'
import { newWorker } from '../../../src/coordinator/workers.ts'
import { drawByHost } from '../../../src/coordinator/verification/collusion/hosts.ts'
import { canRunReference } from '../../../src/coordinator/verification/local-checks.ts'
import { TRUSTED_AUDIT_RATE } from '../../../src/verification/audit-draw.ts'
import { appClass, newWorkerReputation } from '../../../src/verification/worker-reputation.ts'
import { FULL } from '../../support/full.ts'
import { expectRateAtMost, HAS_FRESH_SEED, keepRegressionSeed } from '../fresh-seeds.ts'
import { disconnectWorkers, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { SeededRandom } from '../random.ts'
import { fileOf, success, type WorkerBehaviour } from '../simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const NEXT = 'j-bbbbbbbbbbbbbbbb'

function network(
  seed: number,
  workers: Readonly<Record<string, WorkerBehaviour>>,
  trusted: readonly string[],
  platforms = ['wasm']
): SimulatedNetwork {
  const net = new SimulatedNetwork(seed, { trusted, platforms })
  for (const [name, behaviour] of Object.entries(workers)) net.addWorker(name, behaviour)
  return net
}

function run(net: SimulatedNetwork, chunks: number, config: object = {}, id = ID) {
  net.submit(simulatedJob(id, { replicas: undefined, ...config }, 90_000_000_000n), chunks)
  net.run(3_600_000)
  const job = net.coordinator.jobs.get(id)
  if (job === undefined) throw new Error('the job is gone')
  return job
}

const FAST = { taskMs: 50 }

describe('trust levels', () => {
  it('open admits every worker', () => {
    const net = network(1, { w1: FAST, friend: FAST }, ['friend'])
    expect(run(net, 40).record.state).toBe('COMPLETED')
    for (const name of ['w1', 'friend']) expect(net.ran.get(name), name).toBeGreaterThan(0)
  })

  it('verified admits trusted workers and those proven for the app', () => {
    const net = network(2, { proven: FAST, friend: FAST }, ['friend'])
    run(net, 120)
    net.addWorker('stranger', FAST)
    expect(run(net, 60, { trust: 'verified' }, NEXT).record.state).toBe('COMPLETED')
    expect(net.ran.get('stranger') ?? 0).toBe(0)
    expect(net.executions.size).toBe(180)
  })

  it('private admits only trusted workers', () => {
    const net = network(3, { proven: FAST, friend: FAST }, ['friend'])
    run(net, 120)
    const before = net.ran.get('proven') ?? 0
    expect(run(net, 30, { trust: 'private' }, NEXT).record).toMatchObject({ state: 'COMPLETED' })
    expect(net.ran.get('proven')).toBe(before)
  })

  it('local admits no worker, even a trusted one', () => {
    const net = network(4, { friend: FAST }, ['friend'])
    expect(run(net, 5, { trust: 'local' }).record.state).toBe('COMPLETED')
    expect([...net.ran]).toEqual([])
  })
})

describe('an honest worker', () => {
  it('still runs other apps of the owner after strikes from a nondeterministic one', () => {
    const net = network(9, { w1: FAST, w2: FAST, w3: { taskMs: 50, lies: () => isErratic } }, [])
    let isErratic = true
    run(net, 60)
    isErratic = false
    const next = simulatedJob(NEXT, { replicas: undefined }, 90_000_000_000n, { name: 'another' })
    const before = net.ran.get('w3') ?? 0
    net.submit(next, 60)
    net.run(3_600_000)
    expect(net.coordinator.reputations.get('w3')?.struckBy?.times).toBeGreaterThan(1)
    expect(net.ran.get('w3')).toBeGreaterThan(before)
  })
})

describe('a trusted worker', () => {
  it('is accepted alone, with one result in a hundred audited', () => {
    const net = network(5, { friend: FAST }, ['friend'])
    const { record } = run(net, 300)
    expect(record).toMatchObject({ state: 'COMPLETED', disputes: 0 })
    expect(record.checks.audits).toBeGreaterThan(0)
    expect(record.checks.audits).toBeLessThan(16)
    expect(record.executions).toBe(300 + record.checks.audits)
  })

  it('that cheats is struck with evidence, loses trust and has its results rerun', () => {
    const net = network(6, { friend: { taskMs: 50, lies: ({ ran }) => ran >= 100 } }, ['friend'])
    net.submit(simulatedJob(ID, { replicas: undefined, trust: 'private' }, 90_000_000_000n), 1000)
    net.run(120_000)
    const [incident] = net.coordinator.incidents
    expect(incident).toMatchObject({
      worker: 'friend',
      reason: { code: 'WRONG_RESULT' },
      evidence: { accused: { worker: 'friend' }, witness: { worker: 'coordinator' } }
    })
    expect(net.coordinator.jobs.get(ID)?.record).toMatchObject({
      state: 'STALLED',
      reason: { code: 'NO_MATCHING_WORKER' }
    })
    // Every remaining unpaid result must be backed by a reference run.
    net.coordinator.jobs.get(ID)?.chunks.forEach(({ attempts }) => {
      const verified = attempts.filter(({ state }) => state === 'VERIFIED').map(({ worker }) => worker)
      if (verified.length > 0) expect(verified).toContain('coordinator')
    })
  })

  it('cannot learn which results are audited before revealing them', () => {
    // this often, none of the 300 results is audited
    expectRateAtMost((1 - TRUSTED_AUDIT_RATE) ** 300, 20, seed => {
      const net = new SimulatedNetwork(seed, { trusted: ['friend'], unchecked: true })
      net.addWorker('friend', { taskMs: 50, slots: 32, lies: true })
      const hear = net.onCoordinator.bind(net)
      const [bound, stillWanted] = [new Set<number>(), new Set<number>()]
      // It disconnects between commit and reveal, to see which chunks a reference run decides meanwhile.
      net.onCoordinator = event => {
        const { commit, reveal } = event.kind === 'message' ? event.message : {}
        if (commit?.attempt !== undefined) bound.add(commit.attempt.chunk)
        if (reveal?.attempt === undefined || stillWanted.has(reveal.attempt.chunk)) hear(event)
      }
      net.submit(simulatedJob(ID, { replicas: undefined, trust: 'private' }, 90_000_000_000n), 300)
      for (let round = 0; round < 4; round++) {
        net.run(1000)
        const comeBack = disconnectWorkers(net, ['friend'])
        net.quiet(6000)
        for (const chunk of bound) stillWanted.add(chunk)
        comeBack(['friend'])
      }
      const isCaught = net.coordinator.incidents.some(({ worker }) => worker === 'friend')
      expect(net.wrong(ID)).toHaveLength(isCaught ? 0 : 300)
      if (seed === 6 && !HAS_FRESH_SEED) expect(isCaught).toBe(true)
      return !isCaught
    })
  })

  it.each([
    ['is struck although its second key makes the app look nondeterministic', false],
    ['is not struck for disagreeing on a nondeterministic app', true]
  ])('%s', (_, isErratic) => {
    const net = new SimulatedNetwork(1, { trusted: ['friend'], erratic: () => isErratic })
    const isShared = (chunk: number): boolean =>
      net.coordinator.jobs.get(ID)?.chunks[chunk]?.attempts.some(({ worker }) => worker === 'other') === true
    net.addWorker('friend', { taskMs: 50, lies: ({ chunk }) => isShared(chunk) })
    net.addWorker('other', { taskMs: 10, lies: true, network: '192.0.2.1' })
    const { record } = run(net, 30)
    expect(record.checks.disagreements).toBeGreaterThan(0)
    expect(net.coordinator.incidents.some(({ worker }) => worker === 'friend')).toBe(!isErratic)
    if (isErratic) expect(record.nondeterministic).toBeDefined()
    else expect(record.nondeterministic).toBeUndefined()
  })

  it('that cheats has all results rerun that were paid during its first audit', () => {
    keepRegressionSeed()
    const net = new SimulatedNetwork(6, { trusted: ['friend'], unchecked: true })
    net.addWorker('friend', { taskMs: 1, slots: 8, lies: true, asksForPay: true })
    // For an untrusted worker, only the last 40 would be rerun.
    net.submit(simulatedJob(ID, { replicas: undefined, confidence: 50 }, 90_000_000_000n), 300)
    net.run(2000)
    expect(net.coordinator.incidents.map(({ worker }) => worker)).toContain('friend')
    expect(net.coordinator.jobs.get(ID)?.record.checks.revoked).toBeGreaterThan(40)
    expect(net.wrong(ID)).toEqual([])
  })

  it('that cheats cannot get honest workers struck', () => {
    const net = network(9, { friend: { taskMs: 50, lies: ({ ran }) => ran >= 20 }, w1: FAST, w2: FAST }, ['friend'])
    run(net, 100)
    expect(net.coordinator.incidents.map(({ worker }) => worker)).toContain('friend')
    expect(new Set(net.coordinator.incidents.map(({ worker }) => worker)).size).toBe(1)
    expect(net.wrong(ID).length).toBeLessThan(30)
  })

  it('stays trusted for other users when the app of one member is machine-dependent', () => {
    let differs = true
    const net = new SimulatedNetwork(5, { trusted: ['friend'] })
    net.addWorker('friend', { ...FAST, lies: () => differs })
    net.onCoordinator({ kind: 'top-up', user: 'eve', amount: 90_000_000_000n })
    net.submit({ ...simulatedJob(ID, { replicas: undefined }, 90_000_000_000n), user: 'eve' }, 300)
    net.run(60_000)
    expect(net.coordinator.incidents.map(({ worker }) => worker)).toContain('friend')
    net.onCoordinator({ kind: 'abort', jobId: ID })
    differs = false
    expect(run(net, 50, { trust: 'private' }, NEXT).record).toMatchObject({ state: 'COMPLETED', verified: 50 })
  })

  it('is not audited where the coordinator cannot run the app', () => {
    const net = network(7, { friend: FAST }, ['friend'], [])
    const { record } = run(net, 300)
    expect(record).toMatchObject({ state: 'COMPLETED', executions: 300 })
  })
})

describe('Sybil keys', () => {
  /** Twelve colluding keys with distinct operator names, and one honest worker elsewhere. */
  const keys = (network?: string): Readonly<Record<string, WorkerBehaviour>> => ({
    honest: FAST,
    ...Object.fromEntries(
      Array.from({ length: 12 }, (_, i) => [
        `liar${i}`,
        { ...FAST, lies: true, coalition: 'x', operator: `o${i}`, ...(network === undefined ? {} : { network }) }
      ])
    )
  })

  it('have their agreed results revoked once struck', () => {
    const net = network(2, keys(), [])
    const { record } = run(net, 24)
    expect(record).toMatchObject({ state: 'COMPLETED', risk: 0 })
    expect(record.checks.revoked).toBeGreaterThan(0)
    expect(net.wrong(ID)).toEqual([])
  })

  it('count as one while they come from one host', () => {
    const { honest: _, ...liars } = keys('192.0.2.1')
    const net = network(2, liars, [], [])
    net.submit(simulatedJob(ID, { replicas: undefined }), 24)
    net.run(60_000, ({ record }) => record.state === 'STALLED')
    expect(net.coordinator.jobs.get(ID)?.record.reason?.code).toBe('TOO_FEW_WORKERS')
    expect(net.ran.size).toBe(0)
  })

  it('of one host share one entry in the verifier draw', () => {
    const keys = Array.from({ length: 18 }, (_, i) => ({ ...newWorker(`key${i}`, true), network: '192.0.2.1' }))
    const workers = [...keys, { ...newWorker('near', true), network: '192.0.2.2' }, newWorker('relayed', true)]
    const random = new SeededRandom(12)
    const drawn = Array.from({ length: 3000 }, () => drawByHost(workers, () => random.fraction())?.peer)
    const share = (name: string): number => drawn.filter(peer => peer === name).length / drawn.length
    expect(share('near')).toBeCloseTo(1 / 3, 1)
    expect(share('relayed')).toBeCloseTo(1 / 3, 1)
    expect(new Set(drawn).size).toBe(workers.length)
  })
})

it('two colluders that cheat on shared chunks neither outvote honest workers nor get them struck', () => {
  const honest = Object.fromEntries(Array.from({ length: 8 }, (_, i) => [`w${i}`, FAST]))
  const net = network(11, honest, [], [])
  const plots = new Map<number, boolean>()
  const lies = ({ chunk }: { readonly chunk: number }): boolean => {
    const has = (name: string): boolean => [...net.worker(name).attempts.values()].some(({ id }) => id.chunk === chunk)
    const isPlot = plots.get(chunk) ?? (has('x1') && has('x2'))
    plots.set(chunk, isPlot)
    return isPlot
  }
  for (const name of ['x1', 'x2']) net.addWorker(name, { ...FAST, lies, coalition: 'x' })
  expect(run(net, 100, { replicas: 3 }).record.state).toBe('COMPLETED')
  expect(net.wrong(ID)).toEqual([])
  expect(net.coordinator.incidents.filter(({ worker }) => worker.startsWith('w'))).toEqual([])
})

it('three Sybil hosts that cheat on shared chunks win at most two and get no honest worker struck', () => {
  const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
  for (let i = 0; i < 10; i++) net.addWorker(`w${i}`, { ...FAST, network: `192.0.2.${i}` })
  const keys = Array.from({ length: 18 }, (_, i) => `x${i}`)
  const plots = new Map<number, boolean>()
  const lies = ({ chunk }: { readonly chunk: number }): boolean => {
    const holders = keys.filter(key => [...net.worker(key).attempts.values()].some(({ id }) => id.chunk === chunk))
    const isPlot = plots.get(chunk) ?? holders.length > 1
    plots.set(chunk, isPlot)
    return isPlot
  }
  for (const [i, key] of keys.entries())
    net.addWorker(key, { ...FAST, lies, coalition: 'x', network: `198.51.100.${i % 3}` })
  expect(run(net, 250).record.state).toBe('COMPLETED')
  expect([...plots.values()].filter(Boolean).length).toBeGreaterThan(5)
  expect(net.wrong(ID).length).toBeLessThanOrEqual(2)
  expect(net.coordinator.incidents.filter(({ worker }) => worker.startsWith('w'))).toEqual([])
})

it('cheating only while honest hosts rebid gets no wrong result accepted', () => {
  const net = new SimulatedNetwork(2, { platforms: [], unchecked: true })
  const deliver = net.onWorker.bind(net)
  // a worker that never answers keeps the round open
  net.onWorker = (name, event) => {
    if (name !== 'silent' || event.kind !== 'message' || event.message.announce === undefined) deliver(name, event)
  }
  const areAlone = (): boolean => {
    const awards = [...(net.coordinator.jobs.get(ID)?.live.awards.keys() ?? [])]
    return awards.length > 0 && awards.every(name => name.startsWith('x'))
  }
  for (let i = 0; i < 9; i++) net.addWorker(`w${i}`, { taskMs: 1000, slots: 1, network: `192.0.2.${i}` })
  net.quiet(500)
  net.submit(simulatedJob(ID, { replicas: undefined }, 90_000_000_000n), 1500)
  net.run(30_000)
  for (let i = 0; i < 3; i++)
    net.addWorker(`x${i}`, { taskMs: 10, slots: 50, lies: areAlone, coalition: 'x', network: `198.51.100.${i}` })
  net.run(29_500)
  net.addWorker('silent', { taskMs: 10, network: '198.51.100.0' })
  let timesAlone = 0
  for (let i = 0; i < 50; i++) {
    net.run(300)
    if (areAlone()) timesAlone++
    expect(net.wrong(ID)).toEqual([])
  }
  expect(timesAlone).toBeGreaterThan(3)
})

it('colluders that stay idle while honest hosts run another job win at most one chunk', () => {
  const net = new SimulatedNetwork(1, { unchecked: true })
  const taskMs = (id: string): number => (id === ID ? 600_000 : 1000)
  for (let i = 0; i < 9; i++) net.addWorker(`w${i}`, { taskMs, slots: 1, network: `192.0.2.${i}` })
  net.quiet(500)
  net.submit(simulatedJob(ID, { replicas: undefined, taskTimeout: 3600 }, 90_000_000_000n), 100)
  net.quiet(8000)
  const record = simulatedJob(NEXT, { replicas: undefined }, 90_000_000_000n)
  const apps = { [appClass(record.spec.app)]: { passes: 5, at: net.now } }
  for (let i = 0; i < 6; i++) {
    net.coordinator.reputations.set(`x${i}`, { ...newWorkerReputation(`x${i}`), passes: 5, apps })
    net.addWorker(`x${i}`, { taskMs, slots: 50, lies: true, coalition: 'x', network: `198.51.100.${i % 3}` })
  }
  net.quiet(3000)
  net.submit(record, 100)
  net.run(30_000)
  expect(net.wrong(NEXT).length).toBeLessThanOrEqual(1)
})

it('stalling chunks until an accomplice gets a speculative copy gets no wrong result accepted', () => {
  const net = new SimulatedNetwork(1, { unchecked: true })
  const record = simulatedJob(ID, { replicas: undefined }, 90_000_000_000n)
  const app = { passes: 40, at: net.now }
  const addProven = (name: string, network: string, behaviour: Partial<WorkerBehaviour>): void => {
    const apps = { [appClass(record.spec.app)]: app }
    net.coordinator.reputations.set(name, { ...newWorkerReputation(name), passes: app.passes, apps })
    net.addWorker(name, { taskMs: 100, slots: 4, network, ...behaviour })
  }
  for (let i = 0; i < 7; i++) addProven(`w${i}`, `192.0.2.${i}`, {})
  const keysOf = (role: string) => [0, 1, 2].map(i => `${role}${i}`)
  for (const i of [0, 1, 2]) {
    addProven(`holder${i}`, `198.51.100.${i}`, { taskMs: 1e9, slots: 20 })
    addProven(`copyist${i}`, `198.51.100.${i}`, {})
  }
  /** A worker's running attempts with the given epoch. */
  const chunksOf = (name: string, epoch: number) =>
    [...net.worker(name).attempts].filter(([, { id, state }]) => id.epoch === epoch && state === 'RUNNING')
  const lie = (name: string, key: string, chunk: number): void => {
    const result = success([fileOf(chunk, true, 'x')], 100, Buffer.alloc(32, chunk))
    net.onWorker(name, { kind: 'task-done', key, result, content: [] })
  }
  let lies = 0
  net.submit(record, 150)
  while (net.coordinator.jobs.get(ID)?.record.endedAt === undefined) {
    net.run(20)
    for (const copyist of keysOf('copyist'))
      for (const [copy, { id }] of chunksOf(copyist, 2))
        for (const holder of keysOf('holder'))
          for (const [held] of chunksOf(holder, 1).filter(([, other]) => other.id.chunk === id.chunk)) {
            lie(holder, held, id.chunk)
            lie(copyist, copy, id.chunk)
            lies++
          }
  }
  expect(lies).toBeGreaterThan(5)
  expect(net.wrong(ID)).toEqual([])
})

it.each([['a second', 1000, 40], ...(FULL ? [['a minute', 60_000, 40] as const] : [])] as const)(
  'instant forgeries by a fifth of the hosts are rejected when a chunk takes %s',
  (_, taskMs, chunks) => {
    const net = new SimulatedNetwork(1, { platforms: [], unchecked: true })
    for (let i = 0; i < 12; i++) net.addWorker(`w${i}`, { taskMs, network: `192.0.2.${i}` })
    for (let i = 0; i < 9; i++)
      net.addWorker(`x${i}`, { taskMs: 10, lies: true, coalition: 'x', network: `198.51.100.${i % 3}` })
    net.quiet(1000)
    expect(run(net, chunks, { taskTimeout: 600 }).record.state).toBe('COMPLETED')
    expect(net.wrong(ID)).toEqual([])
    expect(net.coordinator.incidents.filter(({ worker }) => worker.startsWith('w'))).toEqual([])
  }
)

it('reports TOO_FEW_WORKERS when a small pool disagrees and may start no more chunks', () => {
  const net = network(11, { w1: FAST, w2: FAST, liar: { ...FAST, lies: true } }, [], [])
  expect(run(net, 40).record).toMatchObject({ state: 'STALLED', reason: { code: 'TOO_FEW_WORKERS' } })
})

describe('per-app reputation', () => {
  it('does not transfer to different code with the same name', () => {
    const net = network(8, { w1: FAST, w2: FAST }, [])
    const easy = run(net, 120)
    const hard = simulatedJob(NEXT, { replicas: undefined, trust: 'verified' })
    const { app } = hard.spec
    const files = [{ path: 'app.wasm', size: 1, sha256: 'c'.repeat(64) }]
    net.submit({ ...hard, spec: { ...hard.spec, app: { ...app, files } } }, 5)
    net.run(60_000)
    expect(net.coordinator.jobs.get(NEXT)?.record).toMatchObject({ state: 'STALLED', executions: 0 })
    expect(easy.appClass).not.toBe(net.coordinator.jobs.get(NEXT)?.appClass)
  })

  it('is not earned by unverified single-replica results', () => {
    const attacker = { ...FAST, lies: true, coalition: 'x' }
    const net = network(10, { l1: attacker, l2: attacker, l3: attacker }, [], [])
    expect(run(net, 100, { replicas: 1 }).record.state).toBe('COMPLETED')
    net.submit(simulatedJob(NEXT, { replicas: undefined, trust: 'verified' }), 5)
    net.run(60_000)
    expect(net.coordinator.jobs.get(NEXT)?.record).toMatchObject({ state: 'STALLED', executions: 0 })
  })

  it('survives a version bump but not a change of image or checker', () => {
    const { app } = simulatedJob(ID).spec
    const newer = {
      ...app,
      manifest: { ...app.manifest, version: '2.0', description: 'better words' },
      hash: 'd'.repeat(64)
    }
    expect(appClass(newer)).toBe(appClass(app))
    expect(appClass(app, 'e'.repeat(64))).not.toBe(appClass(app))
    expect(appClass({ ...app, manifest: { ...app.manifest, entrypoint: 'other.wasm' } })).not.toBe(appClass(app))
    const lenient = { ...app.manifest, determinism: 'self-checked', checker: 'app.wasm' } as const
    expect(appClass({ ...app, manifest: lenient })).not.toBe(appClass(app))
  })
})

it.each([
  [[], 1, false],
  [['NVIDIA A100'], 1, true],
  [['NVIDIA A100'], 2, false],
  [['NVIDIA A100'], ['a100'], true],
  [['NVIDIA A100'], ['h100'], false]
])('a coordinator with GPUs %j can run an app requiring %j: %s', (models, gpu, runsIt) => {
  const { coordinator } = new SimulatedNetwork(1)
  const config = { ...coordinator.config, gpus: models.map(model => ({ model, vramMiB: 0, driver: '1' })) }
  const job = newJob(simulatedJob(ID, {}, 1n, { device_requirements: { gpu } }))
  expect(canRunReference({ ...coordinator, config }, job)).toBe(runsIt)
})
