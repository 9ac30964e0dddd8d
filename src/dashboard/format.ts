import type { JobView } from '../model/job-view.ts'
import type { ListedJob } from './data.ts'

const whole = new Intl.NumberFormat('en', { maximumFractionDigits: 0 })

export const count = (value: number): string => whole.format(value)

/** `3 machines`, `1 machine`. */
export const countOf = (value: number, noun: string): string => `${count(value)} ${noun}${value === 1 ? '' : 's'}`

/** Two or three significant digits: 0.0028, 1.4, 320. */
export function short(value: number): string {
  if (value === 0) return '0'
  if (Math.abs(value) >= 100) return whole.format(value)
  return new Intl.NumberFormat('en', { maximumSignificantDigits: Math.abs(value) >= 10 ? 3 : 2 }).format(value)
}

/** Money without its unit, with the digits that the command line prints. */
export function chips(value: number | string): string {
  const amount = Number(value)
  const digits = Math.abs(amount) < 1 ? { maximumSignificantDigits: 2 } : { maximumFractionDigits: 2 }
  return amount.toLocaleString('en', digits)
}

export const byc = (value: number | string): string => `${chips(value)} BYC`

/** All sizes are in binary units, as the limits in settings and manifests are. */
export function bytes(value: number): string {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB']
  const power = value < 1 ? 0 : Math.min(units.length - 1, Math.floor(Math.log2(value) / 10))
  return `${short(value / 1024 ** power)} ${units[power] ?? ''}`
}

export const memory = (mebibytes: number): string => bytes(mebibytes * 1024 ** 2)

/** A length of time with its two largest units. */
export function duration(ms: number): string {
  if (ms < 950) return `${short(Math.max(ms > 0 ? 1 : 0, Math.round(ms)))} ms`
  if (ms < 10_000) return `${short(ms / 1000)} s`
  const seconds = Math.round(ms / 1000)
  const units = [
    [86_400, 'd'],
    [3600, 'h'],
    [60, 'min'],
    [1, 's']
  ] as const
  const first = units.findIndex(([size]) => seconds >= size)
  let left = seconds
  return units
    .slice(first, first + 2)
    .flatMap(([size, name]) => {
      const n = Math.floor(left / size)
      left -= n * size
      return n === 0 ? [] : [`${n} ${name}`]
    })
    .join(' ')
}

/** `just now`, `12 min ago`, `yesterday 21:04`, `3 Dec 21:04`. */
export function since(time: number | string | null | undefined, now = Date.now()): string {
  if (time === null || time === undefined) return ''
  const at = new Date(time)
  const ago = now - at.getTime()
  if (ago < 5000) return 'just now'
  if (ago < 60_000) return `${Math.round(ago / 1000)} s ago`
  if (ago < 3_600_000) return `${Math.round(ago / 60_000)} min ago`
  return moment(at, now)
}

/** `21:04`, `yesterday 21:04`, `3 Dec 21:04`, and in another year `3 Dec 2028 21:04`. */
export function moment(time: number | string | Date, now = Date.now()): string {
  const at = new Date(time)
  const clock = at.toLocaleTimeString('en-GB', { hour: '2-digit', minute: '2-digit' })
  const days = Math.round((startOfDay(now) - startOfDay(at.getTime())) / 86_400_000)
  if (days === 0) return clock
  if (days === 1) return `yesterday ${clock}`
  if (days === -1) return `tomorrow ${clock}`
  const year = at.getFullYear() === new Date(now).getFullYear() ? undefined : 'numeric'
  const date = at.toLocaleDateString('en-GB', { day: 'numeric', month: 'short', year })
  return `${date} ${clock}`
}

function startOfDay(time: number): number {
  return new Date(time).setHours(0, 0, 0, 0)
}

export const PLATFORM_LABELS: Readonly<Record<string, string>> = {
  docker: 'containers',
  host: 'host programs',
  wasm: 'WebAssembly',
  'python-wasm': 'Python in WebAssembly'
}

export type Tone = 'quiet' | 'busy' | 'good' | 'bad' | 'waiting'

const JOB_LABELS: Readonly<Record<string, readonly [word: string, tone: Tone]>> = {
  DRAFT: ['Draft', 'quiet'],
  SUBMITTED: ['Starting', 'busy'],
  PARTITIONING: ['Partitioning', 'busy'],
  RUNNING: ['Running', 'busy'],
  STALLED: ['Waiting', 'waiting'],
  SETTLING: ['Verifying', 'busy'],
  ASSEMBLING: ['Assembling', 'busy'],
  DELIVERING: ['Delivering', 'busy'],
  COMPLETED: ['Done', 'good'],
  FAILED: ['Failed', 'bad'],
  PAUSED: ['Paused', 'quiet'],
  CANCELLED: ['Stopped', 'quiet']
}

export const stateOf = ({ run }: Pick<ListedJob, 'run'>): string => run?.state ?? 'DRAFT'

export interface JobStatus {
  readonly run: Pick<JobView, 'state' | 'reason' | 'isPaused'> | null
}

/** Whether the job waits for its predecessors. */
export const isQueued = ({ run }: JobStatus): boolean => run?.state === 'SUBMITTED' && run.reason !== undefined
const shownState = (job: JobStatus): string =>
  job.run?.isPaused === true ? 'PAUSED' : isQueued(job) ? 'STALLED' : (job.run?.state ?? 'DRAFT')
export const jobStateLabel = (job: JobStatus): string => JOB_LABELS[shownState(job)]?.[0] ?? shownState(job)
export const jobTone = (job: JobStatus): Tone => JOB_LABELS[shownState(job)]?.[1] ?? 'quiet'
export const hasEnded = (job: Pick<ListedJob, 'run'>): boolean =>
  ['COMPLETED', 'FAILED', 'CANCELLED'].includes(stateOf(job))
export const isRunning = (job: Pick<ListedJob, 'run'>): boolean => job.run !== null && !hasEnded(job)

/** Such a job has no total, and shows its results so far. */
export const isOpenEnded = (run: JobView | null): boolean => run?.open?.isClosed === false

/** The share of a job's chunks that have their result, from 0 to 1. */
export function progressOf(run: JobView | null): number {
  if (run === null) return 0
  if (run.state === 'COMPLETED') return 1
  return run.chunks.total === 0 ? 0 : run.chunks.done / run.chunks.total
}

/** An id prefix, long enough for display and for the CLI. */
export const shortId = (id: string): string => id.slice(0, 10)

/** GPUs, where a share of one is a fraction: 0.25, 1.5, 8. */
export const gpuCount = (value: number): string => String(Number(value.toFixed(3)))
