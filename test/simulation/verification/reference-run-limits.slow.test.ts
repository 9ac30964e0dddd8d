import { expect, it } from 'vitest'
import type { CoordinatorEvent } from '../../../src/coordinator/events.ts'
import type { JobRecord } from '../../../src/coordinator/job-state.ts'
import { newJob } from '../../../src/coordinator/jobs.ts'
import { obstacles } from '../../../src/coordinator/scheduling/placement.ts'
import type { Manifest } from '../../../src/model/block.ts'
import { reason } from '../../../src/model/reasons.ts'
import { canRunReference } from '../../../src/coordinator/verification/local-checks.ts'
import { unfairTo } from '../../../src/worker/verification/coordinator-fairness.ts'
import { proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const LARGE = { device_requirements: { min_memory: 2 } }
const WITH_INTERNET = { network: 'egress' } as const
const NO_MEMORY = { failureClass: 'app', reason: reason('MEMORY_EXCEEDED', '') } as const

const jobOf = (replicas: number | undefined, app: Partial<Manifest>): JobRecord =>
  simulatedJob(ID, { replicas, estimate: 1 }, 400_000_000_000n, app)

/** Six honest hosts, a malicious one, and a 1 GiB coordinator on which every reference run exceeds memory. */
function run(record: JobRecord, areProven = false): SimulatedNetwork {
  const net = new SimulatedNetwork(1, { unchecked: true })
  Object.assign(net.coordinator.config, { memoryMiB: 1024 })
  for (let i = 0; i < 6; i++) net.addWorker(`w${i}`, { taskMs: 1000, network: `w${i}` })
  net.addWorker('liar', { taskMs: 300, network: 'liar', lies: true, garbles: true })
  if (areProven) proveAll(net, record)
  const handle = net.onCoordinator.bind(net)
  const outcome = { ok: false, ...NO_MEMORY, exitCode: 0, stderrTail: '' } as const
  net.onCoordinator = event => handle(event.kind === 'reference-done' ? { ...event, outcome } : event)
  net.quiet(300)
  net.submit(record, 40)
  net.run(300_000)
  return net
}

it.each([
  [2, false],
  [undefined, false],
  [undefined, true]
])('workers outvote an attacker if the coordinator lacks memory (replicas %s, proven: %s)', (replicas, proven) => {
  const record = jobOf(replicas, LARGE)
  const net = run(record, proven)
  expect([record.state, record.referenceRuns, net.wrong(ID)]).toEqual(['COMPLETED', 1, []])
  expect(new Set(net.coordinator.incidents.map(({ worker }) => worker))).toEqual(new Set(['liar']))
})

it.each([
  { determinism: 'fuzzy', comparator: 'compare' },
  { determinism: 'self-checked', checker: 'check' }
] as const)('an unreadable $determinism result fails no chunk if the coordinator lacks memory', app => {
  const record = jobOf(2, { ...LARGE, ...app })
  const net = run(record)
  expect([record.state, net.wrong(ID)]).toEqual(['COMPLETED', []])
})

it('fails a chunk whose reference run exceeds the memory that its app declares', () => {
  const record = jobOf(2, {})
  run(record)
  expect(record.error?.message).toContain('MEMORY_EXCEEDED')
})

it.each([
  [WITH_INTERNET, { egress: false, runtimes: ['runsc'] }, false],
  [WITH_INTERNET, { egress: true, runtimes: [] }, true],
  [{ runtime: 'runsc' }, { egress: true, runtimes: [] }, false],
  [{ runtime: 'runsc' }, { egress: false, runtimes: ['runsc'] }, true],
  [{}, undefined, true]
])('an app requiring %j can run on a coordinator with %j: %s', (platform_config, containers, runsIt) => {
  const { coordinator } = new SimulatedNetwork(1, { platforms: ['docker'] })
  Object.assign(coordinator.config, { containers })
  expect(canRunReference(coordinator, newJob(jobOf(2, { platform: 'docker', platform_config })))).toBe(runsIt)
})

it.each([
  [undefined, 'NOT_TRUSTED'],
  [2, 'NOT_TRUSTED'],
  [1, 'GPU_MISSING']
])('untrusted workers get no chunk that needs a comparator lacking its GPU (replicas %s)', (replicas, code) => {
  const net = new SimulatedNetwork(1, { trusted: ['named'] })
  for (const name of ['named', 'stranger']) net.addWorker(name, { taskMs: 1000 })
  net.quiet(300)
  const job = newJob(jobOf(replicas, { determinism: 'fuzzy', comparator: 'compare', device_requirements: { gpu: 1 } }))
  const whyNot = [...net.coordinator.workers.values()].map(worker => obstacles(net.coordinator, job, worker, net.now))
  expect(whyNot.map(([first]) => first?.code)).toEqual(['GPU_MISSING', code])
})

it('dropped disputes do not make honest workers distrust the coordinator', () => {
  const net = run(jobOf(2, { ...LARGE, determinism: 'fuzzy', comparator: 'compare' }))
  const honest = [...net.workers.keys()].filter(name => name !== 'liar')
  expect(honest.filter(name => unfairTo(net.worker(name), 'coordinator', net.now) !== undefined)).toEqual([])
})

it.each([
  [['honest', 'late']],
  // The first result is accepted but its files are withheld, which leaves two others.
  [['empty-handed', 'late', 'honest']]
])('with one replica, results of %j do not wait for a comparator that cannot run', order => {
  const net = new SimulatedNetwork(1, { platforms: [] })
  const record = simulatedJob(ID, { replicas: 1, taskTimeout: 600 }, 400_000_000_000n, {
    determinism: 'fuzzy',
    comparator: 'compare'
  })
  const handle = net.onCoordinator.bind(net)
  const held = { commit: new Map<string, CoordinatorEvent>(), reveal: new Map<string, CoordinatorEvent>() }
  net.onCoordinator = event => {
    if (event.kind === 'results-checked') return handle({ ...event, verdict: undefined })
    if (event.kind !== 'message' || (event.message.commit ?? event.message.reveal) === undefined) return handle(event)
    held[event.message.commit === undefined ? 'reveal' : 'commit'].set(event.peer, event)
  }
  net.submit(record, 1)
  // Each gets a speculative copy because its predecessors are late.
  for (const name of [...order.filter(other => other !== 'honest'), 'honest']) {
    net.addWorker(name, { taskMs: 100, network: name, bits: name, withholds: name === 'empty-handed' })
    net.run(300_000, () => held.commit.has(name))
  }
  for (const events of [held.commit, held.reveal]) {
    for (const name of order) handle(events.get(name) as CoordinatorEvent)
    net.run(100)
  }
  net.run(60_000)
  expect([record.state, net.earned('honest') > 0n]).toEqual(['COMPLETED', true])
})
