import { MIB } from './units.ts'

/** An image or an asset that tasks are waiting for. */
export interface DownloadState {
  /** such as "the asset t5" */
  readonly what: string
  readonly bytes: number
  readonly total: number
}

export interface JobDownload extends DownloadState {
  readonly worker: string
  /** of the machine, or the end of its peer id */
  readonly name: string
  /** 0 until it is measured */
  readonly bytesPerSecond: number
}

/** For each heartbeat, and for each view of a job. */
export const MAX_REPORTED_DOWNLOADS = 32

/** "fetching the asset t5: 412 of 945 MiB" */
export function downloadText({ what, bytes, total }: DownloadState): string {
  if (bytes >= total) return `preparing ${what}`
  return `fetching ${what}: ${Math.floor(bytes / MIB)} of ${Math.ceil(total / MIB)} MiB`
}

/** Infinity while it is not known. */
export function downloadMsLeft({ bytes, total, bytesPerSecond }: JobDownload): number {
  return bytesPerSecond === 0 || bytes >= total ? Infinity : ((total - bytes) / bytesPerSecond) * 1000
}
