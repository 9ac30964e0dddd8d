// Stored jobs can have run under the container rules of 0.5, in which neither an image nor a #! line decided how an
// app starts. Nothing runs under those rules, so such a job takes no further results, and none of its own is reused.
import { NightshiftError } from '../model/errors.ts'
import type { Attempt } from './attempt.ts'
import type { JobRecord } from './job-state.ts'

/** Under the current rules, a machine's class names their revision. */
function ranUnderEarlierRules({ machineClass }: Attempt): boolean {
  return machineClass !== '' && machineClass?.includes('docker=') !== true
}

/** @param attempts they decide for a stored job that does not say */
export function hasEarlierRules(
  { spec, hasEarlierRules: stated }: JobRecord,
  attempts: readonly Attempt[] = []
): boolean {
  const apps = [spec, ...(spec.earlier ?? [])].map(({ app }) => app.manifest)
  if (apps.some(({ platform_config: config }) => config.rules !== undefined)) return true
  return stated ?? (spec.app.manifest.platform === 'docker' && attempts.some(ranUnderEarlierRules))
}

export function earlierRulesError({ id }: JobRecord): NightshiftError {
  return new NightshiftError(
    'NS_E_JOB_STATE',
    `job ${id} began under the container rules of 0.5, so further results could differ in meaning from those it has`,
    { remedy: `submit it again; "nightshift job get ${id} --partial" gives the results so far` }
  )
}
