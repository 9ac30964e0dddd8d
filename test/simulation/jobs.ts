import { createHash } from 'node:crypto'
import type { CoordinatorEvent, ReusedResult } from '../../src/coordinator/events.ts'
import { CHUNKS, RESULTS } from '../../src/coordinator/tables.ts'
import { taskOf } from '../../src/coordinator/scheduling/task.ts'
import type { Job, JobRecord } from '../../src/coordinator/job-state.ts'
import type { Block, Manifest } from '../../src/model/block.ts'
import type { BlobRef } from '../../src/model/services.ts'
import { provenanceHashesOf } from '../../src/model/task.ts'
import { appClass, newWorkerReputation } from '../../src/verification/worker-reputation.ts'
import type { SimulatedNetwork } from './network.ts'
import { ReuseRules } from '../../src/coordinator/reuse/rules.ts'
import type { CoordinatorState } from '../../src/coordinator/state.ts'

const app: Block = {
  manifest: {
    name: 'sim',
    version: '1.0',
    type: 'app',
    description: '',
    entrypoint: 'app.wasm',
    platform: 'wasm',
    platform_config: {},
    device_requirements: {},
    determinism: 'bitwise'
  },
  files: [{ path: 'app.wasm', size: 1, sha256: 'a'.repeat(64) }],
  hash: 'b'.repeat(64)
}

const IMAGE = {
  reference: 'localhost/sim:1',
  architecture: 'amd64',
  config: { sha256: 'c'.repeat(64), size: 1 },
  layers: []
}

/** What every task of a simulated job runs. */
export const RAN = provenanceHashesOf({ files: app.files, params: '{}' })

export const RAN_IN_CONTAINER = { ...RAN, imageDigest: IMAGE.config.sha256 }

/** Reference to the task specification that workers would fetch. */
export function taskRef({ spec }: JobRecord, chunks: number): BlobRef {
  const text = JSON.stringify(taskOf(spec, chunks))
  return { sha256: createHash('sha256').update(text).digest('hex'), size: text.length }
}

export function inputsOf(chunks: number, size: number): readonly BlobRef[] {
  return Array.from({ length: chunks }, (_, i) => ({
    sha256: createHash('sha256').update(`input ${i}`).digest('hex'),
    size
  }))
}

/** @param confidence undefined for the product's default, which checks every untrusted result */
export function withConfidence(record: JobRecord, confidence: number | undefined): JobRecord {
  return { ...record, spec: { ...record.spec, config: { ...record.spec.config, confidence } } }
}

/** An accepted job record with dummy content, which the cores never read. It states `--confidence 99`. */
export function simulatedJob(
  id: string,
  config: Partial<JobRecord['spec']['config']> = {},
  budget = 1_000_000_000n,
  manifest: Partial<Manifest> = {}
): JobRecord {
  return {
    id,
    spec: {
      name: id,
      description: '',
      app: { ...app, manifest: { ...app.manifest, ...manifest } },
      partitioner: { builtin: 'passthrough' },
      assembler: { builtin: 'passthrough' },
      params: { partitioner: {}, app: {}, assembler: {} },
      source: [],
      ...(manifest.platform === 'docker' ? { images: { [app.hash]: IMAGE } } : {}),
      config: {
        taskTimeout: 60,
        jobTimeout: 0,
        retries: 5,
        replicas: 2,
        confidence: 99,
        trust: 'open',
        allowWasm: false,
        allowPartial: false,
        estimate: 0.1,
        isolation: 'process',
        isTestJob: false,
        ...config
      }
    },
    createdAt: 1_000_000,
    startedAt: 1_000_000,
    budget,
    maxPrice: budget,
    user: 'local',
    seed: '00',
    state: 'SUBMITTED',
    stateSince: 1_000_000,
    times: {},
    chunkCount: 0,
    outputs: 0,
    spent: 0n,
    ownWork: 0n,
    ownUncounted: {},
    runMs: [],
    executions: 0,
    disputes: 0,
    referenceRuns: 0,
    strikes: 0,
    strangers: 0,
    checks: { batches: 0, audits: 0, revoked: 0, comparisons: 0, disagreements: 0 },
    failed: 0,
    risk: 0,
    verified: 0,
    decided: 0
  }
}

/**
 * Makes the coordinator lease many chunks of the next job to `worker` in advance, by giving it a history of short
 * tasks and high latency.
 */
export function leaseAhead(network: SimulatedNetwork, worker: string): void {
  network.submit(simulatedJob('j-bbbbbbbbbbbbbbbb', { replicas: 1, estimate: 0.001 }), 200)
  network.run(20_000)
  const view = network.coordinator.workers.get(worker)
  if (view !== undefined) view.overheadMs = 1000
}

/** The response to `read-paid`, read synchronously. */
export function paidRead(
  { jobId, chunks }: { readonly jobId: string; readonly chunks: readonly number[] },
  peek: (key: string) => string | undefined
): CoordinatorEvent {
  const read = chunks.map(index => CHUNKS.decode(peek(CHUNKS.key([jobId, index])) ?? ''))
  return { kind: 'paid-read', jobId, read }
}

/** The results that a job with the same chunks as its earlier job may take over, read synchronously. */
export function reusableResults(
  state: CoordinatorState,
  job: Job,
  now: number,
  peek: (key: string) => string | undefined
): readonly ReusedResult[] {
  const earlier = state.jobs.get(job.record.spec.reuse?.job ?? '')?.record
  if (earlier?.endedAt === undefined) return []
  const rules = new ReuseRules(state, job, earlier, now)
  return Array.from({ length: earlier.chunkCount }).flatMap((_, index) => {
    const [chunk, files] = [CHUNKS, RESULTS].map(table => peek(table.key([earlier.id, index])))
    if (chunk === undefined || files === undefined) return []
    const result = rules.judge(CHUNKS.decode(chunk))
    return typeof result === 'string' ? [] : { ...result, index, files: RESULTS.decode(files) }
  })
}

/** Marks all workers as proven for the job's app. */
export function proveAll(net: SimulatedNetwork, { spec } = simulatedJob(''), passes = 200): void {
  const apps = { [appClass(spec.app, spec.images?.[spec.app.hash]?.config.sha256)]: { passes, at: net.now } }
  for (const name of net.workers.keys()) net.coordinator.reputations.set(name, { ...newWorkerReputation(name), apps })
}

/** Disconnects workers and returns a function that reconnects some of them. */
export function disconnectWorkers(net: SimulatedNetwork, names: readonly string[]): (names: readonly string[]) => void {
  const away = new Map(net.workers)
  for (const peer of names) {
    net.workers.delete(peer)
    net.onCoordinator({ kind: 'peer-down', peer })
  }
  return back => {
    for (const name of back) {
      const worker = away.get(name)
      if (worker !== undefined) net.takeWorker(name, worker.state, worker.behaviour)
    }
  }
}
