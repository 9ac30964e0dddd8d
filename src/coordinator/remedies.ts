// What to do about a job that is stalled or has failed. Each remedy is a complete command that keeps the job's results.
// The CLI adds --data, and replaces DIR and INPUT by the paths that the job was submitted with.
import { addressOf } from '../model/address.ts'
import { formatByc } from '../model/bytechip.ts'
import type { JobError } from '../model/job.ts'
import type { Advice, ReasonCode } from '../model/reasons.ts'
import { quoted } from '../model/shell-word.ts'
import { type Attempt, attemptsIn } from './attempt.ts'
import { termsOf } from './billing/terms.ts'
import { hasEarlierRules } from './job-rules.ts'
import type { Chunk, JobRecord } from './job-state.ts'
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

/** For a run that a worker has stopped before the task timeout, because its pay had run out. */
function paidTimeRemedy({ id, spec: { config }, budget }: JobRecord, attempt: Attempt): string | undefined {
  const { price, mostMs = Infinity } = termsOf(attempt)
  if (Math.max(mostMs, attempt.usage?.wallMs ?? 0) >= config.taskTimeout * 1000) return undefined
  const factor = BigInt(Math.ceil((1000 * longer(mostMs / 1000, config.taskTimeout)) / Math.max(1, mostMs)))
  const options = [
    ...(config.maxPrice === undefined ? [] : [`--max-price ${suggestedAmount(factor * price)}`]),
    ...(config.maxPrice === undefined || budget < factor * price
      ? [`--budget ${suggestedAmount(factor * budget)}`]
      : [])
  ]
  return `run only what is missing, and pay for longer runs: nightshift job retry ${id} ${options.join(' ')}`
}

/** The option that helps chunks which fail with this code, if they have exceeded a limit that can be raised. */
function higherLimit({ spec }: JobRecord, code: ReasonCode): { of: string; option: string } | undefined {
  const { taskTimeout } = spec.config
  if (code === 'TIMEOUT' && taskTimeout < MAX_TASK_TIMEOUT_S)
    return { of: 'time', option: `--task-timeout ${longer(taskTimeout, MAX_TASK_TIMEOUT_S)}` }
  if (code === 'MEMORY_EXCEEDED') return { of: 'memory', option: `--memory ${2 * appLimits(spec).memoryMiB}M` }
  return undefined
}

export function failedChunkRemedy(
  record: JobRecord,
  { index: chunk, attempts }: Chunk,
  code: ReasonCode
): Pick<JobError, 'remedy' | 'limitOption'> {
  const { id, spec } = record
  const last = attemptsIn({ attempts }, 'FAILED').at(-1)
  const forPay = code === 'TIMEOUT' && last !== undefined ? paidTimeRemedy(record, last) : undefined
  if (forPay !== undefined) return { remedy: forPay }
  const limit = higherLimit(record, code)
  if (limit !== undefined)
    return {
      remedy: `run only what is missing, with more ${limit.of}: nightshift job retry ${id} ${limit.option}`,
      limitOption: limit.option
    }
  const hasFiles = spec.source.length > 0 && (spec.dataSource ?? spec.inputFrom) === undefined
  const steps = [
    'see what the app printed, try the fixed app on this chunk, then run only what is missing:',
    `nightshift job logs ${id} --chunk ${chunk}`,
    `nightshift app test DIR --chunk ${id}/${chunk}`,
    `nightshift job retry ${id} --app DIR`,
    'if the input is at fault, correct it and run only what has changed:',
    `nightshift job run --reuse ${id}${hasFiles ? ' --input INPUT' : ''}`,
    'or do without the chunks that fail:',
    `nightshift job retry ${id} --allow-partial`
  ]
  return { remedy: steps.join('\n    ') }
}

/** For a job that still runs, and whose chunks fail with this code. */
export function runningJobRemedy(record: JobRecord, chunk: number, code: ReasonCode): Advice {
  const { id } = record
  const limit = higherLimit(record, code)
  const logs = `nightshift job logs ${id} --chunk ${chunk}`
  if (limit === undefined) return { text: `see why with "${logs}", and stop the job with "nightshift job abort ${id}"` }
  const command = `nightshift job update ${id} ${limit.option}`
  return { text: `give them more ${limit.of}: ${command}`, command }
}

/** Adds the way to continue a failed job to a remedy that has none. */
export function withRetry(record: JobRecord, remedy: string | undefined): string {
  const { id } = record
  const retry = `nightshift job retry ${id}`
  if (remedy === undefined) return retry
  if (hasEarlierRules(record) || remedy.includes(`nightshift job run --reuse ${id} --out`)) return remedy
  return remedy.includes(retry) ? remedy : `${remedy}; to continue this job once the cause is gone: ${retry}`
}

/**
 * Repeats a job that a retry cannot finish. `--reuse` alone would not write to a bucket.
 * @param out default: the job's own destination
 */
export function reuseCommand({ id, spec: { dataDestination } }: JobRecord, out?: string): string {
  const command = `nightshift job run --reuse ${id}`
  if (dataDestination === undefined) return command
  const secret = dataDestination.params?.['secretId']
  const address = quoted(out ?? addressOf(dataDestination) ?? 'ADDRESS')
  return `${command} --out ${address}${typeof secret === 'string' ? ` --out-secret ${quoted(secret)}` : ''}`
}

/** For a setting that `job update` cannot change. A plan has no job to abort. */
export function resubmission({ id, state }: JobRecord, options: string): Advice {
  if (state === 'SUBMITTED') return { text: `submit with ${options}` }
  const command = `nightshift job abort ${id} && nightshift job run --reuse ${id} ${options}`
  return { text: `go on with "${command}"`, command }
}

/** An amount of ByteChips to suggest: rounded up to one significant digit. */
export function suggestedAmount(units: bigint): string {
  const byc = Math.max(1e-6, Number(formatByc(units)))
  const exponent = Math.floor(Math.log10(byc))
  return (Math.ceil(byc / 10 ** exponent) * 10 ** exponent).toFixed(Math.max(0, -exponent))
}
