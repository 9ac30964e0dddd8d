import type { Coverage, CoverageKind } from '../../../model/coverage.ts'
import { maxUndetected } from '../../../verification/sample-bound.ts'
import { attemptsIn } from '../../attempt.ts'
import type { Batch, Chunk, Job, JobRecord } from '../../job-state.ts'
import { isAuthoritative } from '../attempt-policy.ts'
import { passedChecker } from './checker-verdicts.ts'
import { blindChunks } from './unchecked.ts'
import { setCoverage } from '../../job-counts.ts'
import { auditRate, MIN_AUDIT_RATE } from '../../../verification/worker-reputation.ts'
import { hasPlausibleResults } from '../../../model/checker-config.ts'

/** Counts a stored result by how it was checked. Call it again when the result gains a supporter. */
export function countCoverage(job: Job, chunk: Chunk, kind = coverageKindOf(job, chunk)): void {
  setCoverage(job, chunk, kind)
}

function coverageKindOf(job: Job, chunk: Chunk): CoverageKind {
  const supporters = attemptsIn(chunk, 'VERIFIED', 'SETTLED')
  if (supporters.length > 1) return 'compared'
  if (supporters.some(isAuthoritative)) return 'trusted'
  if (passedChecker(job, chunk)) return 'compared'
  return supporters[0]?.commitment?.batch === undefined || chunk.disputed ? 'unverified' : 'proven'
}

/** Records the sample by which a batch is accepted. */
export function countSample({ record, policy }: Job, { draw, passed }: Batch): void {
  const results = draw.results.length
  // whether or not this one was audited, each wrong result in it had that chance to be found
  const isByChance = draw.rounding === 'random' && auditRate(draw.passes, policy) * results < 1
  const size = isByChance ? 1 : results
  const audited = isByChance ? MIN_AUDIT_RATE : Math.min(passed, draw.drawn.length)
  const { samples = [] } = record
  const known = samples.find(other => other.size === size && other.audited === audited)
  const batches = (known?.batches ?? 0) + results / size
  record.samples = [...samples.filter(other => other !== known), { size, audited, batches }]
}

const ALPHA = 0.05

/** Undefined before the first result, and for a job that an earlier release ran. */
export function checkCoverageOf(record: JobRecord): Coverage | undefined {
  const { coverage, samples = [], strikes, nondeterministic } = record
  if (coverage === undefined) return undefined
  const blind = Math.min(coverage.compared, blindChunks(record))
  // each worker that was caught had a chance of its own to go unnoticed
  const bound = nondeterministic === undefined && blind === 0 ? maxUndetected(samples, ALPHA / (1 + strikes)) : Infinity
  const unverified = coverage.unverified + blind
  const maxWrong = hasPlausibleResults(record.spec)
    ? coverage.compared + coverage.proven + coverage.unverified
    : unverified + Math.min(coverage.proven, bound)
  return { ...coverage, compared: coverage.compared - blind, unverified, maxWrong }
}
