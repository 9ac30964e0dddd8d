import { CERTAIN, confidenceOf } from '../../../verification/credibility.ts'
import type { Job, JobRecord } from '../../job-state.ts'
import { workersOftenDiffer } from './decide.ts'
import { differenceAdvice } from './differences.ts'
import { exclusionTerms } from '../restrictions.ts'

/** True for a job with results of a non-deterministic app, declared or detected. No audit says anything about those. */
export function hasUnverifiableResults({ nondeterministic, spec }: JobRecord): boolean {
  const apps = [spec, ...(spec.earlier ?? [])]
  return nondeterministic !== undefined || apps.some(({ app }) => app.manifest.determinism === 'none')
}

/** The long-run mean percentage of correct results. Undefined before the first result. */
export function achievedConfidence(record: JobRecord): number | undefined {
  return confidenceOf(hasUnverifiableResults(record) ? CERTAIN * record.verified : record.risk, record.verified)
}

/** What the job's owner should know about results that differed. */
export function verificationWarnings(job: Job): readonly string[] {
  const { record } = job
  const excluded = (record.excluded ?? []).filter(({ terms }) => terms === exclusionTerms(job)).map(({ text }) => text)
  const metadata = record.ignoresMetadata === true ? IGNORES_METADATA : undefined
  return [...determinismWarnings(record), metadata, differenceAdvice(record), ...excluded].filter(
    it => it !== undefined
  )
}

const IGNORES_METADATA =
  'two runs of a chunk differ in times or compression only, so results are compared by their exact content'

function determinismWarnings(record: JobRecord): readonly string[] {
  const { nondeterministic, checks, spec } = record
  const { name, determinism } = spec.app.manifest
  if (nondeterministic?.isReplaced === true)
    return ['results kept from before the job was changed are not verified: their app was not deterministic']
  if (nondeterministic !== undefined)
    return [
      `${name} is not deterministic: the coordinator ran chunk ${nondeterministic.chunk} twice and got different ` +
        `results, although its "determinism" is "${determinism}". No worker is at fault. The job continues on ` +
        'trusted machines only, and its results are not verified. To use other workers, remove the cause (seed ' +
        'random numbers from CHUNK_SEED; "nightshift app test DIR --repeat 3" shows what differs), or set ' +
        '"determinism" in manifest.json to "fuzzy", which compares content within a tolerance, or to ' +
        '"self-checked" with a checker. To stay on trusted machines, set it to "none"'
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
