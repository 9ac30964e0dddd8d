import type { ListedJob } from '../data.ts'
import { count, isOpenEnded, jobTone, jobStateLabel, type JobStatus, progressOf, type Tone } from '../format.ts'
import { progressText } from '../../model/open-job.ts'

export const State = ({ tone, children }: { tone: Tone; children: string }) => (
  <span className="state" data-tone={tone}>
    {children}
  </span>
)

export const JobStateBadge = ({ job }: { job: JobStatus }) => <State tone={jobTone(job)}>{jobStateLabel(job)}</State>

export function JobProgressBar({ job }: { job: ListedJob }) {
  const { run } = job
  if (run !== null && isOpenEnded(run)) return <div className="numbers">{progressText(run)}</div>
  const share = progressOf(run)
  const failed = run?.chunks.failed ?? 0
  return (
    <div
      className="bar"
      data-tone={jobTone(job)}
      role="progressbar"
      aria-label={`Progress of ${job.name}`}
      aria-valuemin={0}
      aria-valuemax={100}
      aria-valuenow={Math.floor(share * 100)}
      aria-valuetext={
        run === null
          ? 'not started'
          : `${count(run.chunks.done)} of ${count(run.chunks.total)} chunks` +
            (failed > 0 ? `, ${count(failed)} failed` : '')
      }
    >
      <span style={{ width: `${share * 100}%` }} />
    </div>
  )
}
