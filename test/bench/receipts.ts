import { createHash } from 'node:crypto'
import { createWriteStream } from 'node:fs'
import { mkdtemp, rm, stat } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { checkReceiptFile } from '../../src/sdk/receipts/check.ts'
import { jobReceipt } from '../../src/coordinator/io/job-receipt.ts'
import { taskOf } from '../../src/coordinator/scheduling/task.ts'
import { type JobRecord, newChunk } from '../../src/coordinator/job-state.ts'
import { BATCHES, CHUNKS, TASK_SPECS } from '../../src/coordinator/tables.ts'
import type { Store } from '../../src/model/services.ts'
import { provenanceHashesOf } from '../../src/model/task.ts'
import { loadIdentity } from '../../src/network/identity.ts'
import { nodeSigner, peerVerifier } from '../../src/protocol/signing.ts'
import { openPlainStore } from '../support/plain-store.ts'
import { BATCH_SIZE, type BatchResult, drawBatch } from '../../src/verification/audit-draw.ts'
import { signAttestation } from '../../src/verification/commitment.ts'
import { simulatedJob } from '../simulation/jobs.ts'
import type { Measurement } from './measurement.ts'

const CHUNK_COUNT = 100_000
const GOAL_SECONDS = 60
const GOAL_BYTES = 1024
/** Peak RSS growth allowed while creating the receipt. */
const GOAL_MIB = 256

/** Cost of creating and verifying the receipt of a 100,000-chunk job with batched audits. */
export async function benchReceipts(): Promise<readonly Measurement[]> {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-bench-receipts-'))
  try {
    const { peerId, privateKey } = await loadIdentity(dir)
    const signer = nodeSigner(peerId, privateKey.raw)
    const store = await openPlainStore(join(dir, 'state'))
    const record = await fill(store, signer)
    const file = join(dir, 'receipt.json')
    let peak = 0
    const before = process.memoryUsage().rss
    const watch = setInterval(() => {
      peak = Math.max(peak, process.memoryUsage().rss - before)
    }, 20)
    const making = await seconds(async () => {
      await pipeline(Readable.from(jobReceipt({ record, store, signer })), createWriteStream(file))
    })
    clearInterval(watch)
    await store.close()
    const checking = await seconds(async () => {
      const { problems } = await checkReceiptFile(file, { verify: peerVerifier() })
      if (problems.count > 0) throw new Error(`the receipt does not hold: ${JSON.stringify(problems.named[0])}`)
    })
    const bytes = (await stat(file)).size / CHUNK_COUNT
    const mib = peak / 1024 ** 2
    return [
      {
        name: `creating the receipt of ${CHUNK_COUNT} chunks`,
        value: `${making.toFixed(1)} s`,
        baseline: `goal ${GOAL_SECONDS} s`,
        ratio: GOAL_SECONDS / making,
        goal: 1
      },
      {
        name: 'peak memory growth',
        value: `${mib.toFixed(0)} MiB`,
        baseline: `goal ${GOAL_MIB} MiB`,
        ratio: GOAL_MIB / mib,
        goal: 1
      },
      {
        name: 'receipt size',
        value: `${bytes.toFixed(0)} bytes a chunk`,
        baseline: `goal ${GOAL_BYTES} bytes`,
        ratio: GOAL_BYTES / bytes,
        goal: 1
      },
      {
        name: `receipt verification, ${CHUNK_COUNT} attestations included`,
        value: `${checking.toFixed(1)} s`,
        baseline: `goal ${GOAL_SECONDS} s`,
        ratio: GOAL_SECONDS / checking,
        goal: 1
      }
    ]
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
}

async function seconds(run: () => Promise<void>): Promise<number> {
  const start = performance.now()
  await run()
  return (performance.now() - start) / 1000
}

/** An ended job in a store, as the coordinator leaves it. */
async function fill(store: Store, signer: ReturnType<typeof nodeSigner>): Promise<JobRecord> {
  const record = {
    ...simulatedJob('j-aaaaaaaaaaaaaaaa', { replicas: undefined }),
    state: 'COMPLETED' as const,
    chunkCount: CHUNK_COUNT,
    endedAt: 2_000_000
  }
  const task = taskOf(record.spec, CHUNK_COUNT)
  const specHash = sha256(JSON.stringify(task))
  await store.batch([TASK_SPECS.put(record.id, { sha256: specHash, size: 1 })])
  const work = {
    ...provenanceHashesOf(task),
    specHash,
    worker: signer.self,
    coordinator: signer.self,
    exitCode: 0,
    jobId: record.id,
    epoch: 1
  }
  for (let first = 0; first < CHUNK_COUNT; first += BATCH_SIZE) {
    const results: BatchResult[] = Array.from({ length: Math.min(BATCH_SIZE, CHUNK_COUNT - first) }, (_, i) => [
      first + i,
      1,
      sha256(`commitment ${first + i}`)
    ])
    const draw = { results, drawn: [...drawBatch(record.seed, record.id, results, 0.25)], passes: 20 }
    await store.batch([BATCHES.put([record.id, batchId(first)], { worker: signer.self, draw, told: true })])
  }
  for (let first = 0; first < CHUNK_COUNT; first += 1000) {
    await store.batch(
      Array.from({ length: 1000 }, (_, i) => {
        const index = first + i
        const chunk = newChunk(index, { sha256: sha256(`input ${index}`), size: 100 }, 1)
        Object.assign(chunk, { state: 'DECIDED', epoch: 1, value: sha256(`result ${index}`), risk: 0 })
        chunk.attempts = [
          {
            epoch: 1,
            worker: signer.self,
            trusted: true,
            price: 1_000_000n,
            holdId: 'h',
            leasedAt: 1,
            ahead: 0,
            state: 'SETTLED',
            expiresAt: 1,
            commitment: { hash: '', at: 1, batch: { id: batchId(index), place: index % BATCH_SIZE } },
            result: {
              value: chunk.value ?? '',
              attestation: signAttestation(
                { ...work, chunk: index, inputHash: chunk.input.sha256, resultHash: chunk.value ?? '' },
                signer
              )
            }
          }
        ]
        return CHUNKS.put([record.id, index], chunk)
      })
    )
  }
  return record
}

function batchId(index: number): string {
  return `1.${Math.floor(index / BATCH_SIZE)}`
}

function sha256(text: string): string {
  return createHash('sha256').update(text).digest('hex')
}
