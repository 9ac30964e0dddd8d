import type { Explanation } from '../../../coordinator/reports/explain.ts'
import { type ListedJob, useApiQuery } from '../../data.ts'
import { duration, stateOf } from '../../format.ts'

/** Job stages and the states that each covers. */
const STAGES = [
  ['Partition', ['SUBMITTED', 'PARTITIONING']],
  ['Run', ['RUNNING', 'STALLED']],
  ['Verify', ['SETTLING']],
  ['Assemble', ['ASSEMBLING']],
  ['Deliver', ['DELIVERING']]
] as const

/** Shorter waits are not worth a line. */
const MIN_WAIT_MS = 1000

/** A job's progress through its stages, with their durations. Waiting for workers or funds is not run time. */
export function Stages({ job }: { job: ListedJob }) {
  const state = stateOf(job)
  const explained = useApiQuery<Explanation>(`/v1/computing/jobs/${job.id}/explain`)
  const times: Readonly<Record<string, number>> = explained.data?.times ?? {}
  const at = state === 'COMPLETED' ? STAGES.length : STAGES.findIndex(([, states]) => states.some(it => it === state))
  const reached = at >= 0 ? at : STAGES.findLastIndex(([, states]) => states.some(it => (times[it] ?? 0) > 0))
  return (
    <ol className="stages" aria-label="Stages of the job">
      {STAGES.map(([name, states], i) => {
        const took = states.reduce((sum, it) => sum + (it === 'STALLED' ? 0 : (times[it] ?? 0)), 0)
        const waited = name === 'Run' ? (times['STALLED'] ?? 0) : 0
        const step = i < reached ? 'done' : i > reached ? 'todo' : at >= 0 ? 'now' : 'ended'
        return (
          <li key={name} data-step={step} aria-current={step === 'now' ? 'step' : undefined}>
            <span>{name}</span>
            <small className="numbers">{step === 'now' ? 'now' : took > 0 ? duration(took) : '\u00a0'}</small>
            {waited >= MIN_WAIT_MS && <small className="numbers">waited {duration(waited)}</small>}
          </li>
        )
      })}
    </ol>
  )
}
