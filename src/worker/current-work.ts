import { descriptionLine } from '../model/invitation.ts'
import { MAX_REPORTED_JOBS } from '../model/job-progress.ts'
import type { HeartbeatAck } from '../protocol/control.ts'
import { BoundedMap } from '../util/bounded-map.ts'
import type { CoordinatorView, WorkerState } from './state.ts'

/** A job that this machine works on. The texts and the progress are the coordinator's claims. */
export interface CurrentJob {
  readonly coordinator: string
  readonly job: string
  /** empty after a restart, until the job is announced again */
  readonly app: string
  /** of the app */
  readonly description?: string
  /** a member of the coordinator has submitted it, and not its owner */
  readonly isOfMember?: true
  /** chunks of the whole job; absent until the coordinator has reported them */
  readonly progress?: { readonly done: number; readonly total: number }
}

/** A job stays listed this long after its last report, which bridges the gaps between short tasks. */
const LINGER_MS = 10_000

export function noteProgress(view: CoordinatorView, { progress }: HeartbeatAck, now: number): void {
  for (const { jobId, done, total } of progress?.jobs ?? [])
    (view.progress ??= new BoundedMap(MAX_REPORTED_JOBS)).set(jobId, { done: Math.min(done, total), total, at: now })
}

/** In a stable order, so that a page does not rearrange them. */
export function currentJobs({ attempts, auctions, coordinators }: WorkerState, now: number): readonly CurrentJob[] {
  const jobs = new Map<string, readonly [coordinator: string, job: string, member: string | undefined]>()
  for (const { coordinator, id, member } of attempts.unfinished.values())
    jobs.set(`${coordinator}/${id.jobId}`, [coordinator, id.jobId, member])
  for (const { peer, progress = [], bids } of coordinators.values())
    for (const [job, { at }] of progress)
      if (now - at < LINGER_MS && bids.has(job)) jobs.set(`${peer}/${job}`, [peer, job, bids.get(job)?.announce.member])
  return [...jobs]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([key, [coordinator, job, member]]) => {
      const view = coordinators.get(coordinator)
      const [auction, announce] = [auctions.get(key), view?.bids.get(job)?.announce]
      const description = auction?.description ?? descriptionLine(announce?.appDescription)
      const { done = 0, total = 0 } = view?.progress?.get(job) ?? {}
      return {
        coordinator,
        job,
        app: auction?.app ?? announce?.appName ?? '',
        ...(description === '' ? {} : { description }),
        ...(member === undefined ? {} : { isOfMember: true }),
        ...(total === 0 ? {} : { progress: { done, total } })
      }
    })
}
