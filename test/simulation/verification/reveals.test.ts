import { describe, expect, it } from 'vitest'
import type { FileRef } from '../../../src/model/files.ts'
import { RESULTS } from '../../../src/coordinator/tables.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const GIB = 1024 ** 3

describe('a reveal', () => {
  it.each<[string, RegExp, (files: readonly FileRef[]) => readonly FileRef[]]>([
    ['escapes its directory', /unsafe path/, files => files.map(file => ({ ...file, path: '../../etc/passwd' }))],
    ['is an absolute path', /unsafe path/, files => files.map(file => ({ ...file, path: '/etc/passwd' }))],
    ['is listed twice', /twice/, files => [...files, ...files]],
    [
      'is also a directory',
      /both as a file and as a directory/,
      files => [...files, ...files.map(file => ({ ...file, path: `${file.path}/x` }))]
    ],
    [
      'is over the size limit',
      /3221225472 bytes, 2147483648 are allowed/,
      files => files.map(file => ({ ...file, size: 3 * GIB }))
    ]
  ])('is rejected with a reason if a file %s, even with one replica', (_, text, shows) => {
    const network = new SimulatedNetwork(51)
    network.addWorker('hostile', { taskMs: 10, shows })
    network.addWorker('w1', { taskMs: 500 })
    network.submit(simulatedJob(ID, { replicas: 1 }), 10)
    network.run(600_000)
    const job = network.coordinator.jobs.get(ID)
    expect(job?.record.state).toBe('COMPLETED')
    expect(network.earned('hostile')).toBe(0n)
    const [incident] = network.coordinator.incidents
    expect(incident).toMatchObject({ worker: 'hostile', reason: { code: 'BAD_REVEAL' } })
    expect(incident?.reason.text).toMatch(text)
    expect(network.coordinator.reputations.get('w1')?.strikes).toEqual([])
  })
  it.each<[string, (attestation: Uint8Array) => Uint8Array]>([
    ['without a signature', () => new Uint8Array()],
    ['with an invalid signature', attestation => attestation.map((byte, i) => (i === 9 ? byte ^ 1 : byte))]
  ])('is rejected with a strike %s', (_, attests) => {
    const network = new SimulatedNetwork(54)
    network.addWorker('hostile', { taskMs: 10, attests })
    network.addWorker('w1', { taskMs: 500 })
    network.submit(simulatedJob(ID, { replicas: 1 }), 10)
    network.run(600_000)
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
    expect(network.earned('hostile')).toBe(0n)
    expect(network.coordinator.incidents[0]).toMatchObject({
      worker: 'hostile',
      reason: { code: 'BAD_REVEAL', text: expect.stringMatching(/did not sign/) }
    })
    expect(network.coordinator.reputations.get('w1')?.strikes).toEqual([])
  })
  it('is sorted by path, since the result hash does not cover file order', () => {
    const network = new SimulatedNetwork(57)
    const named = (paths: string) => (files: readonly FileRef[]) =>
      files.flatMap(file => Array.from(paths, path => ({ ...file, path })))
    network.addWorker('w1', { taskMs: 10, shows: named('abc') })
    network.addWorker('hostile', { taskMs: 10, shows: named('cab') })
    network.submit(simulatedJob(ID, { replicas: 2 }), 10)
    network.run(600_000)
    const results = network.written().filter(({ key }) => key.startsWith(RESULTS.key([ID])))
    const orders = results.map(({ value }) => RESULTS.decode(value ?? '').map(({ path }) => path))
    expect(orders).toEqual(Array(10).fill(['a', 'b', 'c']))
  })
  it('is accepted if it arrived while the files of another result were unavailable', () => {
    const network = new SimulatedNetwork(52, { fetchMs: 5000 })
    network.addWorker('hoarder', { taskMs: 10_000, withholds: true })
    network.submit(simulatedJob(ID, { replicas: 1 }), 1)
    network.run(1000)
    network.addWorker('w1', { taskMs: 9000 })
    network.run(40_000)
    const job = network.coordinator.jobs.get(ID)
    expect(job?.record).toMatchObject({ state: 'COMPLETED', executions: 2 })
    expect(network.earned('w1')).toBeGreaterThan(0n)
    expect(network.earned('hoarder')).toBe(0n)
  })
  it('is not awaited indefinitely from a worker that keeps resuming', () => {
    const network = new SimulatedNetwork(55)
    network.addWorker('holder', { taskMs: 10, hides: true })
    network.submit(simulatedJob(ID, { replicas: 1 }), 1)
    network.run(1000)
    network.addWorker('w1', { taskMs: 100 })
    for (let i = 0; i < 20; i++) {
      network.run(5000)
      const live = [{ jobId: ID, chunk: 0, epoch: 1 }]
      network.onCoordinator({ kind: 'message', peer: 'holder', message: { resume: { live } } })
    }
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
    expect(network.earned('holder')).toBe(0n)
  })
  // A man-in-the-middle could block the reveal requests and pass only heartbeats.
  it('that never arrives causes reassignment but no strike', () => {
    const network = new SimulatedNetwork(55, { platforms: [] })
    network.addWorker('held', { taskMs: 10, hides: true })
    network.submit(simulatedJob(ID, { replicas: 1 }), 4)
    network.run(35_000)
    network.addWorker('w1', { taskMs: 100 })
    network.run(40_000)
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
    expect(network.coordinator.reputations.get('held')?.strikes ?? []).toEqual([])
    expect(network.earned('held')).toBe(0n)
  })
  it('that arrives slowly blocks its chunk no longer than a straggler', () => {
    const network = new SimulatedNetwork(57, { platforms: [] })
    network.addWorker('slow', { taskMs: 100, losesReveals: 3 })
    network.submit(simulatedJob(ID, { replicas: 1 }), 1)
    network.run(1000)
    network.addWorker('w1', { taskMs: 100 })
    network.run(10_000)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', executions: 2 })
  })
  it.each([
    [2, 1],
    [3, 2]
  ])('is requested again without a strike after %i interrupted fetches', (losesReveals, executions) => {
    const network = new SimulatedNetwork(53, { platforms: [] })
    network.addWorker('unlucky', { taskMs: 100, losesReveals })
    network.submit(simulatedJob(ID, { replicas: 1 }), 1)
    network.run(90_000)
    network.addWorker('w1', { taskMs: 100 })
    network.run(200_000)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', executions })
    expect(network.coordinator.incidents).toEqual([])
    expect(network.coordinator.reputations.get('unlucky')?.strikes ?? []).toEqual([])
    expect(network.earned('unlucky') > 0n).toBe(losesReveals < 3)
  })
})

it('a worker that reconnects in another role cannot renew its leases', () => {
  const net = new SimulatedNetwork(1)
  net.addWorker('w', { taskMs: 600_000, slots: 1 })
  net.submit(simulatedJob(ID, { replicas: 1, taskTimeout: 3600 }), 1)
  net.quiet(5000)
  const [attempt] = net.coordinator.jobs.get(ID)?.chunks[0]?.attempts ?? []
  expect(attempt?.state).toBe('RUNNING')
  net.onCoordinator({ kind: 'peer-down', peer: 'w' })
  net.onCoordinator({ kind: 'peer-up', peer: 'w', role: 'other' })
  net.quiet(30_000)
  expect(attempt?.state).toBe('EXPIRED')
})
