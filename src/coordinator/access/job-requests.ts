import type { Submission } from '../../model/job.ts'
import { checkResultNames } from '../../model/result-names.ts'
import { checkFunds } from '../billing/funds.ts'
import type { CoordinatorIo } from '../io/coordinator-io.ts'
import { resolveJobRequest, type Submitter } from '../io/submit.ts'
import type { JobRecord } from '../job-state.ts'
import { newJob } from '../jobs.ts'
import { learnFromEarlierJobs } from '../scheduling/work-left.ts'
import { Turn } from '../turn.ts'

/** The record that a request would get. Stores nothing. */
export async function recordForRequest(
  io: CoordinatorIo,
  request: Submission,
  submitter?: Submitter
): Promise<JobRecord> {
  const record = await resolveJobRequest(io, request, submitter)
  // a request that is only checked has no input yet
  checkResultNames(record.spec, submitter?.unsent === undefined ? record.spec.source : [{ path: 'unsent' }])
  return record
}

/** Throws as a submission does if the user could not pay for this job. Reserves nothing. */
export function requireAffordable({ state, clock }: CoordinatorIo, record: JobRecord): void {
  const job = newJob(record)
  learnFromEarlierJobs(state, job)
  checkFunds(new Turn(state, clock.now()), job)
}
