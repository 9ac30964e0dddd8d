import type { Signer } from '../model/services.ts'
import type { ProvenanceHashes } from '../model/task.ts'
import { pick } from '../util/pick.ts'
import { attestationIsValid } from './commitment.ts'
import type { ChunkLine } from './job-receipt.ts'

/**
 * Checks the line of a reused result. Its workers must have signed, in the earlier job, for the app, parameters and
 * input of this one. Returns the problems.
 */
export function reuseProblems(
  { chunk, inputHash, resultHash, verified, by, reused }: ChunkLine,
  app: (ProvenanceHashes & { readonly ignoresPosition?: boolean | undefined }) | undefined,
  coordinator: string,
  signer: Pick<Signer, 'verify'>
): readonly string[] {
  if (reused === undefined || resultHash === undefined || app === undefined || verified?.how !== 'reused')
    return ['it is reused, but lacks its result, its app or the job that gave it']
  if (by.length > 0) return ['it is reused, and yet workers were paid for it']
  if (verified.groups > reused.by.length || reused.by.every(run => run.resultHash !== undefined))
    return ['too few of the workers listed gave its result']
  if (reused.chunk !== chunk && app.ignoresPosition !== true)
    return [`it was chunk ${reused.chunk} of job ${reused.job}, and the app sees the number`]
  const work = { ...pick(app, ['appHash', 'paramsHash', 'imageDigest']), inputHash, resultHash, exitCode: 0 }
  return reused.by.flatMap(({ own, attestation, ...run }) => {
    const attested = { jobId: reused.job, chunk: reused.chunk, coordinator, ...work, ...run }
    const holds = attestation === '' ? own === true : attestationIsValid(attested, attestation, signer)
    return holds ? [] : `the attestation of worker ${run.worker} in job ${reused.job} does not hold`
  })
}
