import { type DownloadState, type JobDownload, MAX_REPORTED_DOWNLOADS } from '../../model/download.ts'
import { shortPeer } from '../../model/labels.ts'
import { imageBytes, imageFor } from '../../model/machine.ts'
import { jobEnded } from '../../model/states.ts'
import type { DownloadReport, Heartbeat } from '../../protocol/control.ts'
import type { Job } from '../job-state.ts'
import { assetsOf } from '../scheduling/task.ts'
import type { CoordinatorState, WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { BoundedMap } from '../../util/bounded-map.ts'

/** A worker that has gone silent is not shown as fetching. */
const STALE_MS = 15_000
/** Bounds the notifications that a worker can cause. */
const MIN_INTERVAL_MS = 500
const MAX_DOWNLOADERS = 4096
const NEW_RATE_WEIGHT = 1 / 2

/** Notes what a worker's tasks wait for. Only its counts are believed: names and sizes are the job's own. */
export function recordDownloads(turn: Turn, worker: WorkerView, { downloads }: Heartbeat): void {
  const before = worker.downloads
  if (downloads === undefined && before === undefined) return
  const { state, now } = turn
  const elapsedMs = now - (before?.at ?? -Infinity)
  if (downloads !== undefined && elapsedMs < MIN_INTERVAL_MS) return
  const list = (downloads?.reports ?? []).flatMap(report => {
    const job = worker.inFlight.ofJob(report.jobId) > 0 ? state.jobs.get(report.jobId) : undefined
    const download = job && describe(job, report)
    if (job === undefined || download === undefined) return []
    ;(job.live.downloaders ??= new Set()).add(worker.peer)
    const last = before?.list.find(({ jobId, id }) => jobId === report.jobId && id === report.id)
    if (download.bytes > (last?.bytes ?? Infinity))
      (job.live.fetchedAt ??= new BoundedMap(MAX_DOWNLOADERS)).set(worker.peer, now)
    return [{ ...download, jobId: report.jobId, id: report.id, bytesPerSecond: rateOf(last, download, elapsedMs) }]
  })
  worker.downloads = list.length === 0 ? undefined : { at: now, list }
  for (const jobId of new Set([...(before?.list ?? []), ...list].map(it => it.jobId))) {
    if (!list.some(it => it.jobId === jobId)) state.jobs.get(jobId)?.live.downloaders?.delete(worker.peer)
    turn.effect({ kind: 'changed', jobId })
  }
}

function rateOf(
  last: (DownloadState & { bytesPerSecond: number }) | undefined,
  { bytes }: DownloadState,
  ms: number
): number {
  if (last === undefined) return 0
  const rate = (Math.max(0, bytes - last.bytes) / ms) * 1000
  return Math.round(
    last.bytesPerSecond === 0 ? rate : last.bytesPerSecond + NEW_RATE_WEIGHT * (rate - last.bytesPerSecond)
  )
}

function describe({ record: { spec } }: Job, { id, bytes }: DownloadReport): DownloadState | undefined {
  const sized = (what: string, total: number): DownloadState => ({ what, bytes: Math.min(bytes, total), total })
  for (const { app, images } of [spec, ...(spec.earlier ?? [])]) {
    const asset = Object.values(assetsOf(app, images) ?? {}).find(({ listing }) => listing.sha256 === id)
    if (asset !== undefined) return sized(`the asset ${asset.label}`, asset.bytes)
    const image = images?.[app.hash]
    const variant = image && [image, ...(image.variants ?? [])].find(({ config }) => config.sha256 === id)
    if (image && variant)
      return sized(`the image ${image.reference}`, imageBytes(imageFor(image, variant.architecture)))
  }
  return undefined
}

export function downloadsOf({ workers, machines }: CoordinatorState, job: Job, now: number): readonly JobDownload[] {
  if (job.live.downloaders === undefined || jobEnded(job.record.state)) return []
  return [...job.live.downloaders].flatMap(peer => {
    const worker = workers.get(peer)
    if (worker?.downloads === undefined || !worker.connected || now - worker.downloads.at > STALE_MS) return []
    const name = machines.get(peer)?.name || shortPeer(peer)
    return worker.downloads.list
      .filter(({ jobId }) => jobId === job.record.id)
      .map(({ jobId: _job, id: _id, ...download }) => ({ ...download, worker: peer, name }))
  })
}

export function viewDownloads(state: CoordinatorState, job: Job, now: number): { downloads?: readonly JobDownload[] } {
  const downloads = downloadsOf(state, job, now).slice(0, MAX_REPORTED_DOWNLOADS)
  return downloads.length === 0 ? {} : { downloads }
}
