import { describe, expect, it } from 'vitest'
import { viewJob, viewMachines } from '../../../src/coordinator/reports/views.ts'
import { simulatedJob, proveAll } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { readReceipt, receiptOf } from '../receipt.ts'
import type { JobRecord } from '../../../src/coordinator/job-state.ts'
import type { Manifest } from '../../../src/model/block.ts'
import type { WorkerBehaviour } from '../simulated-worker.ts'
import { findJob } from '../../../src/coordinator/jobs.ts'
import { sharedAddressAmong } from '../../../src/coordinator/reports/shared-addresses.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const NEXT = 'j-bbbbbbbbbbbbbbbb'
const FUZZY = { determinism: 'fuzzy' } as const
const ROUNDING = { '*': { tolerance: 0 }, '*.bin': { rounding: true } }
const ROUNDING_OPTION = `--compare '${JSON.stringify(ROUNDING)}'`
const ofKind = (kind: string): WorkerBehaviour => ({ taskMs: 100, slots: 1, bits: kind, numericClass: kind })
const MIXED = { a: ofKind('new'), b: ofKind('new'), c: ofKind('old'), d: ofKind('older') }
const CONTAINER = { platform: 'docker' } as const
const ALIKE = { a: ofKind('new'), b: ofKind('new'), c: ofKind('new') }

function pool(workers: Record<string, WorkerBehaviour>, platforms = ['wasm', 'host'], numericClass = 'new') {
  const net = new SimulatedNetwork(1, { platforms, unchecked: true, bits: 'new', numericClass })
  const offered = platforms.includes('docker') ? CONTAINER : {}
  for (const [name, behaviour] of Object.entries(workers))
    net.addWorker(name, { network: name, ...offered, ...behaviour })
  net.quiet(1000)
  const view = (id = ID) => viewJob(net.coordinator, findJob(net.coordinator, id), net.now)
  const finish = (record: JobRecord, chunks: number) => {
    net.submit(record, chunks)
    net.run(600_000)
    net.quiet(1000)
    expect(record.state).toBe('COMPLETED')
    expect(net.wrong(record.id)).toEqual([])
    return view(record.id)
  }
  const restrictions = (name: string) =>
    viewMachines(net.coordinator, net.now).find(({ peer }) => peer === name)?.restrictions ?? []
  const codes = (name: string) => restrictions(name).map(({ reason }) => reason.code)
  const paid = () => Object.keys(workers).filter(name => net.earned(name) > 0n)
  return { net, view, finish, restrictions, codes, paid }
}

const jobOf = (manifest: Partial<Manifest> = {}, id = ID) =>
  simulatedJob(id, { replicas: undefined }, 100_000_000_000n, manifest)

describe('machines whose bytes differ', () => {
  it('all work and are paid where results are compared by content', () => {
    const { finish, paid } = pool(MIXED)
    expect(finish(jobOf(FUZZY), 200)).toMatchObject({ strikes: 0, disputes: 0, warnings: [] })
    expect(paid()).toEqual(Object.keys(MIXED))
  })

  it('outvote a forger on a coordinator that cannot run the app', () => {
    const honest = { ...MIXED, e: ofKind('oldest') }
    const { net, finish, paid } = pool({ ...honest, x: { ...ofKind('new'), lies: true } }, ['host'])
    expect(finish(jobOf(FUZZY), 60).referenceRuns).toBe(0)
    expect(new Set(net.coordinator.incidents.map(({ worker }) => worker))).toEqual(new Set(['x']))
    expect(paid()).toEqual(Object.keys(honest))
  })

  it('leave a job that demands equal bytes without a strike, until it gets the proposed rule', async () => {
    const { net, view, codes, paid } = pool(MIXED)
    const record = jobOf()
    net.submit(record, 400)
    net.run(600_000, () => record.excluded?.length === 2)
    expect(Object.keys(MIXED).map(codes)).toEqual([[], [], ['RESULTS_DIFFER'], ['RESULTS_DIFFER']])
    expect(view().verification.differences?.[0]?.largest).toMatchObject({ expected: '1', actual: '1.000001' })
    expect(view().warnings).toContainEqual(expect.stringContaining(`job update ${ID} ${ROUNDING_OPTION}`))
    const { task } = findJob(net.coordinator, ID)
    net.onCoordinator({ kind: 'update', jobId: ID, update: { settings: { compare: ROUNDING }, task: task?.ref } })
    expect(codes('c')).toEqual([])
    net.run(600_000)
    expect(view()).toMatchObject({ state: 'COMPLETED', strikes: 0, warnings: [] })
    expect(view().verification.largestAccepted).toMatchObject({ expected: '1', actual: '1.000001' })
    expect(paid()).toEqual(Object.keys(MIXED))
    expect(readReceipt(await receiptOf(net, ID)).statement.confidence.achieved).toBeGreaterThanOrEqual(99)
  })

  it('do not stop a job when none of them matches the coordinator', () => {
    const { finish } = pool({ c: MIXED.c, d: MIXED.d })
    const { strikes, warnings } = finish(jobOf(), 20)
    expect(strikes).toBe(0)
    expect(warnings.join()).toContain(ROUNDING_OPTION)
  })

  it('stay away from the next job of that version, but not from one with other rules', () => {
    const { net, finish, paid } = pool(MIXED)
    finish(jobOf(), 100)
    const before = net.ran.get('c')
    expect(finish(jobOf({}, NEXT), 20).warnings.join()).toContain(`job describe ${ID}`)
    expect(net.ran.get('c')).toBe(before)
    finish(jobOf(FUZZY, 'j-cccccccccccccccc'), 100)
    expect(paid()).toEqual(Object.keys(MIXED))
  })

  it('work on a class app from a small class, as long as their bytes agree', () => {
    const { finish, paid } = pool({ ...MIXED, c: { ...MIXED.c, bits: 'new' } })
    expect(finish(jobOf({ determinism: 'class' }), 300).strikes).toBe(0)
    expect(paid()).toEqual(['a', 'b', 'c'])
  })

  it('lose their unchecked results after a near miss', () => {
    const { net, finish } = pool({ ...ALIKE, x: { ...ofKind('new'), lies: true, missesNarrowly: true } })
    proveAll(net)
    expect(finish(jobOf(), 200).strikes).toBe(0)
    expect(net.earned('x')).toBe(0n)
  })
})

describe('a strike', () => {
  const WITH_CONTAINERS = ['docker', 'host']
  const chaotic = { ...ofKind('old'), bits: 'new', lies: ({ chunk }) => chunk % 5 === 0 } satisfies WorkerBehaviour

  it('needs a witness of the same numeric class, so an older CPU is paid for the results that agree', () => {
    const { finish, paid, codes } = pool({ ...ALIKE, old: chaotic }, WITH_CONTAINERS)
    const record = simulatedJob(ID, { replicas: 2 }, 100_000_000_000n, CONTAINER)
    const { strikes, disputes } = finish(record, 120)
    expect([strikes, codes('old')]).toEqual([0, []])
    expect(disputes).toBeGreaterThan(2)
    expect(paid()).toContain('old')
  })

  it('is given within a class, and named in the warnings of its job', () => {
    const { finish, codes } = pool({ ...ALIKE, forger: { ...ofKind('new'), lies: true } }, WITH_CONTAINERS)
    expect(finish(jobOf(CONTAINER), 40).warnings).toContainEqual(expect.stringMatching(/^forger got a strike.*banned$/))
    expect(codes('forger')).toEqual(['BANNED'])
  })

  it('leaves no machine unnamed in the comparisons that were under way', () => {
    const setup = { platforms: WITH_CONTAINERS, unchecked: true, bits: 'new', numericClass: 'new', fetchMs: 500 }
    const net = new SimulatedNetwork(1, setup)
    for (const name of ['a', 'b', 'c', 'forger'])
      net.addWorker(name, { ...ofKind('new'), ...CONTAINER, network: name, lies: name === 'forger' })
    net.quiet(1000)
    const record = simulatedJob(ID, { replicas: 2 }, 100_000_000_000n, { ...CONTAINER, ...FUZZY })
    net.submit(record, 20)
    net.run(600_000)
    const names = record.differences?.flatMap(({ machines }) => machines)
    expect(names).toContain('forger')
    expect(names).not.toContain('')
  })

  it('cannot be arranged by a host that claims the class of its victim', () => {
    const impostor = { ...ofKind('new'), numericClass: 'old' }
    const { finish } = pool({ ...ALIKE, impostor, old: { ...ofKind('old'), lies: true } }, WITH_CONTAINERS)
    expect(finish(jobOf(CONTAINER), 60).strikes).toBe(0)
  })

  it.each([undefined, 2])('is avoided by an invented class, which gains nothing (replicas: %s)', replicas => {
    const keys = Array.from({ length: 12 }, (_, i) => `x${i}`)
    const attack = (numericClass: string) => {
      const { net } = pool(ALIKE, WITH_CONTAINERS)
      const record = simulatedJob(ID, { replicas }, 100_000_000_000n, CONTAINER)
      net.submit(record, 150)
      for (const key of keys) {
        net.addWorker(key, { ...ofKind(numericClass), ...CONTAINER, taskMs: 1, lies: true, network: 'forger' })
        net.quiet(500)
      }
      net.run(600_000)
      expect([record.state, net.wrong(ID), keys.filter(key => net.earned(key) > 0n)]).toEqual(['COMPLETED', [], []])
      return record
    }
    const [struck, excused] = [attack('new'), attack('invented')]
    expect([struck.strikes > 0, excused.strikes]).toEqual([true, 0])
    expect(excused.referenceRuns).toBeLessThanOrEqual(3 * struck.referenceRuns)
  })
})

describe('a WebAssembly result', () => {
  const on = (numericClass: string): WorkerBehaviour => ({ ...ofKind('new'), numericClass })
  const X64 = { a: on('x64 Intel v3; wasm=node-20'), b: on('x64 AMD v4; wasm=node-22'), c: on('x64 browser') }
  const x64Pool = (workers: Record<string, WorkerBehaviour>, platforms?: string[]) =>
    pool({ ...X64, ...workers }, platforms, 'x64 Intel v3; wasm=node-20')
  const twice = () => simulatedJob(ID, { replicas: 2 }, 100_000_000_000n)

  it.each([
    ['with a comparator', ['wasm', 'host']],
    ['without a comparator', ['wasm']],
    ['without a reference run', ['host']]
  ])("that shows a NaN's bits costs another architecture no strike, %s", (_, platforms) => {
    const arm = { ...on('arm64 Apple'), lies: ({ chunk }) => chunk % 5 === 0 } satisfies WorkerBehaviour
    const { finish, paid, codes } = x64Pool({ arm, d: X64.a, e: X64.b }, platforms)
    const { strikes, disputes } = finish(twice(), 120)
    expect([strikes, codes('arm')]).toEqual([0, []])
    expect(disputes).toBeGreaterThan(2)
    expect(paid()).toContain('arm')
  })

  it('earns a strike within an architecture, whatever the CPU and engine', () => {
    const { finish, codes } = x64Pool({ forger: { ...on('x64 invented; wasm=other'), lies: true } })
    expect(finish(twice(), 40).strikes).toBeGreaterThan(0)
    expect(codes('forger')).toEqual(['BANNED'])
  })

  it.each([undefined, 2])('is neither accepted nor paid if forged as another architecture (replicas: %s)', replicas => {
    const attack = (claimed: string) => {
      const { net, finish } = x64Pool({ forger: { ...on(claimed), taskMs: 1, lies: true } })
      const job = finish(simulatedJob(ID, { replicas }, 100_000_000_000n), 150)
      expect(net.earned('forger')).toBe(0n)
      return job
    }
    const [struck, excused] = [attack('x64'), attack('arm64')]
    expect([struck.strikes > 0, excused.strikes]).toEqual([true, 0])
    expect(excused.referenceRuns).toBeLessThanOrEqual(3 * struck.referenceRuns)
  })
})

describe('advice to loosen a check', () => {
  it("is not given on one host's word, whatever the number of its keys", () => {
    const forger = { ...ofKind('new'), lies: true, missesNarrowly: true, network: 'forger' }
    const { finish } = pool({ ...ALIKE, x: forger, y: forger })
    const { warnings, verification } = finish(jobOf(FUZZY), 60)
    expect(verification.differences).not.toEqual([])
    expect(warnings.join()).not.toMatch(/--(compare|determinism|tolerance)/)
  })

  it('covers what several hosts show, and not the larger difference of one forger', () => {
    const { finish } = pool({ ...MIXED, x: { ...ofKind('invented'), lies: true } }, ['docker', 'host'])
    expect(finish(jobOf(CONTAINER), 60).warnings).toContainEqual(expect.stringContaining(`add: ${ROUNDING_OPTION}`))
  })
})

describe('a chaotic app', () => {
  it('gets the advice to compare within a class, which pays a large enough class of older CPUs', () => {
    const old = { ...ofKind('old'), lies: true, coalition: 'old' }
    const { net, view, paid } = pool({ ...ALIKE, d: old, e: old, f: old, g: old }, ['docker', 'host'])
    const record = jobOf(CONTAINER)
    net.submit(record, 120)
    const isAdvised = () => view().warnings.some(text => /job update \S+ --determinism class$/.test(text))
    net.run(600_000, () => record.disputes > 0 && isAdvised())
    expect(isAdvised()).toBe(true)
    const { task } = findJob(net.coordinator, ID)
    net.onCoordinator({ kind: 'update', jobId: ID, update: { settings: { determinism: 'class' }, task: task?.ref } })
    net.run(600_000)
    net.quiet(1000)
    expect(view()).toMatchObject({ state: 'COMPLETED', strikes: 0 })
    expect(paid()).toEqual(['a', 'b', 'c', 'd', 'e', 'f', 'g'])
  })
})

describe('a distrusted worker', () => {
  it.each([undefined, 2])('keeps its pay, while its results are computed again (replicas: %s)', async replicas => {
    const { net, view } = pool({ ...ALIKE, x: ofKind('new') })
    const record = simulatedJob(ID, { replicas }, 100_000_000_000n, FUZZY)
    net.submit(record, 300)
    net.run(600_000, () => record.verified >= 150)
    net.onCoordinator({ kind: 'update', jobId: ID, update: { settings: { distrust: ['x'] } } })
    const ran = net.ran.get('x')
    net.run(600_000)
    net.quiet(1000)
    expect(view()).toMatchObject({ state: 'COMPLETED', strikes: 0 })
    expect(net.ran.get('x')).toBe(ran)
    expect(net.earned('x')).toBeGreaterThan(0n)
    const { statement, chunks } = readReceipt(await receiptOf(net, ID))
    const peersOf = ({ by }: (typeof chunks)[number]) => by.map(({ worker }) => statement.workers[worker]?.peer)
    expect(chunks.map(peersOf).filter(peers => peers.includes('x') && !peers.includes('coordinator'))).toEqual([])
    expect(record.checks.revoked).toBeGreaterThan(10)
  })
})

describe('workers behind one address', () => {
  it('leave the checking to the coordinator, until the lab vouches for them', () => {
    const student = { ...ofKind('new'), network: 'campus' }
    const { net, finish } = pool({ a: student, b: student, c: student })
    const shared = () => sharedAddressAmong([...net.coordinator.workers.values()])
    expect(shared()).toEqual({ hosts: 1, workers: ['a', 'b', 'c'] })
    expect(finish(jobOf(), 10).referenceRuns).toBeGreaterThanOrEqual(10)
    for (const peer of ['a', 'b', 'c']) net.onCoordinator({ kind: 'vouch', peer, isVouched: true })
    expect(shared()).toBeUndefined()
    expect(finish(jobOf({ entrypoint: 'other.wasm' }, NEXT), 10).referenceRuns).toBeLessThan(5)
  })
})

describe('a ban', () => {
  it('is known to both sides, and ends with a pardon', () => {
    let isFaulty = true
    const { net, finish, restrictions, codes } = pool({ ...ALIKE, x: { ...ofKind('new'), lies: () => isFaulty } })
    const known = () => net.worker('x').coordinators.get('coordinator')?.restrictions
    finish(jobOf(), 100)
    expect(codes('x')).toEqual(['BANNED'])
    expect(restrictions('x')[0]?.until).toBeGreaterThan(net.now)
    expect(known()).toEqual(restrictions('x'))
    isFaulty = false
    net.onCoordinator({ kind: 'pardon', peer: 'x' })
    finish(jobOf({}, NEXT), 100)
    expect([codes('x'), known()]).toEqual([[], []])
    expect(net.earned('x')).toBeGreaterThan(0n)
  })
})

describe('a machine that alone fails an app', () => {
  it('stops getting it, also in the next job', () => {
    const { net, finish, codes } = pool({ ...ALIKE, x: { ...ofKind('new'), failsWith: 'app' } })
    expect(finish(jobOf(), 100).warnings.join()).toContain('EXIT_NONZERO')
    expect(codes('x')).toEqual(['APP_FAILS_HERE'])
    const record = jobOf({}, NEXT)
    net.submit(record, 20)
    net.run(600_000, () => record.state === 'COMPLETED' || net.worker('x').attempts.size > 0)
    expect(record).toMatchObject({ state: 'COMPLETED', strikes: 0 })
  })

  it('is not assumed on the word of hosts that might all collude', () => {
    const failing = { ...ofKind('new'), failsWith: 'app' } as const
    const slow = { ...failing, taskMs: 5000 }
    const { net, codes } = pool({ a: failing, b: slow, c: slow, x: { ...ofKind('new'), lies: true } }, [])
    proveAll(net)
    net.submit(simulatedJob(ID, { replicas: undefined, allowPartial: true }, 100_000_000_000n), 40)
    net.run(20_000)
    expect(['a', 'b', 'c'].flatMap(codes)).toEqual([])
  })
})

describe('proven volunteers', () => {
  it("need only a short check for the next version of the owner's app", () => {
    const { finish } = pool(MIXED)
    finish(jobOf(FUZZY), 400)
    const edited = jobOf({ ...FUZZY, entrypoint: 'edited.wasm' }, NEXT)
    const { executions, referenceRuns, verification } = finish(edited, 400)
    expect(executions / 400).toBeLessThanOrEqual(1.15)
    expect(referenceRuns / executions).toBeLessThanOrEqual(0.05)
    const { compared = 0, proven = 0, maxWrong } = verification.coverage ?? {}
    expect(compared + proven).toBe(400)
    expect(compared).toBeLessThanOrEqual(executions - 400)
    expect(maxWrong).toBeGreaterThan(0)
    expect(maxWrong).toBeLessThan(proven)
  })
})
