import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { removeTree } from '../../../fs/remove-tree.ts'
import { jobFinal } from '../../../model/states.ts'
import { parseAttempt } from '../../../model/task.ts'
import { ignoreMissing } from '../../../util/fallible.ts'
import type { Job } from '../../job-state.ts'
import { BucketStorage } from './bucket-storage.ts'
import type { LeasedInput } from './direct-input.ts'
import { type JobStorage, localStorageIn } from '../job-storage.ts'
import type { StorageIo } from '../storage-io.ts'

/** Gives each job its storage, and owns the windows of direct jobs. */
export class JobStorages {
  readonly #io: StorageIo
  readonly #local: JobStorage
  readonly #direct = new Map<string, BucketStorage>()
  readonly #windowsDir: string

  constructor(io: StorageIo) {
    this.#io = io
    this.#local = localStorageIn(io.blobs)
    this.#windowsDir = join(io.reserve.dir, 'windows')
  }

  /** A job is local until its input has been listed. */
  of(job: Job): JobStorage {
    return this.direct(job) ?? this.#local
  }

  /** For what only a direct job does. */
  direct(job: Job | undefined): BucketStorage | undefined {
    if (job?.record.direct === undefined) return undefined
    const { id } = job.record
    return this.#direct.getOrInsertComputed(id, () => new BucketStorage(this.#io, job, join(this.#windowsDir, id)))
  }

  /** The input of a direct job that has this hash and is leased to this worker. */
  leased(worker: string, sha256: string): LeasedInput | undefined {
    const { workers, jobs } = this.#io.state
    const inFlight = workers.get(worker)?.inFlight
    if (inFlight?.hasInput(sha256) !== true) return undefined
    for (const key of inFlight) {
      const { jobId, chunk } = parseAttempt(key)
      const job = jobs.get(jobId)
      const input = job?.chunks[chunk]?.input.sha256 === sha256 ? this.direct(job)?.input : undefined
      if (input !== undefined) return input.leased(chunk)
    }
    return undefined
  }

  async stop(jobId: string): Promise<void> {
    await this.#direct.get(jobId)?.stop()
  }

  async stopAll(): Promise<void> {
    await Promise.all([...this.#direct.keys()].map(async id => await this.stop(id)))
  }

  /** Deletes the windows of jobs that are removed or can no longer be retried. */
  async removeWindows(): Promise<void> {
    const names = (await readdir(this.#windowsDir).catch(ignoreMissing)) ?? []
    for (const id of new Set([...names, ...this.#direct.keys()])) {
      const record = this.#io.state.jobs.get(id)?.record
      if (record !== undefined && !jobFinal(record)) continue
      this.#direct.get(id)?.forget()
      this.#direct.delete(id)
      await removeTree(join(this.#windowsDir, id))
    }
  }
}
