import { formatByc, isEnough, MAX_UNITS, parseByc } from '../model/bytechip.ts'
import { NightshiftError } from '../model/errors.ts'
import type { JobSettings, JobSpec, Revision } from '../model/job.ts'
import { type SettingChange, settingText } from '../model/job-history.ts'
import { CHANGEABLE_SETTINGS, MAX_DISTRUSTED_WORKERS, REVISED_SETTINGS } from '../model/job-settings.ts'
import { LIMITS } from '../model/limits.ts'
import { jobEnded } from '../model/states.ts'
import { committedFunds, returnExcessFunds } from './billing/funds.ts'
import type { SettingsUpdate } from './events.ts'
import { adoptSpec } from './job-app.ts'
import type { Job, JobRecord } from './job-state.ts'
import { suggestedAmount } from './remedies.ts'
import { invalidatePoolFacts } from './scheduling/pool-scans.ts'
import { appLimits, appMemoryMiB, taskHashOf } from './scheduling/task.ts'
import type { Turn } from './turn.ts'
import { pick } from '../util/pick.ts'
import { checkComparisonSettings, COMPARISON_SETTINGS } from '../model/job-comparison.ts'
import { distrustWorkers } from './verification/distrust.ts'
import { comparisonChanged } from './verification/comparison.ts'

/** The values in force, including defaults. */
export function jobSettingsOf({ spec, budget }: JobRecord): JobSettings {
  const { memoryMiB } = appLimits(spec)
  return { priority: 0, budget: formatByc(budget), ...pick(spec.config, CHANGEABLE_SETTINGS), memoryMiB }
}

/** Rules and distrusted workers are added to those that the job has. */
export function specWithSettings(spec: JobSpec, settings: JobSettings): JobSpec {
  const { compare, determinism, distrust } = settings
  const { tolerance, ...others } = spec.config
  // a tolerance of 0 would override the new rules
  const kept = tolerance === 0 && (compare ?? determinism) !== undefined ? others : spec.config
  const config = {
    ...kept,
    ...pick(settings, CHANGEABLE_SETTINGS),
    ...(compare && { compare: { ...spec.config.compare, ...compare } }),
    ...(distrust && { distrust: [...new Set([...(spec.config.distrust ?? []), ...distrust])] })
  }
  return { ...spec, config }
}

function changesOf(record: JobRecord, settings: JobSettings): readonly SettingChange[] {
  const current = jobSettingsOf(record)
  const { config } = specWithSettings(record.spec, settings)
  return CHANGEABLE_SETTINGS.flatMap(name => {
    if (settings[name] === undefined && config[name] === record.spec.config[name]) return []
    const [from, to = 'not set'] = [current[name], config[name]].map(it => (it === undefined ? it : settingText(it)))
    return to === from ? [] : { name, ...(from === undefined ? {} : { from }), to }
  })
}

function isRevision(changes: readonly SettingChange[]): boolean {
  return changes.some(({ name }) => REVISED_SETTINGS.some(revised => revised === name))
}

export function isComparisonChange(changes: readonly SettingChange[]): boolean {
  return changes.some(({ name }) => COMPARISON_SETTINGS.some(setting => setting === name))
}

const impossible = (message: string, remedy: string): NightshiftError =>
  new NightshiftError('NS_E_CONFIG', message, { remedy })

export function reuseRemedy(id: string): string {
  return `"nightshift job run --reuse ${id}" takes the same options, and runs only what they change`
}

/** @throws NS_E_CONFIG for a change that the job cannot follow, NS_E_JOB_STATE if it has changed meanwhile */
export function checkSettings(turn: Turn, job: Job, { settings, task }: SettingsUpdate): void {
  const { record } = job
  const { id, spec, state } = record
  const { budget, memoryMiB = Infinity, jobTimeout = 0, allowPartial } = settings
  const { config } = specWithSettings(spec, settings)
  checkComparisonSettings({ app: spec.app, config: settings })
  if ((config.distrust?.length ?? 0) > MAX_DISTRUSTED_WORKERS)
    throw impossible(
      `a job can distrust at most ${MAX_DISTRUSTED_WORKERS} workers`,
      'run it again with --trust verified or --trust private'
    )
  if (settings.distrust !== undefined && (state === 'SETTLING' || state === 'ASSEMBLING' || state === 'DELIVERING'))
    throw impossible(`job ${id} is already delivering its result`, `when it has ended, ${reuseRemedy(id)}`)
  const committed = committedFunds(turn.state, job)
  if (budget !== undefined && !isEnough(parseByc(budget), committed))
    throw impossible(
      `job ${id} has already spent or promised ${formatByc(committed)} BYC, which is more than ${budget}`,
      `choose a budget of ${suggestedAmount(committed)} or more`
    )
  if (memoryMiB < appMemoryMiB(spec.app))
    throw impossible(`the app needs at least ${appMemoryMiB(spec.app)} MiB of memory`, 'choose at least that much')
  const ranS = Math.floor(((record.pausedAt ?? turn.now) - record.startedAt) / 1000)
  if (jobTimeout > 0 && jobTimeout <= ranS && !jobEnded(state) && record.isWaiting !== true)
    throw impossible(`job ${id} has already run for ${ranS} s`, 'choose a longer timeout, or 0 for none')
  if (allowPartial === false && record.failed > 0 && (state === 'ASSEMBLING' || state === 'DELIVERING'))
    throw impossible(
      `job ${id} is already delivering a partial result`,
      `when it has ended, run what is missing: nightshift job retry ${id} --no-allow-partial`
    )
  if (!isRevision(changesOf(record, settings))) return
  if ((spec.revisions?.length ?? 0) >= LIMITS.jobRevisions)
    throw impossible(
      `the limits of job ${id} were changed ${LIMITS.jobRevisions} times`,
      'continue it as a new job, with --reuse'
    )
  // workers would get one task spec, and then a strike for not attesting to the other
  if (job.task !== undefined && task?.sha256 !== taskHashOf(specWithSettings(spec, settings), record.chunkCount))
    throw new NightshiftError('NS_E_JOB_STATE', `job ${id} has changed while its new settings were checked`, {
      remedy: 'try again'
    })
}

/** Applies what `checkSettings` has accepted, and returns what has changed. Open attempts keep their terms. */
export function applySettings(turn: Turn, job: Job, update: SettingsUpdate): readonly SettingChange[] {
  const { settings, task, isGrowth } = update
  const { record } = job
  if (settings.memoryMiB !== undefined) {
    if (isGrowth === true) record.hasGrownMemory = true
    else delete record.hasGrownMemory
    turn.saveJob(job)
  }
  const changes = changesOf(record, settings)
  if (changes.length === 0) return changes
  const spec = specWithSettings(record.spec, settings)
  if (isRevision(changes)) {
    const specHash = job.task === undefined ? {} : { specHash: job.task.ref.sha256 }
    const revision: Revision = { until: turn.now, ...specHash, ...pick(record.spec.config, REVISED_SETTINGS) }
    adoptSpec(turn, job, { ...spec, revisions: [...(spec.revisions ?? []), revision] }, task)
  } else adoptSpec(turn, job, spec, undefined)
  if (settings.budget !== undefined) {
    // the two may differ beyond the ninth decimal
    const [budget, committed] = [parseByc(settings.budget), committedFunds(turn.state, job)]
    record.budget = budget > committed ? budget : committed
  }
  record.maxPrice = maxPriceOf(spec, record.budget)
  returnExcessFunds(turn, job)
  if (changes.some(({ name }) => name === 'memoryMiB' || name === 'maxPrice')) discardBids(job)
  if (isComparisonChange(changes)) comparisonChanged(turn, job)
  if (settings.distrust !== undefined) distrustWorkers(turn, job, settings.distrust)
  job.nextRoundAt = 0
  invalidatePoolFacts(turn.state, job)
  turn.saveJob(job)
  return changes
}

export function maxPriceOf({ config }: Pick<JobSpec, 'config'>, budget: bigint): bigint {
  const price = config.maxPrice === undefined ? budget : parseByc(config.maxPrice)
  // a higher price cannot be encoded, so the job could never be announced
  return price < MAX_UNITS ? price : MAX_UNITS
}

/** A bid answers the requirements and the price that were announced, so new ones need a new auction. */
export function discardBids({ live }: Job): void {
  for (const known of [live.awards, live.extraAwards, live.invitations, live.explanations, live.outcomes]) known.clear()
  delete live.round
}
