import type { ResultPreview } from '../../../model/tab.ts'
import type { JobOfWork } from '../../../node/work-history.ts'
import type { CurrentJob } from '../../../worker/current-work.ts'
import type { WorkerStatus } from '../../../worker/reports.ts'
import { useApiQuery } from '../../data.ts'
import { byc, count, countOf, duration, shortId, since } from '../../format.ts'
import { DownloadProgress } from '../../parts/download.tsx'
import { ProgressBar } from '../../parts/job-state.tsx'
import { donated, labName, submitterName } from './wording.ts'

const MAX_WINDOWS = 48
const LIST = new Intl.ListFormat('en')

/** What the machine computes and for whom, and all that it has done. */
export function Contribution({ status }: { status: WorkerStatus }) {
  const { jobs = [], running, total = { earned: '0', accepted: 0, runMs: 0 }, today } = status
  const history = useApiQuery<{ jobs: readonly JobOfWork[] }>('/v1/owner/history', 5000).data?.jobs ?? []
  const commands = running.filter(task => !jobs.some(job => isSameJob(job, task)))
  const { preview } = useApiQuery<{ preview?: ResultPreview }>('/v1/owner/preview', 3000).data ?? {}
  const [last] = history
  return (
    <section className="night" aria-labelledby="headline">
      <div className="night-head">
        <div>
          <h2 id="headline">{headline(status, commands)}</h2>
          <p className="numbers">
            {jobs.length + running.length === 0 && last !== undefined
              ? `Last: ${last.app || 'a job'} for ${submitterName(status, last)}, ${since(last.lastAt)}.`
              : slotsText(status)}
          </p>
        </div>
        {preview === undefined ? (
          <House status={status} />
        ) : (
          <img src={preview.url} alt={`Your latest result: ${preview.app}, part ${count(preview.chunk + 1)}`} />
        )}
      </div>
      {jobs.length + commands.length > 0 && (
        <ul className="night-jobs" aria-label="Running now">
          {jobs.map(job => (
            <Job
              key={`${job.coordinator} ${job.job}`}
              job={job}
              status={status}
              before={history.find(past => isSameJob(past, job))}
            />
          ))}
          {commands.length > 0 && (
            <li>
              <h3>Your own commands</h3>
              <p className="numbers">
                {count(commands.length)} running, of {LIST.format(new Set(commands.map(({ job }) => shortId(job))))}
              </p>
            </li>
          )}
        </ul>
      )}
      {status.downloads?.map(download => (
        <DownloadProgress key={`${download.coordinator} ${download.job} ${download.what}`} download={download}>
          For <bdi>{labName(status, download.coordinator)}</bdi>:
        </DownloadProgress>
      ))}
      <dl className="night-totals numbers">
        <div>
          <dt>Time donated</dt>
          <dd>{donated(total.runMs)}</dd>
        </div>
        <div>
          <dt>Results</dt>
          <dd>
            {count(total.accepted)}
            <small>{count(today.accepted)} today</small>
          </dd>
        </div>
        <div>
          <dt>Earned</dt>
          <dd>
            {byc(total.earned)}
            <small>
              {byc(today.earned)} today{Number(status.pending) > 0 && `, ${byc(status.pending)} pending`}
            </small>
          </dd>
        </div>
      </dl>
    </section>
  )
}

const seconds = (ms: number): string => duration(Math.max(1, Math.round(ms / 1000)) * 1000)

type JobKey = Pick<CurrentJob, 'coordinator' | 'job'>
const isSameJob = (a: JobKey, b: JobKey): boolean => a.coordinator === b.coordinator && a.job === b.job

function headline(status: WorkerStatus, commands: WorkerStatus['running']): string {
  const { state, jobs = [], coordinators } = status
  const labs = (all: readonly string[]): string => {
    const names = [...new Set(all)]
    return names.length > 3 ? countOf(names.length, 'lab') : LIST.format(names)
  }
  if (state === 'suspended') return 'Resting'
  const served = [...jobs, ...commands].map(job => submitterName(status, job))
  if (served.length > 0) return `Computing for ${labs(served)}`
  if (state === 'finishing' || state === 'draining') return 'Taking no new work'
  const admitted = coordinators.filter(view => view.admitted).map(({ peer }) => labName(status, peer))
  return admitted.length === 0 ? 'Not connected to a lab' : `Ready for ${labs(admitted)}`
}

function slotsText({ state, running, queued, allowance }: WorkerStatus): string {
  if (state === 'suspended') return 'Nothing runs during the pause.'
  const busy = `${count(running.length)} of ${countOf(allowance.tasks, 'slot')} busy`
  return queued === 0 ? `${busy}.` : `${busy}, ${countOf(queued, 'task')} waiting.`
}

/** The machine as the coordinator's dashboard draws it: one window for each slot. */
const House = ({ status: { state, capacity, running } }: { status: WorkerStatus }) => (
  <div className="house" aria-hidden>
    <div className="windows">
      {Array.from({ length: Math.min(MAX_WINDOWS, capacity.tasks) }, (_, i) => (
        <i key={i} data-lit={(state !== 'suspended' && i < running.length) || undefined} />
      ))}
    </div>
  </div>
)

function Job({ job, status, before }: { job: CurrentJob; status: WorkerStatus; before: JobOfWork | undefined }) {
  const { progress } = job
  const name = job.app || shortId(job.job)
  const tasks = status.running.filter(task => isSameJob(task, job))
  const finished = before === undefined ? 0 : before.tasks - before.failed
  const percent = progress === undefined ? 0 : Math.floor((100 * progress.done) / progress.total)
  const done = progress && `${count(progress.done)} of ${countOf(progress.total, 'part')} done`
  return (
    <li>
      <h3>
        <bdi>{name}</bdi>{' '}
        <small>
          for <bdi>{submitterName(status, job)}</bdi>
        </small>
      </h3>
      {job.description !== undefined && <p className="purpose">{job.description}</p>}
      {progress !== undefined && (
        <ProgressBar label={`Progress of ${name}`} share={progress.done / progress.total} text={done} />
      )}
      <p className="night-facts numbers">
        {progress !== undefined && (
          <span>
            <b>{percent} %</b> {done}
          </span>
        )}
        <span>
          Here: {count(finished)} finished, {count(tasks.length)} running
          {tasks.length > 0 && ` for ${seconds(Math.max(...tasks.map(({ runningMs }) => runningMs)))}`}
          {before !== undefined && finished > 0 && `; one takes about ${seconds(before.runMs / before.tasks)}`}
        </span>
      </p>
    </li>
  )
}
