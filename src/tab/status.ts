import { formatByc } from '../model/bytechip.ts'
import { descriptionLine } from '../model/invitation.ts'
import { describeRestriction } from '../model/restriction.ts'
import type { TabNotice, TabStatus } from '../model/tab.ts'
import { HOUR_MS } from '../model/units.ts'
import { localKey } from '../worker/attempts.ts'
import { coordinatorAccounts, workerStatus } from '../worker/reports.ts'
import type { WorkerState } from '../worker/state.ts'
import type { DownloadTracker } from './downloads.ts'

interface Sources {
  readonly state: WorkerState
  readonly settings: { readonly coordinator: string }
  readonly downloads: DownloadTracker
  readonly runMs: ReadonlyMap<string, number>
}

/** What the page shows of a running worker. */
export function tabStatus(
  { state, settings, downloads, runMs }: Sources,
  now: number,
  known: readonly TabNotice[]
): TabStatus {
  const { coordinator } = settings
  const { running, reason } = workerStatus(state, now)
  const view = state.coordinators.get(coordinator)
  const { amount = 0n, accepted = 0, ranMs = 0 } = state.earnings.get(coordinator) ?? {}
  const account = coordinatorAccounts(state, now).find(it => it.coordinator === coordinator)
  const reasons = [
    state.draining === undefined ? reason : undefined,
    view?.rejection,
    account?.unfair,
    view?.lastRejection?.reason
  ]
  for (const it of view?.restrictions ?? []) reasons.push({ code: it.reason.code, text: describeRestriction(it) })
  const isConnected = view !== undefined && (view.admitted || view.rejection !== undefined)
  return {
    state: running.length > 0 ? 'working' : isConnected ? 'idle' : 'connecting',
    peerId: state.self,
    tasks: running.map(({ job, chunk, epoch, runningMs }) => {
      const task = state.attempts.unfinished.get(localKey(coordinator, { jobId: job, chunk, epoch }))
      const [app, isOfMember] = [descriptionLine(task?.app), task?.member !== undefined]
      const isDownloading = task?.state === 'RUNNING' && task.contentWait !== undefined
      return { app, job, chunk, isOfMember, isDownloading, since: now - runningMs, expectedMs: runMs.get(job) }
    }),
    pending: [...state.attempts.values()].filter(it => it.state === 'COMMITTED' || it.state === 'REVEALED').length,
    downloads: downloads.status(),
    totals: { results: accepted, hours: ranMs / HOUR_MS, earned: formatByc(amount) },
    warnings: [...known, ...reasons.filter(it => it !== undefined).map(({ code, text }) => ({ code, message: text }))]
  }
}
