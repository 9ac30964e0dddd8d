import type { JobProfile } from '../coordinator/reports/profile/job-profile.ts'
import { createSemaphore } from '../util/limits/semaphore.ts'
import type { JobView } from '../model/job-view.ts'

const MAX_PROFILES = 3
const MAX_VIEWS = 8
const IDLE_MS = 60_000
/** A running job's profile is reused for this many times as long as it took to read. */
const REUSE_FACTOR = 9

interface Entry {
  readonly profile: JobProfile
  readonly jobEndedAt: number | undefined
  readonly staleAt: number
  readonly eviction: NodeJS.Timeout
}

/** A profile takes a scan of the whole job, so sorting, paging and all open dashboards share one. */
export class ProfileCache {
  readonly #entries = new Map<string, Entry>()
  readonly #views = new WeakMap<JobProfile, Map<string, object>>()
  readonly #oneScan = createSemaphore(1)

  async get(job: Pick<JobView, 'id' | 'endedAt'>, scan: () => Promise<JobProfile>): Promise<JobProfile> {
    const cached = (): JobProfile | undefined => {
      const entry = this.#entries.get(job.id)
      if (entry === undefined || entry.jobEndedAt !== job.endedAt || performance.now() > entry.staleAt) return undefined
      entry.eviction.refresh()
      return entry.profile
    }
    return cached() ?? (await this.#oneScan(async () => cached() ?? (await this.#fill(job.id, job.endedAt, scan))))
  }

  /** Computes a view once per profile: dashboards poll, and a sort of a large job blocks the event loop. */
  view(profile: JobProfile, key: string, compute: () => object): object {
    const views = this.#views.get(profile) ?? new Map<string, object>()
    const view = views.get(key) ?? compute()
    if (views.size > MAX_VIEWS) views.clear()
    this.#views.set(profile, views.set(key, view))
    return view
  }

  async #fill(id: string, jobEndedAt: number | undefined, scan: () => Promise<JobProfile>): Promise<JobProfile> {
    this.#evict(id)
    for (const oldest of this.#entries.keys()) if (this.#entries.size >= MAX_PROFILES) this.#evict(oldest)
    const startedAt = performance.now()
    const profile = await scan()
    const now = performance.now()
    this.#entries.set(id, {
      profile,
      jobEndedAt,
      staleAt: jobEndedAt === undefined ? now + (now - startedAt) * REUSE_FACTOR : Infinity,
      eviction: setTimeout(() => this.#evict(id), IDLE_MS).unref()
    })
    return profile
  }

  #evict(id: string): void {
    clearTimeout(this.#entries.get(id)?.eviction)
    this.#entries.delete(id)
  }
}
