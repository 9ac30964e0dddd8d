import { formatByc } from '../model/bytechip.ts'
import { descriptionLine } from '../model/invitation.ts'
import { describeRestriction } from '../model/restriction.ts'
import type { TabNotice, TabStatus } from '../model/tab.ts'
import { coordinatorAccounts, workerStatus } from '../worker/reports.ts'
import type { WorkerState } from '../worker/state.ts'

const HOUR_MS = 3_600_000

/** What the page shows of a running worker. */
export function tabStatus(
  state: WorkerState,
  coordinator: string,
  now: number,
  known: readonly TabNotice[]
): TabStatus {
  const { running, reason } = workerStatus(state, now)
  const view = state.coordinators.get(coordinator)
  const { amount = 0n, accepted = 0, ranMs = 0 } = state.earnings.get(coordinator) ?? {}
  const account = coordinatorAccounts(state, now).find(it => it.coordinator === coordinator)
  const reasons = [reason, view?.rejection, account?.unfair, view?.lastRejection?.reason]
  for (const it of view?.restrictions ?? []) reasons.push({ code: it.reason.code, text: describeRestriction(it) })
  const isConnected = view !== undefined && (view.admitted || view.rejection !== undefined)
  return {
    state: running.length > 0 ? 'working' : isConnected ? 'idle' : 'connecting',
    peerId: state.self,
    tasks: running.map(({ job, chunk, runningMs }) => ({
      app: descriptionLine(view?.bids.get(job)?.announce.appName),
      job,
      chunk,
      since: now - runningMs
    })),
    totals: { results: accepted, hours: ranMs / HOUR_MS, earned: formatByc(amount) },
    warnings: [...known, ...reasons.filter(it => it !== undefined).map(({ code, text }) => ({ code, message: text }))]
  }
}
