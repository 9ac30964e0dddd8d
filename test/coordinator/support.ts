import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { CoordinatorEvent } from '../../src/coordinator/events.ts'
import { BlockRegistry } from '../../src/coordinator/io/block-registry.ts'
import type { CoordinatorIo } from '../../src/coordinator/io/coordinator-io.ts'
import { imageBlobStore } from '../../src/coordinator/io/content/job-content.ts'
import { JobContentLocks } from '../../src/coordinator/io/content/job-locks.ts'
import { ImageCredentials } from '../../src/coordinator/io/image-credentials.ts'
import { JobListeners, JobLogs } from '../../src/coordinator/io/job-logs.ts'
import { JobStorages } from '../../src/coordinator/io/buckets/job-storages.ts'
import { StepProgress } from '../../src/coordinator/io/step-progress.ts'
import { newJob } from '../../src/coordinator/jobs.ts'
import { WarmPool } from '../../src/runtime/warm/warm-pool.ts'
import { freshState } from '../../src/coordinator/restore.ts'
import { type Job, type JobRecord, newChunk } from '../../src/coordinator/job-state.ts'
import { BORROWED, CHUNKS, RESULTS } from '../../src/coordinator/tables.ts'
import { ImageLibrary } from '../../src/runtime/images/library.ts'
import { EMPTY_LEDGER, Ledger } from '../../src/ledger/ledger.ts'
import type { FileRef } from '../../src/model/files.ts'
import type { BlobRef, Store } from '../../src/model/services.ts'
import { jobEnded } from '../../src/model/states.ts'
import type { Transport } from '../../src/protocol/transport.ts'
import { BorrowedContent } from '../../src/node/borrowed-content.ts'
import { type OpenBlobStore, openBlobStore } from '../../src/storage/blob-store.ts'
import { idleTransport } from '../support/idle-transport.ts'
import { openPlainStore } from '../support/plain-store.ts'
import { DiskReserve } from '../../src/fs/disk-reserve.ts'
import { createLogger } from '../../src/util/logger.ts'
import { lentDirectory } from '../../src/util/paths.ts'
import { simulatedJob } from '../simulation/jobs.ts'
import { SeededRandom } from '../simulation/random.ts'
import { namedSigner } from '../support/signer.ts'
import { JobWaits } from '../../src/coordinator/io/job-waits.ts'
import { AssetLibrary } from '../../src/coordinator/io/assets/asset-library.ts'
import { LayerPieces } from '../../src/storage/pieces/layer-pieces.ts'

/** Coordinator I/O over real stores, with a stub transport. Records posted events. */
export class Bench {
  readonly posted: CoordinatorEvent[] = []
  /** In milliseconds. */
  now = 100_000_000
  /** Stub for fetches from workers. */
  fetch: Transport['fetch'] = () => Promise.reject(new Error('no worker is connected'))
  /** Blocks referenced by future jobs. */
  readonly referencedBlocks = new Set<string>()
  onPost: (event: CoordinatorEvent) => void = () => undefined
  readonly io: CoordinatorIo
  readonly #dir: string
  readonly #store: Store
  #blobs: BorrowedContent
  readonly #stored: OpenBlobStore
  readonly #logs: JobLogs

  private constructor(dir: string, store: Store, stored: OpenBlobStore, blobs: BorrowedContent) {
    this.#dir = dir
    this.#store = store
    this.#stored = stored
    this.#blobs = blobs
    this.#logs = new JobLogs(join(dir, 'logs'), () => undefined)
    const credentials = new ImageCredentials(join(dir, 'image-credentials.json'))
    const clock = { now: () => this.now }
    const locks = new JobContentLocks(clock)
    const io: Omit<CoordinatorIo, 'storage' | 'waits'> = {
      state: freshState(
        { signer: namedSigner('coordinator'), bootId: '0'.repeat(32) },
        1,
        { trusted: new Set(), user: 'local', defaultBudget: 1n, leaseTtlMs: 10_000, platforms: [] },
        new Ledger(EMPTY_LEDGER)
      ),
      store,
      reserve: new DiskReserve(dir),
      pool: new WarmPool({ slots: 1, memoryMiB: () => Infinity }),
      archive: { append: () => Promise.reject(new Error('nothing is archived here')), pieces: async function* () {} },
      blobs,
      transport: {
        ...idleTransport('coordinator'),
        fetch: async (...args) => {
          await this.fetch(...args)
        }
      },
      executors: new Map(),
      memoryMiB: 4096,
      images: new ImageLibrary({
        blobs: imageBlobStore(blobs, { store, clock, locks }),
        store,
        architecture: 'amd64',
        maxBytes: 1000,
        quotaBytes: 1,
        needed: () => new Set(),
        now: clock.now,
        log: () => undefined
      }),
      assets: new AssetLibrary(join(dir, 'assets'), store, clock),
      layers: new LayerPieces(join(dir, 'assets'), blobs, clock),
      lentDir: join(dir, 'lent'),
      openLocation: () => Promise.reject(new Error('these jobs name no places')),
      blocks: new BlockRegistry(store, blobs, credentials, new DiskReserve(dir)),
      credentials,
      secrets: () => Promise.resolve({}),
      hasAllContent: user => user === 'local',
      referencedBlocks: async () => this.referencedBlocks,
      changes: new JobListeners(),
      steps: new StepProgress(clock, new JobListeners()),
      openPlace: () => Promise.reject(new Error('these jobs name no places')),
      committedFiles: () => Promise.reject(new Error('there are no command jobs')),
      logs: this.#logs,
      locks,
      limiters: new Map(),
      clock,
      random: new SeededRandom(1),
      log: createLogger('silent'),
      post: event => {
        this.posted.push(event)
        this.onPost(event)
      },
      request: () => Promise.reject(new Error('commands are not taken here')),
      flushed: () => Promise.resolve(),
      caughtUp: () => Promise.resolve()
    }
    this.io = { ...io, storage: new JobStorages(io), waits: new JobWaits(io) }
  }

  static async open(): Promise<Bench> {
    const dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
    const [store, stored] = [await openPlainStore(join(dir, 'state')), await openBlobStore(join(dir, 'blobs'))]
    const borrowing = { store, dir: lentDirectory(dir), onLost: () => undefined }
    return new Bench(dir, store, stored, await BorrowedContent.open(stored, borrowing))
  }

  async close(): Promise<void> {
    await this.#logs.close()
    await this.#blobs.close()
    await this.#store.close()
    await this.#stored.close()
    await rm(this.#dir, { recursive: true, force: true })
  }

  /** Creates a job and, given an input, stores one chunk with its result. */
  async job(id: string, state: JobRecord['state'], input?: BlobRef, result: readonly FileRef[] = []): Promise<Job> {
    const job = newJob({ ...simulatedJob(id), state, createdAt: this.now })
    this.io.state.jobs.set(id, job)
    if (!jobEnded(job.record.state)) this.io.state.unfinishedJobs.add(job)
    if (input === undefined) return job
    const chunk = newChunk(0, input, 2)
    job.chunks.push(chunk)
    await this.#store.batch([CHUNKS.put([id, 0], chunk), RESULTS.put([id, 0], result)])
    return job
  }

  /** Reopens the content with a chunk that an earlier release stored as a part of other content. */
  async borrow({ sha256, size }: BlobRef, of: string, start: number): Promise<void> {
    await this.#blobs.close()
    await this.#store.batch([BORROWED.put(sha256, { of, size, parts: [{ start, end: start + size }] })])
    const options = { store: this.#store, dir: lentDirectory(this.#dir), onLost: () => undefined }
    this.#blobs = await BorrowedContent.open(this.#stored, options)
    Object.assign(this.io, { blobs: this.#blobs })
  }

  async put(text: string): Promise<FileRef> {
    return { path: 'out.bin', ...(await this.#blobs.put(Buffer.from(text))) }
  }

  async has(ref: BlobRef): Promise<boolean> {
    return await this.#blobs.has(ref.sha256)
  }
}
