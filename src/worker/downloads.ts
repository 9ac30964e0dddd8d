import { unref } from '#timers'
import type { DownloadState } from '../model/download.ts'
import type { LeasedTask } from './attempts.ts'

export interface WorkerDownload extends DownloadState {
  readonly coordinator: string
  readonly job: string
  /** the hash of an image's config, or the version of an asset */
  readonly id: string
}

/** A shorter wait is never reported. */
const REPORT_MS = 500

interface Awaited {
  readonly coordinator: string
  readonly id: string
  readonly what: string
  readonly total: number
  readonly since: number
  bytes: number
  /** the number of waiting tasks, by job */
  readonly jobs: Map<string, number>
}

/** Reports how far the images and assets are that tasks wait for. */
export class DownloadReporter {
  readonly #report: (downloads: readonly WorkerDownload[]) => void
  readonly #awaited = new Map<string, Awaited>()
  #isTicking = false
  #hasReported = false

  constructor(report: (downloads: readonly WorkerDownload[]) => void) {
    this.#report = report
  }

  /**
   * Lists a download while `work` runs.
   * @param work gets a function that takes the bytes so far, also for other tasks that share its download
   */
  async during<T>(
    { coordinator, id: { jobId } }: Pick<LeasedTask, 'coordinator' | 'id'>,
    { id, what, total }: Omit<DownloadState, 'bytes'> & { readonly id: string },
    work: (onBytes: (bytes: number) => void) => Promise<T>
  ): Promise<T> {
    const key = `${coordinator} ${id}`
    const awaited: Awaited = this.#awaited.get(key) ?? {
      coordinator,
      id,
      what,
      total,
      since: Date.now(),
      bytes: 0,
      jobs: new Map()
    }
    this.#awaited.set(key, awaited)
    awaited.jobs.set(jobId, (awaited.jobs.get(jobId) ?? 0) + 1)
    if (!this.#isTicking) this.#tickLater()
    try {
      return await work(bytes => {
        const current = this.#awaited.get(key)
        if (current !== undefined) current.bytes = Math.min(total, bytes)
      })
    } finally {
      const left = (awaited.jobs.get(jobId) ?? 1) - 1
      if (left > 0) awaited.jobs.set(jobId, left)
      else awaited.jobs.delete(jobId)
      if (awaited.jobs.size === 0) this.#awaited.delete(key)
    }
  }

  #tick(): void {
    const downloads = [...this.#awaited.values()]
      .filter(({ since }) => Date.now() - since >= REPORT_MS / 2)
      .flatMap(({ jobs, since: _, ...download }) => [...jobs.keys()].map(job => ({ ...download, job })))
    if (downloads.length > 0 || this.#hasReported) this.#report(downloads)
    this.#hasReported = downloads.length > 0
    this.#isTicking = false
    if (this.#awaited.size > 0) this.#tickLater()
  }

  #tickLater(): void {
    this.#isTicking = true
    unref(setTimeout(() => this.#tick(), REPORT_MS))
  }
}
