import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type Platform, PLATFORMS } from '../../src/model/block.ts'
import type { BlobRef } from '../../src/model/services.ts'
import type { Executor, Task, TaskIo, TaskOutcome, TaskSpec } from '../../src/model/task.ts'
import type { Message } from '../../src/protocol/control.ts'
import { type OpenBlobStore, openBlobStore } from '../../src/storage/blob-store.ts'
import { ContentLocks } from '../../src/storage/content-locks.ts'
import { createLogger } from '../../src/util/logger.ts'
import { type ContentWait, type LeasedTask, localKey } from '../../src/worker/attempts.ts'
import { ContentProvenance } from '../../src/storage/content-provenance.ts'
import { Admission } from '../../src/worker/owner/admission.ts'
import type { TaskResult } from '../../src/worker/state.ts'
import { type TaskHook, TaskRunner } from '../../src/worker/task-runner.ts'
import { coordinatorPolicy } from '../../src/worker/coordinator-policy.ts'

const USAGE = { wallMs: 1, cpuMs: 1, peakMemoryBytes: 1 }

/** Real blob stores of a coordinator and a worker, joined by a transport that tests can stall. */
export class TwoStores {
  readonly admission = new Admission(2, { tasks: 2, memoryMiB: 2048, suspended: false, release: false }, 30)
  readonly there: OpenBlobStore
  readonly here: OpenBlobStore
  readonly holds = new ContentLocks()
  readonly given = new ContentProvenance()
  readonly fetched: string[] = []
  /** Content waits reported by the runner. */
  readonly waits: (readonly [key: string, wait: ContentWait | undefined])[] = []
  /** Content released by the runner. */
  readonly unused: string[] = []
  /** Messages sent to the coordinator. */
  readonly sent: Message[] = []
  /** Tasks passed to the executor. */
  readonly tasks: Task[] = []
  /** Called before each transfer. */
  onFetch: (ref: BlobRef, signal: AbortSignal) => Promise<void> = () => Promise.resolve()
  /** Called before each send, to simulate backpressure. */
  hasCapacity: (message: Message, signal: AbortSignal) => Promise<boolean> = () => Promise.resolve(true)
  /** The stub app. Returns result files by path. */
  app: (task: Task, io: TaskIo) => Promise<Readonly<Record<string, string>>> = () =>
    Promise.resolve({ 'out.bin': 'done' })
  /** Output quota per task. */
  roomBytes = 100_000
  /** Free disk space on the worker. */
  diskMiB = 100
  isNearlyFull = false
  /** The sandbox's outcome; success by default. */
  outcome: TaskOutcome = { ok: true, usage: USAGE, logs: { stdout: '', stderr: '', truncated: false } }
  hook: TaskHook = {}
  fetchImage: NonNullable<Executor['fetchImage']> = () => Promise.resolve(() => undefined)
  /** Peer id of the worker's own coordinator. */
  own = ''
  readonly runner: TaskRunner
  readonly #dir: string

  private constructor(dir: string, there: OpenBlobStore, here: OpenBlobStore) {
    this.#dir = dir
    this.there = there
    this.here = here
    this.runner = new TaskRunner({
      blobs: here,
      locks: this.holds,
      given: this.given,
      transport: {
        sendBehind: async (_, message, signal) =>
          (await this.hasCapacity(message, signal)) && this.sent.push(message) > 0,
        secrets: () => Promise.resolve({}),
        fetch: async (_, ref, into, signal) => {
          await this.onFetch(ref, signal)
          if (await into.has(ref.sha256)) return
          this.fetched.push(ref.sha256)
          await into.put(this.there.open(ref.sha256), { expect: ref.sha256, maxBytes: ref.size, signal })
        }
      },
      executors: new Map(PLATFORMS.map(platform => [platform, this.#executor(platform)])),
      random: { bytes: length => new Uint8Array(length), fraction: () => 0 },
      log: createLogger('silent'),
      hook: {
        afterRun: async (usage, signal) => (await this.hook.afterRun?.(usage, signal)) ?? usage,
        changeResult: async (result, blobs, signal) => (await this.hook.changeResult?.(result, blobs, signal)) ?? result
      },
      bounds: () => ({
        memoryMiB: 1024,
        diskMiB: this.diskMiB,
        outputBytes: this.roomBytes,
        isNearlyFull: this.isNearlyFull
      }),
      admission: this.admission,
      unwanted: () => undefined,
      policyOf: peer => coordinatorPolicy({ config: { own: new Set(peer === this.own ? [peer] : []) } }, peer),
      onWait: (key, wait) => {
        this.waits.push([key, wait])
      },
      onUnused: content => {
        this.unused.push(...content)
      }
    })
  }

  static async open(): Promise<TwoStores> {
    const dir = await mkdtemp(join(tmpdir(), 'nightshift-test-'))
    return new TwoStores(dir, await openBlobStore(join(dir, 'there')), await openBlobStore(join(dir, 'here')))
  }

  async close(): Promise<void> {
    await this.there.close()
    await this.here.close()
    await rm(this.#dir, { recursive: true, force: true })
  }

  /** Runs the task under its attempt key. */
  async run(attempt: LeasedTask, signal: AbortSignal = new AbortController().signal): Promise<TaskResult> {
    return await this.runner.run(localKey(attempt.coordinator, attempt.id), attempt, signal)
  }

  /** Stores a single-file task specification at the coordinator. */
  async spec(change: Partial<TaskSpec> = {}, limits: Partial<TaskSpec['limits']> = {}): Promise<BlobRef> {
    const file = await this.there.put(Buffer.from('the app'))
    const spec: TaskSpec = {
      platform: 'wasm',
      entrypoint: 'app.wasm',
      bundleKey: 'c'.repeat(64),
      files: [{ path: 'app.wasm', ...file }],
      params: '{}',
      chunkCount: 2,
      limits: { wallMs: 1000, memoryMiB: 512, outputBytes: 1000, outputFiles: 10, logBytes: 1000, ...limits },
      ...change
    }
    return await this.there.put(Buffer.from(JSON.stringify(spec)))
  }

  async attempt(chunk: number, spec: BlobRef, input = `input ${chunk}`): Promise<LeasedTask> {
    return {
      coordinator: 'coordinator',
      id: { jobId: 'j-aaaaaaaaaaaaaaaa', chunk, epoch: 1 },
      spec,
      input: await this.there.put(Buffer.from(input)),
      leasedAtMs: 0,
      chunkSeed: '00',
      lotHash: '0'.repeat(64),
      price: 1n,
      announced: {
        platform: 'wasm',
        network: 'none',
        minCores: 0,
        minMemoryMiB: 512,
        minDiskMiB: 0,
        gpus: [],
        gpuCount: 0
      },
      charged: 'coordinator'
    }
  }

  #executor(platform: Platform): Executor {
    return {
      platform,
      isolation: 'process',
      selfTest: () => Promise.resolve(),
      close: () => Promise.resolve(),
      fetchImage: async (...about) => await this.fetchImage(...about),
      run: async (task: Task, io: TaskIo): Promise<TaskOutcome> => {
        this.tasks.push(task)
        for (const [path, text] of Object.entries(await this.app(task, io))) {
          await io.collect({ path, size: text.length, data: streamOf(Buffer.from(text)) })
        }
        return this.outcome
      }
    }
  }
}

async function* streamOf(bytes: Uint8Array): AsyncGenerator<Uint8Array> {
  yield await Promise.resolve(bytes)
}
