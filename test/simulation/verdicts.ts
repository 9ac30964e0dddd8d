import type { ResultsChecked } from '../../src/coordinator/events.ts'
import type { Job } from '../../src/coordinator/job-state.ts'
import { comparesByClass } from '../../src/coordinator/verification/comparability.ts'
import { resultCheckerOf } from '../../src/model/block.ts'
import { DEFAULT_TOLERANCE, type DifferenceSeverity } from '../../src/model/comparison.ts'
import { compareSettingsOf } from '../../src/model/job-comparison.ts'

/** A `near` result is wrong, but only just outside what the job accepts. */
export type ResultKind = 'right' | 'near' | 'wrong' | 'unreadable'

/** The relative difference between right results whose bytes differ. */
const HONEST_NOISE = 1e-6

type Judgement = Required<Pick<ResultsChecked, 'verdict'>> & Pick<ResultsChecked, 'comparison'>

/** The answer of the app's checker or of the built-in comparator. Wrong results never match. */
export function judgeResults(job: Job, kinds: readonly ResultKind[]): Judgement {
  const { spec } = job.record
  const areRight = kinds.every(kind => kind === 'right')
  if (resultCheckerOf(spec.app.manifest) !== undefined)
    return { verdict: kinds.includes('unreadable') ? 'failed' : areRight ? 'yes' : 'no' }
  // as in generated text, where one flipped token changes the rest
  if (kinds.includes('wrong') || kinds.includes('unreadable') || comparesByClass(job)) return differing('different', 1)
  const tolerance = compareSettingsOf(spec).tolerance ?? DEFAULT_TOLERANCE
  if (!areRight) return differing('near', Math.max(HONEST_NOISE, 1.5 * tolerance))
  if (tolerance < HONEST_NOISE) return differing('near', HONEST_NOISE)
  return { verdict: 'yes', comparison: { largest: [], accepted: { ...placeOf(HONEST_NOISE), size: HONEST_NOISE } } }
}

function placeOf(size: number) {
  return { file: 'out.bin', place: 'line 1', expected: '1', actual: String(1 + size) }
}

function differing(severity: DifferenceSeverity, tolerance: number): Judgement {
  const noise = tolerance <= DEFAULT_TOLERANCE ? [] : [{ relative: tolerance }]
  const first = { severity, tolerance, noise, ...placeOf(tolerance) }
  return { verdict: severity === 'different' ? 'no' : severity, comparison: { first, largest: [first] } }
}
