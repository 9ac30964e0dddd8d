import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { recordOf } from '../../../src/worker/billing/accounts.ts'
import { findJob } from '../../../src/coordinator/jobs.ts'
import { viewJob } from '../../../src/coordinator/reports/views.ts'
import { loadCoordinator } from '../../../src/coordinator/restore.ts'
import type { Manifest } from '../../../src/model/block.ts'
import type { JobSpec } from '../../../src/model/job.ts'
import { faultsOf } from '../../../src/verification/coordinator-reputation.ts'
import { folder } from '../../support/folder.ts'
import { openPlainStore } from '../../support/plain-store.ts'
import { proveAll, simulatedJob, taskRef } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { readReceipt, receiptOf } from '../receipt.ts'
import type { WorkerBehaviour } from '../simulated-worker.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const HONEST = { taskMs: 300, slots: 1 }
const ATTACKER = { taskMs: 50, slots: 1, lies: true }
const FUZZY = { determinism: 'fuzzy', comparator: 'like.wasm' } as const

interface Scenario {
  readonly workers?: Readonly<Record<string, WorkerBehaviour>>
  readonly config?: Partial<JobSpec['config']>
  readonly manifest?: Partial<Manifest>
  readonly trusted?: readonly string[]
  readonly areProven?: boolean
  readonly chunks?: number
  /** chunks whose result differs in every run */
  readonly erratic?: (chunk: number) => boolean
}

function submit({ workers = { a: HONEST, b: HONEST }, trusted = [], erratic = () => true, ...scenario }: Scenario) {
  const net = new SimulatedNetwork(1, { trusted, erratic, numericClass: 'x64', unchecked: (scenario.chunks ?? 0) > 12 })
  for (const [name, behaviour] of Object.entries(workers))
    net.addWorker(name, { network: name, numericClass: 'x64', ...behaviour })
  const record = simulatedJob(ID, { replicas: undefined, ...scenario.config }, 90_000_000_000n, scenario.manifest)
  if (scenario.areProven === true) proveAll(net, record)
  net.quiet(500)
  net.submit(record, scenario.chunks ?? 12)
  const view = (state = net.coordinator) => viewJob(state, findJob(state, ID), net.now)
  const runUntilDetected = (): void => net.run(600_000, () => view().verification.suspect)
  return { net, record, view, runUntilDetected }
}

function expectNobodyBlamed(net: SimulatedNetwork): void {
  expect(net.coordinator.incidents).toEqual([])
  for (const { state } of net.workers.values()) {
    expect(state.earnings.get('coordinator')?.rejected ?? 0).toBe(0)
    expect(faultsOf(recordOf(state, 'coordinator').reputation)).toBeLessThan(1)
  }
}

describe('a non-deterministic app', () => {
  it.each<[string, Scenario]>([
    ['two new workers', {}],
    ['a single chunk', { chunks: 1 }],
    ['a single worker', { workers: { a: HONEST } }],
    ['two workers on one host', { workers: { a: HONEST, b: { ...HONEST, network: 'a' } } }],
    ['proven workers', { areProven: true, chunks: 50 }],
    ['fixed replicas', { config: { replicas: 2 } }],
    ['fixed replicas on trusted workers', { config: { replicas: 2, trust: 'private' }, trusted: ['a', 'b'] }],
    ['numeric classes', { manifest: { determinism: 'class' } }],
    ['one random chunk', { erratic: chunk => chunk === 3 }],
    ['random chunks after audited batches', { erratic: chunk => chunk >= 100, areProven: true, chunks: 160 }]
  ])('is detected, leased no more and reported as unverified with %s', async (_, scenario) => {
    const { net, record, view, runUntilDetected } = submit(scenario)
    runUntilDetected()
    expect(view().warnings).toEqual([expect.stringMatching(/CHUNK_SEED.*"fuzzy".*"self-checked".*"none"/)])
    const leases = record.executions - record.referenceRuns
    net.run(600_000)
    net.quiet(1000)
    expect(record.executions - record.referenceRuns).toBe(leases)
    expect(view()).toMatchObject({ state: 'COMPLETED', verification: { suspect: true, achieved: 0 } })
    expect(readReceipt(await receiptOf(net, ID)).statement.confidence.achieved).toBe(0)
    expectNobodyBlamed(net)
  })

  it('is detected on the first disputed chunk, for one extra run', () => {
    const { net, record, runUntilDetected } = submit({})
    runUntilDetected()
    expect(record.verified).toBe(1)
    net.run(600_000)
    expect(record.referenceRuns).toBe(12 + 1)
  })

  it('is detected by a comparator that rejects the two reference runs', () => {
    const { net, view } = submit({ manifest: FUZZY })
    const handle = net.onCoordinator.bind(net)
    net.onCoordinator = event => handle(event.kind === 'results-checked' ? { ...event, verdict: 'no' } : event)
    net.run(600_000)
    expect(view()).toMatchObject({ state: 'COMPLETED', verification: { suspect: true } })
    expectNobodyBlamed(net)
  })

  it('continues on a trusted worker, which is paid', () => {
    const { net, view, runUntilDetected } = submit({ trusted: ['friend'], chunks: 30 })
    runUntilDetected()
    net.addWorker('friend', HONEST)
    net.run(600_000)
    expect(view().state).toBe('COMPLETED')
    expect(net.earned('friend')).toBeGreaterThan(0n)
    expectNobodyBlamed(net)
  })

  it('stays detected after a restart', async () => {
    const { net, view, runUntilDetected } = submit({})
    runUntilDetected()
    const { signer, bootId, config } = net.coordinator
    const store = await openPlainStore(join(await folder(), 'state'))
    await store.batch(net.written())
    const restarted = await loadCoordinator(store, { signer, bootId }, config, net.now)
    await store.close()
    expect(view(restarted).verification.suspect).toBe(true)
  })

  it('returns to workers after a retry with a fixed app, and its kept results stay unverified', () => {
    let isFixed = false
    const { net, record, view, runUntilDetected } = submit({ erratic: () => !isFixed })
    runUntilDetected()
    net.onCoordinator({ kind: 'step-failed', jobId: ID, error: { code: 'NS_E_JOB_TIMEOUT', message: 'late' } })
    isFixed = true
    const app = { ...record.spec.app, hash: 'c'.repeat(64) }
    const task = taskRef({ ...record, spec: { ...record.spec, app } }, 12)
    net.onCoordinator({ kind: 'retry', jobId: ID, replacement: { app, params: {}, task } })
    net.run(600_000)
    expect(view()).toMatchObject({ state: 'COMPLETED', verification: { achieved: 0 } })
    expect(net.earned('a')).toBeGreaterThan(0n)
  })

  it('that declares it is unverified too, without a warning', () => {
    const { net, view } = submit({ manifest: { determinism: 'none' } })
    net.run(600_000)
    expect(view()).toMatchObject({ state: 'COMPLETED', warnings: [], verification: { suspect: false, achieved: 0 } })
  })
})

describe('a deterministic app', () => {
  const COLLUDER = { ...ATTACKER, coalition: 'x' }

  it.each<[string, Scenario]>([
    ['one malicious worker', { workers: { a: HONEST, b: HONEST, x: ATTACKER } }],
    ['colluding workers', { workers: { a: HONEST, b: HONEST, c: HONEST, d: HONEST, x: COLLUDER, y: COLLUDER } }],
    ['attackers that contradict each other on every chunk', { workers: { x: ATTACKER, y: ATTACKER }, chunks: 30 }],
    [
      'a malicious worker where correct results are only similar',
      { workers: { a: HONEST, x: ATTACKER }, manifest: FUZZY, erratic: () => true }
    ]
  ])('is not declared non-deterministic because of %s', (_, scenario) => {
    const { net, record, view } = submit({ erratic: () => false, ...scenario })
    net.run(600_000)
    expect(record.disputes).toBeGreaterThan(0)
    expect(view()).toMatchObject({ state: 'COMPLETED', verification: { suspect: false } })
    expect(view().verification.achieved).toBeGreaterThanOrEqual(99)
    expect(net.wrong(ID)).toEqual([])
    expect(net.earned('x')).toBe(0n)
  })

  it.each(['agrees', 'fails'])('strikes a malicious worker after a repeat run that %s', how => {
    const { net, record, view } = submit({ workers: { a: HONEST, x: ATTACKER }, erratic: () => false, chunks: 1 })
    const handle = net.onCoordinator.bind(net)
    const reason = { code: 'TIMEOUT', text: 'too slow' } as const
    const outcome = { ok: false, failureClass: 'app', reason, exitCode: 0, stderrTail: '' } as const
    net.onCoordinator = event => {
      const fails = how === 'fails' && event.kind === 'reference-done' && record.referenceRuns === 2
      handle(fails ? { ...event, outcome } : event)
    }
    net.run(600_000)
    expect(view()).toMatchObject({ state: 'COMPLETED', referenceRuns: 2, verification: { suspect: false } })
    expect(net.coordinator.incidents.map(({ worker }) => worker)).toEqual(['x'])
    expect(net.earned('a')).toBeGreaterThan(0n)
  })
})
