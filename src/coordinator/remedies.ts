// What to do about a job that is stalled or has failed. Each remedy is a complete command that keeps the job's results.
// The CLI adds --data, and replaces DIR and INPUT by the paths that the job was submitted with.
import { formatByc } from '../model/bytechip.ts'
import type { ReasonCode } from '../model/reasons.ts'
import type { JobRecord } from './job-state.ts'
import { appLimits } from './scheduling/task.ts'

const MAX_TASK_TIMEOUT_S = 86_400
const MAX_JOB_TIMEOUT_S = 31_536_000
/** A suggested timeout is at least this, because a multiple of a very short one would fail again. */
const MIN_SUGGESTED_S = 60

const longer = (seconds: number, max: number): number =>
  Math.min(max, Math.max(MIN_SUGGESTED_S, Math.ceil(4 * seconds)))

export function taskTimeoutRemedy({ id, spec }: Pick<JobRecord, 'id' | 'spec'>): string {
  return `nightshift job retry ${id} --task-timeout ${longer(spec.config.taskTimeout, MAX_TASK_TIMEOUT_S)}`
}

export function jobTimeoutRemedy({ id, spec }: JobRecord): string {
  const seconds = longer(spec.config.jobTimeout, MAX_JOB_TIMEOUT_S)
  return `its results are kept; give the rest more time: nightshift job retry ${id} --job-timeout ${seconds}`
}

export function failedChunkRemedy(record: JobRecord, chunk: number, code: ReasonCode): string {
  const { id, spec } = record
  if (code === 'TIMEOUT' && spec.config.taskTimeout < MAX_TASK_TIMEOUT_S)
    return `run only what is missing, with more time: ${taskTimeoutRemedy(record)}`
  const memory = `${2 * appLimits(spec).memoryMiB}M`
  if (code === 'MEMORY_EXCEEDED')
    return `run only what is missing, with more memory: nightshift job retry ${id} --memory ${memory}`
  return [
    'see what the app printed, try the fixed app on this chunk, then run only what is missing:',
    `nightshift job logs ${id} --chunk ${chunk}`,
    `nightshift app test DIR --chunk ${id}/${chunk}`,
    `nightshift job retry ${id} --app DIR`
  ].join('\n    ')
}

/** An amount of ByteChips to suggest: rounded up to one significant digit. */
export function suggestedAmount(units: bigint): string {
  const byc = Math.max(1e-6, Number(formatByc(units)))
  const exponent = Math.floor(Math.log10(byc))
  return (Math.ceil(byc / 10 ** exponent) * 10 ** exponent).toFixed(Math.max(0, -exponent))
}
