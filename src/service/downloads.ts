// A job expires only after its user has fetched its output. Clients list the files and download them by hash, in any
// order and through several routes, so the two are matched here. Whatever is forgotten only keeps a job longer.
import type { CoordinatorAccess } from '../coordinator/access/coordinator-access.ts'
import type { BlobRef } from '../model/services.ts'
import { BoundedMap } from '../util/bounded-map.ts'

const MAX_AWAITED_JOBS = 64
const MAX_REMEMBERED_DOWNLOADS = 100_000

interface AwaitedJob {
  readonly user: string
  readonly endedAt: number
  /** hashes */
  readonly missing: Set<string>
}

export class OutputDownloads {
  readonly #coordinator: Pick<CoordinatorAccess, 'jobs' | 'noteFetched'>
  /** by job id */
  readonly #awaited = new BoundedMap<string, AwaitedJob>(MAX_AWAITED_JOBS)
  /** by user and hash: `map` downloads results before its job has an output to list */
  readonly #sent = new BoundedMap<string, true>(MAX_REMEMBERED_DOWNLOADS)

  constructor(coordinator: Pick<CoordinatorAccess, 'jobs' | 'noteFetched'>) {
    this.#coordinator = coordinator
  }

  /** The job counts as fetched once this user, if it is the job's, has been sent all these files. */
  expect(user: string, id: string, files: readonly BlobRef[]): void {
    const record = this.#coordinator.jobs.record(id)
    if (record?.user !== user || record.endedAt === undefined || record.fetchedAt !== undefined) return
    // a job without an output may still have results
    if (files.length === 0) return
    const missing = new Set<string>()
    for (const { sha256, size } of files) if (size > 0 && !this.#sent.has(`${user} ${sha256}`)) missing.add(sha256)
    if (missing.size === 0) this.#coordinator.noteFetched(id, record.endedAt)
    else this.#awaited.set(id, { user, endedAt: record.endedAt, missing })
  }

  /** Call when the last byte of some content has gone out. */
  noteSent(user: string, sha256: string): void {
    this.#sent.set(`${user} ${sha256}`, true)
    for (const [id, job] of this.#awaited) {
      if (job.user !== user || !job.missing.delete(sha256) || job.missing.size > 0) continue
      this.#awaited.delete(id)
      this.#coordinator.noteFetched(id, job.endedAt)
    }
  }

  /** Call when the last byte of the archive of a job's output has gone out. */
  noteArchiveSent(user: string, id: string): void {
    const record = this.#coordinator.jobs.record(id)
    if (record?.user === user && record.state === 'COMPLETED') this.#coordinator.noteFetched(id, record.endedAt ?? 0)
  }
}
