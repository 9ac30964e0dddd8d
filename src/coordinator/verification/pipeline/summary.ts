import { CERTAIN, confidenceOf } from '../../../verification/credibility.ts'
import type { Job, JobRecord } from '../../job-state.ts'
import { workersOftenDiffer } from './decide.ts'
import { differenceAdvice } from './advice.ts'
import { uncheckedWarnings } from './unchecked.ts'
import { machineNameOf } from './differences.ts'
import { exclusionTerms, findExclusion } from '../restrictions.ts'
import { accuserIn, reputationOf } from '../trust.ts'
import type { CoordinatorState } from '../../state.ts'
import { runsCommands } from '../../../model/command-results.ts'
import { counted, shortPeer } from '../../../model/labels.ts'
import type { Advice } from '../../../model/reasons.ts'
import { jobEnded } from '../../../model/states.ts'
import { isBanned } from '../../../verification/worker-reputation.ts'
import { claimsOf } from '../../billing/back-pay.ts'
import { hasPlausibleResults } from '../../../model/checker-config.ts'

/** True for a job with results of a non-deterministic app, declared or detected. No audit says anything about those. */
export function hasUnverifiableResults({ nondeterministic, spec }: JobRecord): boolean {
  const apps = [spec, ...(spec.earlier ?? [])]
  return nondeterministic !== undefined || apps.some(({ app }) => app.manifest.determinism === 'none')
}

/** The long-run mean percentage of correct results. Undefined before the first result, and for plausible ones. */
export function achievedConfidence(record: JobRecord): number | undefined {
  if (hasPlausibleResults(record.spec)) return undefined
  return confidenceOf(hasUnverifiableResults(record) ? CERTAIN * record.verified : record.risk, record.verified)
}

/** What the job's owner should know about results that differed. */
export function verificationWarnings(state: CoordinatorState, job: Job, now: number): readonly (string | Advice)[] {
  const { record } = job
  const excluded = (record.excluded ?? []).filter(({ terms }) => terms === exclusionTerms(job)).map(({ text }) => text)
  return [
    ...determinismWarnings(record),
    leftoverStateWarning(record),
    contradictedWarning(state, record),
    record.ignoresMetadata === true ? IGNORES_METADATA : undefined,
    ...uncheckedWarnings(record),
    differenceAdvice(record),
    backPayAdvice(state, job),
    ...(record.struck ?? []).map(({ worker, text }) => `${text}${banNotice(state, job, worker, now)}`),
    ...excluded,
    earlierExclusions(state, job, now),
    reusedFromDismissed(state, record)
  ].filter(it => it !== undefined)
}

function contradictedWarning(state: CoordinatorState, { contradicted }: JobRecord): string | undefined {
  if (contradicted === undefined) return undefined
  const names = contradicted.map(worker => machineNameOf(state, worker)).join(', ')
  return `the results of ${names} are therefore computed again elsewhere, until the job's comparison rules change`
}

function leftoverStateWarning({ leftoverState, spec }: JobRecord): string | undefined {
  if (leftoverState === undefined) return undefined
  return (
    `the results of ${spec.app.manifest.name} ${leftoverState.isProved ? 'depend' : 'may depend'} on what its warm ` +
    `process has handled before, as chunk ${leftoverState.chunk} shows. The job went on with one process for each ` +
    'chunk, and computed its warm results again. To run warm, keep nothing from one chunk to the next but the ' +
    'set-up ("nightshift app test DIR --repeat 3" shows what differs)'
  )
}

const IGNORES_METADATA =
  'two runs of a chunk differ in times or compression only, so results are compared by their exact content'

/** It proposes no rule, since a forger could have chosen the difference. */
function backPayAdvice(state: CoordinatorState, job: Job): string | undefined {
  const { record } = job
  const unpaid = jobEnded(record.state) ? claimsOf(state, job).length : 0
  if (unpaid === 0) return undefined
  return (
    `${counted(unpaid, 'run')} of volunteers differed and went unpaid. If the difference is harmless, ` +
    `"nightshift job update ${record.id}" with a comparison rule that accepts it pays them`
  )
}

function banNotice(state: CoordinatorState, job: Job, worker: string, now: number): string {
  return isBanned(reputationOf(state, worker), now, accuserIn(state, job)) ? '. It is banned' : ''
}

/** Exclusions outlast their job, so a later one would lose volunteers without a word. */
function earlierExclusions(state: CoordinatorState, job: Job, now: number): string | undefined {
  const { id, state: jobState } = job.record
  const earlier = [...state.workers.keys()]
    .flatMap(worker => findExclusion(state, job, worker, now) ?? [])
    .filter(({ jobId, reason }) => jobId !== id && reason.code === 'RESULTS_DIFFER')
    .filter(({ jobId }) => (state.jobs.get(jobId)?.record.createdAt ?? 0) <= job.record.createdAt)
  if (earlier[0] === undefined) return undefined
  return (
    `${counted(earlier.length, 'worker')} ${jobEnded(jobState) ? 'got' : 'will get'} no chunks, because of results ` +
    `that differed in an earlier job: "nightshift job describe ${earlier[0].jobId}" shows how`
  )
}

function reusedFromDismissed(state: CoordinatorState, record: JobRecord): Advice | undefined {
  const { id, reusedFromDismissed: all = [], spec } = record
  const workers = all.filter(worker => spec.config.distrust?.includes(worker) !== true)
  if (workers.length === 0) return undefined
  const options = workers.map(worker => `--distrust ${shortPeer(worker)}`).join(' ')
  const names = workers.map(worker => machineNameOf(state, worker)).join(', ')
  const start = `reused results rest on dismissed workers: ${names}. To compute those again,`
  if (jobEnded(record.state)) return { text: `${start} add ${options}` }
  const command = `nightshift job update ${id} ${options}`
  return { text: `${start} run: ${command}`, command }
}

const APP_REMEDIES =
  'To use other workers, remove the cause (seed random numbers from CHUNK_SEED; "nightshift app test DIR ' +
  '--repeat 3" shows what differs), or set "determinism" in manifest.json to "fuzzy", which compares content, or ' +
  'to "self-checked" with a checker. To stay on trusted machines, set it to "none"'

function determinismWarnings(record: JobRecord): readonly string[] {
  const { nondeterministic, checks, spec } = record
  const { name } = spec.app.manifest
  if (nondeterministic?.isReplaced === true)
    return ['results kept from before the job was changed are not verified: their app was not deterministic']
  if (nondeterministic !== undefined)
    return [
      `${name} is not deterministic: the coordinator ran chunk ${nondeterministic.chunk} twice and got different ` +
        'results. No worker is at fault. The job continues on trusted machines only, and its results are not ' +
        `verified${runsCommands(spec.app.manifest) ? '' : `. ${APP_REMEDIES}`}`
    ]
  const dependsOnMachine = `the results of ${name} depend on the machine (see "determinism": "class" and "fuzzy")`
  if ((checks.ownDiffered ?? 0) > 0)
    return [
      `${checks.ownDiffered ?? 0} of the checked results differ from the coordinator's reference run: ` +
        `either ${dependsOnMachine}, or one of your machines is faulty`
    ]
  if (!workersOftenDiffer(record)) return []
  return [
    `in ${checks.disagreements} of ${checks.comparisons} comparisons the workers differed from each other and from ` +
      `the coordinator, whose result was used: either those workers are faulty, or ${dependsOnMachine}`
  ]
}
