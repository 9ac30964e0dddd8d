import type { VolunteerShare } from '../../model/coverage.ts'
import type { Job } from '../job-state.ts'
import { isVerifiable } from '../verification/comparability.ts'

/** How much volunteers have done for a job. Undefined until one has had a run and the job has a result. */
export function volunteerShareOf(job: Job): VolunteerShare | undefined {
  const { volunteerRuns: runs = 0, volunteerChunks: chunks = 0, verified, reused = 0 } = job.record
  const computed = verified - reused
  if (runs === 0 || computed === 0) return undefined
  const why = 2 * chunks < computed ? whyFewChunks(job, computed - chunks) : whyManyRuns(job, runs, chunks)
  return { chunks, of: computed, runs, ...(why === undefined ? {} : { why }) }
}

function whyFewChunks(job: Job, others: number): string {
  const { referenceRuns, disputes } = job.record
  if (!isVerifiable(job)) return 'its results cannot be verified, so trusted machines ran the others'
  if (2 * referenceRuns < others) return 'your own machines ran the others'
  if (2 * disputes >= others) return 'the results of the others differed, so the coordinator ran them too'
  return 'the coordinator ran the others too, as too few volunteers were connected or proven to check each other'
}

function whyManyRuns({ record, policy }: Job, runs: number, chunks: number): string | undefined {
  const { replicas } = record.spec.config
  if (runs < 2 * chunks) return undefined
  if (replicas !== undefined) return replicas > 1 ? `--replicas ${replicas} runs each that often` : undefined
  if (2 * record.disputes >= chunks) return 'many results differed'
  if (2 * record.strangers < record.verified) return undefined
  return `each result of a new volunteer needs further runs, until ${policy.establishedAfter} have been verified`
}
