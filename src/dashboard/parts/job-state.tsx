import type { ListedJob } from '../data.ts'
import { count, isOpenEnded, jobTone, jobStateLabel, type JobStatus, progressOf, type Tone } from '../format.ts'
import { progressText } from '../../model/open-job.ts'

export const State = ({ tone, children }: { tone: Tone; children: string }) => (
  <span className="state" data-tone={tone}>
    {children}
  </span>
)

export const JobStateBadge = ({ job }: { job: JobStatus }) => <State tone={jobTone(job)}>{jobStateLabel(job)}</State>

interface ProgressBarProps {
  readonly label: string
  /** from 0 to 1 */
  readonly share: number
  readonly text: string | undefined
  readonly role?: 'progressbar' | 'meter'
  readonly tone?: Tone
}

export function ProgressBar({ label, share, text, role = 'progressbar', tone }: ProgressBarProps) {
  const values = { 'aria-valuenow': Math.floor(share * 100), 'aria-valuetext': text }
  return (
    <div className="bar" data-tone={tone} role={role} aria-label={label} {...values}>
      <span style={{ width: `${share * 100}%` }} />
    </div>
  )
}

export function JobProgressBar({ job }: { job: ListedJob }) {
  if (job.run !== null && isOpenEnded(job.run)) return <div className="numbers">{progressText(job.run)}</div>
  const { done = 0, total = 0, failed = 0 } = job.run?.chunks ?? {}
  const counts = `${count(done)} of ${count(total)} chunks${failed > 0 ? `, ${count(failed)} failed` : ''}`
  const text = job.run === null ? 'not started' : counts
  return <ProgressBar label={`Progress of ${job.name}`} share={progressOf(job.run)} text={text} tone={jobTone(job)} />
}
