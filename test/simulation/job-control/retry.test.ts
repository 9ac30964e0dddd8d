import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { loadCoordinator } from '../../../src/coordinator/restore.ts'
import type { CoordinatorState } from '../../../src/coordinator/state.ts'
import { JOBS } from '../../../src/coordinator/tables.ts'
import type { FileRef } from '../../../src/model/files.ts'
import type { Write } from '../../../src/model/services.ts'
import { openPlainStore } from '../../support/plain-store.ts'
import { folder } from '../../support/folder.ts'
import { simulatedJob, taskRef } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { readReceipt, receiptOf } from '../receipt.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

/** The coordinator state after a restart from disk. */
async function reloaded(network: SimulatedNetwork): Promise<CoordinatorState> {
  const { signer, bootId, config } = network.coordinator
  const store = await openPlainStore(join(await folder(), 'state'))
  try {
    await store.batch(network.written())
    return await loadCoordinator(store, { signer, bootId }, config, network.now)
  } finally {
    await store.close()
  }
}

describe('a timed-out job', () => {
  it('gets a fresh, persisted timeout on retry', () => {
    const network = new SimulatedNetwork(31)
    network.submit(simulatedJob(ID, { replicas: 1, jobTimeout: 20 }), 3)
    network.run(60_000)
    const job = network.coordinator.jobs.get(ID)
    expect(job?.record.error?.code).toBe('NS_E_JOB_TIMEOUT')
    network.now += 600_000
    network.onCoordinator({ kind: 'retry', jobId: ID })
    const retriedAt = network.now
    if (job === undefined) throw new Error('the job is gone')
    expect(JOBS.decode(JOBS.put(ID, job.record).value ?? '').startedAt).toBe(retriedAt)
    network.addWorker('w1', { taskMs: 100 })
    network.run(60_000)
    expect(job.record.state).toBe('COMPLETED')
  })
})

describe('a job with failed chunks', () => {
  it('reruns only those chunks on retry', () => {
    const network = new SimulatedNetwork(33, { platforms: [] })
    network.addWorker('w1', { taskMs: 100, failsWith: 'app', failures: 1, failsOn: 9 })
    network.addWorker('w2', { taskMs: 100, failsWith: 'app', failures: 1, failsOn: 9 })
    network.submit(simulatedJob(ID, { replicas: 1 }), 10)
    network.run(60_000)
    const job = network.coordinator.jobs.get(ID)
    expect(job?.record.state).toBe('FAILED')
    const decided = job?.chunks.filter(chunk => chunk.state === 'DECIDED').map(chunk => chunk.index) ?? []
    network.onCoordinator({ kind: 'retry', jobId: ID })
    network.run(60_000)
    expect(job?.record.state).toBe('COMPLETED')
    expect(decided).toHaveLength(9)
    expect(decided.map(index => network.executions.get(`${ID}/${index}`))).toEqual(Array(9).fill(1))
    expect(network.executions.get(`${ID}/9`)).toBe(3)
  })

  it('keeps finished chunks on retry with a fixed app and attributes each result in the receipt', async () => {
    const network = new SimulatedNetwork(34, { platforms: [] })
    for (const name of ['w1', 'w2']) network.addWorker(name, { taskMs: 100, failsWith: 'app', failures: 1, failsOn: 9 })
    const record = simulatedJob(ID, { replicas: 1 })
    network.submit(record, 10)
    network.run(60_000)
    const { app } = record.spec
    const replacement = { ...app, hash: 'c'.repeat(64), manifest: { ...app.manifest, version: '1.1' } }
    const task = taskRef({ ...record, spec: { ...record.spec, app: replacement } }, 10)
    network.onCoordinator({ kind: 'retry', jobId: ID, replacement: { app: replacement, params: {}, task } })
    // After an immediate crash it resumes with the fixed app.
    const again = (await reloaded(network)).jobs.get(ID)
    expect(again).toMatchObject({ record: { state: 'RUNNING', spec: { app: replacement } }, task: { ref: task } })
    expect(again?.chunks.filter(({ state }) => state === 'DECIDED')).toHaveLength(9)
    network.run(60_000)
    expect(network.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
    expect(network.executions.get(`${ID}/3`)).toBe(1)
    const { chunks, apps } = readReceipt(await receiptOf(network, ID))
    expect(apps.map(({ name }) => name)).toEqual(['sim@1.0', 'sim@1.1'])
    expect(chunks.map(({ app: place = 0 }) => place)).toEqual([0, 0, 0, 0, 0, 0, 0, 0, 0, 1])
    const changed = (await receiptOf(network, ID)).replace('"app":1', '"app":0')
    expect(() => readReceipt(changed)).toThrow(/chunk 9: the attestation of worker w\d does not hold/)
  })

  it('rejects a replacement app validated before partitioning, without striking workers', () => {
    const network = new SimulatedNetwork(37, { platforms: [] })
    const record = simulatedJob(ID, { replicas: 1 })
    network.submit(record, 3)
    network.onCoordinator({ kind: 'step-failed', jobId: ID, error: { code: 'NS_E_JOB_TIMEOUT', message: 'late' } })
    const { app } = record.spec
    // Workers would run the old task and attest to parameters other than the job's.
    const replacement = { app: { ...app, hash: 'c'.repeat(64) }, params: { other: 1 } }
    expect(() => network.onCoordinator({ kind: 'retry', jobId: ID, replacement })).toThrow(/has changed/)
    network.onCoordinator({ kind: 'retry', jobId: ID })
    network.addWorker('w1', { taskMs: 100 })
    network.run(60_000)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'COMPLETED', strikes: 0 })
  })

  it('drops the image of a replaced app without results, so images cannot accumulate', () => {
    const network = new SimulatedNetwork(38, { platforms: [] })
    const record = simulatedJob(ID, { replicas: 1 })
    network.submit(record, 3)
    const image = { reference: 'a', architecture: 'amd64', config: { sha256: 'a'.repeat(64), size: 1 }, layers: [] }
    for (const hash of ['c', 'd', 'e', 'e'].map(letter => letter.repeat(64))) {
      network.onCoordinator({ kind: 'step-failed', jobId: ID, error: { code: 'NS_E_JOB_TIMEOUT', message: 'late' } })
      const replacement = { app: { ...record.spec.app, hash }, params: {}, images: { [hash]: image } }
      network.onCoordinator({ kind: 'retry', jobId: ID, replacement: { ...replacement, task: taskRef(record, 3) } })
      expect(network.coordinator.jobs.get(ID)?.record.spec.images).toEqual({ [hash]: image })
    }
  })

  it('rejects a replacement app when all chunks are done', () => {
    const network = new SimulatedNetwork(35)
    network.addWorker('w1', { taskMs: 100 })
    const record = simulatedJob(ID, { replicas: 1 })
    network.submit(record, 3)
    network.run(60_000, job => job.record.state === 'ASSEMBLING')
    network.onCoordinator({ kind: 'step-failed', jobId: ID, error: { code: 'NS_E_ENGINE_FAILED', message: 'no' } })
    const replacement = { app: record.spec.app, params: {}, task: taskRef(record, 3) }
    expect(() => network.onCoordinator({ kind: 'retry', jobId: ID, replacement })).toThrow(/all 3 chunks .* are done/)
    expect(network.coordinator.jobs.get(ID)?.record).toMatchObject({ state: 'FAILED', spec: record.spec })
  })
})

it('stores a long result list once, apart from its chunk, and restores it after a restart', async () => {
  const written: string[] = []
  const onBatch = (writes: readonly Write[]): void => {
    for (const { key, value = '' } of writes) if (value.includes('out-999.bin')) written.push(key)
  }
  const network = new SimulatedNetwork(36, { onBatch })
  const shows = ([file]: readonly FileRef[]): readonly FileRef[] =>
    Array.from({ length: 1000 }, (_, i) => ({ sha256: '', size: 1, ...file, path: `out-${i}.bin` }))
  for (const name of ['w1', 'w2']) network.addWorker(name, { taskMs: 1000, shows })
  network.submit(simulatedJob(ID), 10)
  network.run(5000)
  const shown = (state: CoordinatorState) =>
    (state.jobs.get(ID)?.chunks ?? []).flatMap(({ attempts }) => attempts.map(({ result }) => result))
  expect(shown(network.coordinator).some(result => result?.files?.length === 1000)).toBe(true)
  expect(written.filter(key => key.startsWith('chunk/'))).toEqual([])
  expect(new Set(written).size).toBe(written.length)
  expect(shown(await reloaded(network))).toEqual(shown(network.coordinator))
})
