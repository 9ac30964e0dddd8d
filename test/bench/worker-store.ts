import { mkdtemp, readdir, rm, stat } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Store, Write } from '../../src/model/services.ts'
import { openDurableStore } from '../../src/storage/durable-store.ts'
import { openPlainStore } from '../support/plain-store.ts'
import { ATTEMPTS, type FinishedAttempt } from '../../src/worker/attempts.ts'
import type { Measurement } from './measurement.ts'

const CHUNKS = 5000
const SNAPSHOT_BYTES = 4 * 1024 * 1024

/** A worker's three synced batches per chunk: result, verdict with earnings, and receipt. */
function writesOf(chunk: number): readonly (readonly Write[])[] {
  const hash = chunk.toString(16).padStart(64, '0')
  const attempt: FinishedAttempt = {
    coordinator: '12D3KooWExample',
    id: { jobId: 'j-aaaaaaaaaaaaaaaa', chunk, epoch: 1 },
    spec: { sha256: hash, size: 400 },
    input: { sha256: hash, size: 1000 },
    leasedAtMs: 0,
    chunkSeed: hash,
    lotHash: '0'.repeat(64),
    charged: 'c',
    price: 1000n,
    state: 'COMMITTED',
    acknowledged: false,
    finishedAtMs: 0,
    listBytes: 157,
    outcome: {
      value: hash,
      nonce: hash,
      files: [{ path: 'out.bin', sha256: hash, size: 8 }],
      ran: { appHash: hash, paramsHash: hash },
      usage: { wallMs: 1, cpuMs: 1, peakMemoryBytes: 1 }
    }
  }
  const key = `12D3KooWExample/j-aaaaaaaaaaaaaaaa/${chunk}/1`
  const receipt = JSON.stringify({ body: 'x'.repeat(400), signature: hash + hash })
  return [
    [ATTEMPTS.put(key, attempt)],
    [
      ATTEMPTS.put(key, { ...attempt, state: 'ACCEPTED' }),
      {
        key: 'earnings/12D3KooWExample',
        value: JSON.stringify({ amount: String(chunk), accepted: chunk, rejected: 0 })
      }
    ],
    [
      ATTEMPTS.delete(key),
      { key: 'book/12D3KooWExample', value: '{"lost":"0"}' },
      { key: `receipt/12D3KooWExample/${chunk}`, value: receipt },
      { key: `receipt/12D3KooWExample/${chunk - 2}`, value: undefined }
    ]
  ]
}

async function secondsFor(store: Store): Promise<number> {
  const start = performance.now()
  for (let chunk = 0; chunk < CHUNKS; chunk++) for (const writes of writesOf(chunk)) await store.batch(writes)
  const seconds = (performance.now() - start) / 1000
  await store.close()
  return seconds
}

async function bytesIn(dir: string): Promise<number> {
  const sizes = await Promise.all((await readdir(dir)).map(async name => (await stat(join(dir, name))).size))
  return sizes.reduce((sum, size) => sum + size, 0)
}

/** Per-chunk store latency with and without a mirror, and the mirror's disk use. */
export async function benchWorkerStore(): Promise<readonly Measurement[]> {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-bench-worker-'))
  try {
    const plain = await secondsFor(await openPlainStore(join(dir, 'plain')))
    const mirrorDir = join(dir, 'mirror')
    const durable = await secondsFor(
      await openDurableStore({
        dir: join(dir, 'state'),
        mirrorDir,
        log: () => undefined,
        snapshotBytes: SNAPSHOT_BYTES
      })
    )
    const each = (seconds: number): string => `${((seconds / CHUNKS) * 1000).toFixed(2)} ms`
    const mirrored = (await bytesIn(mirrorDir)) / 2 ** 20
    return [
      {
        name: 'worker store time per chunk, three synced batches',
        value: each(durable),
        baseline: `without checksums and mirror: ${each(plain)}`,
        ratio: plain / durable,
        goal: 0.5
      },
      {
        name: `a worker's mirror after ${CHUNKS} chunks`,
        value: `${mirrored.toFixed(1)} MiB`,
        baseline: 'limit 16 MiB',
        ratio: 16 / mirrored,
        goal: 1
      }
    ]
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
}
