import { type Reason, reason } from '../model/reasons.ts'
import type { Signer } from '../model/services.ts'
import { isSignedBy, signDocument } from '../protocol/signed-document.ts'

/**
 * A coordinator's signed fencing token. `incarnation` is a persistent start counter; the random `bootId` distinguishes
 * processes running on copies of one data directory.
 */
export interface Incarnation {
  readonly incarnation: number
  /** hex, 16 bytes */
  readonly bootId: string
  /** hex */
  readonly signature: string
}

export function signIncarnation(incarnation: number, bootId: string, signer: Signer): Incarnation {
  const signature = signDocument('incarnation', { peer: signer.self, incarnation, bootId }, signer)
  return { incarnation, bootId, signature }
}

export function incarnationIsValid(
  peer: string,
  { incarnation, bootId, signature }: Incarnation,
  signer: Pick<Signer, 'verify'>
): boolean {
  return isSignedBy(peer, 'incarnation', { peer, incarnation, bootId }, signature, signer)
}

/** Why `next` may not replace the incarnation a worker last saw; undefined if it may. */
export function takeoverProblem(seen: Incarnation | undefined, next: Incarnation): Reason | undefined {
  if (seen === undefined || next.incarnation > seen.incarnation) return undefined
  if (next.incarnation < seen.incarnation) {
    return reason(
      'STALE_INCARNATION',
      `it is start ${next.incarnation} of this coordinator, start ${seen.incarnation} was obeyed here before`
    )
  }
  if (next.bootId === seen.bootId) return undefined
  return reason(
    'TWO_COORDINATORS',
    `two processes say they are start ${next.incarnation} of this coordinator: ` +
      `${seen.bootId.slice(0, 8)} was obeyed here before, this one is ${next.bootId.slice(0, 8)}`
  )
}
