import { Buffer } from '#buffer'
import { createSha256, timingSafeEqual } from '#crypto'
import type { Signer } from '../model/services.ts'
import type { AttemptId, ProvenanceHashes } from '../model/task.ts'
import { isSignedBy, signDocument } from '../protocol/signed-document.ts'

const TAG = 'nightshift/commitment/1\0'

/**
 * Commits a worker to a result before the reveal. The hash includes its peer ID, so another worker cannot replay it.
 * @param resultHash 32 bytes
 * @param nonce 32 random bytes
 */
export function commitment(attempt: AttemptId, worker: string, resultHash: Uint8Array, nonce: Uint8Array): Uint8Array {
  const numbers = Buffer.alloc(8)
  numbers.writeUInt32BE(attempt.chunk, 0)
  numbers.writeUInt32BE(attempt.epoch, 4)
  return createSha256()
    .update(TAG)
    .update(attempt.jobId)
    .update('\0')
    .update(numbers)
    .update(worker)
    .update('\0')
    .update(resultHash)
    .update(nonce)
    .digest()
}

export function opensCommitment(
  expected: Uint8Array,
  attempt: AttemptId,
  worker: string,
  resultHash: Uint8Array,
  nonce: Uint8Array
): boolean {
  if (expected.length !== 32 || resultHash.length !== 32 || nonce.length !== 32) return false
  return timingSafeEqual(expected, commitment(attempt, worker, resultHash, nonce))
}

/** What one run of a chunk was given. Hashes are hex SHA-256. */
export interface Work extends ProvenanceHashes {
  readonly inputHash: string
  /** of the task specification all chunks of the job share */
  readonly specHash: string
}

/**
 * A worker's statement that it ran this for this coordinator and got that result.
 * Its signature proves what it claimed, right or wrong.
 */
export interface Attestation extends AttemptId, Work {
  /** peer id */
  readonly worker: string
  /** peer id */
  readonly coordinator: string
  /** hex, see `resultHash` */
  readonly resultHash: string
  readonly exitCode: number
}

/** Returns a deterministic hex signature. */
export function signAttestation(attestation: Attestation, signer: Signer): string {
  return signDocument('attestation', attestation, signer)
}

/** True when its worker signed exactly this. */
export function attestationIsValid(
  attestation: Attestation,
  signature: string,
  signer: Pick<Signer, 'verify'>
): boolean {
  return isSignedBy(attestation.worker, 'attestation', attestation, signature, signer)
}
