import { type Static, Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { NightshiftError } from '../model/errors.ts'
import { closed, Count, PeerId, Sha256 } from '../model/files.ts'
import type { Signer } from '../model/services.ts'
import { JOB_ID_PATTERN } from '../model/task.ts'
import type { Attested as WireAttested, Evidence as WireEvidence } from '../protocol/control.ts'
import { type Attestation, attestationIsValid } from './commitment.ts'
import { pick } from '../util/pick.ts'

/** One of the two results, with its worker's signature in hex. */
const AttestedSchema = Type.Object(
  {
    worker: PeerId,
    epoch: Count,
    resultHash: Sha256,
    exitCode: Count,
    signature: Type.String({ pattern: '^[0-9a-f]{128}$' })
  },
  closed
)

const EvidenceSchema = Type.Object(
  {
    jobId: Type.String({ pattern: JOB_ID_PATTERN.source }),
    chunk: Count,
    /** whose job it was */
    coordinator: PeerId,
    inputHash: Sha256,
    appHash: Sha256,
    imageDigest: Type.Optional(Type.String({ minLength: 1, maxLength: 256 })),
    paramsHash: Sha256,
    specHash: Sha256,
    /** the rejected result */
    accused: AttestedSchema,
    /** that of a reference run, or of another worker */
    witness: AttestedSchema
  },
  closed
)

type Attested = Readonly<Static<typeof AttestedSchema>>

/**
 * Two conflicting signed results of one chunk, verifiable offline. It proves that one is wrong but not which; that
 * takes a rerun with the hashed inputs. Until then it is only as trustworthy as its witness and coordinator.
 */
export type Evidence = Readonly<Static<typeof EvidenceSchema>>

/**
 * Reads evidence from a file. `checkEvidence` says whether it proves anything.
 * @throws NS_E_PROTOCOL when its form is wrong
 */
export function readEvidence(value: unknown): Evidence {
  if (Value.Check(EvidenceSchema, value)) return value
  const error = Value.Errors(EvidenceSchema, value).First()
  throw invalidEvidence(`${error?.path ?? ''} ${error?.message ?? 'is malformed'}`.trim())
}

/** Makes evidence of two attestations of the same work. */
export function evidenceOf(
  accused: Attestation,
  accusedSignature: string,
  witness: Attestation,
  witnessSignature: string
): Evidence {
  const { jobId, chunk, coordinator, inputHash, appHash, imageDigest, paramsHash, specHash } = accused
  return {
    jobId,
    chunk,
    coordinator,
    inputHash,
    appHash,
    ...(imageDigest === undefined ? {} : { imageDigest }),
    paramsHash,
    specHash,
    accused: side(accused, accusedSignature),
    witness: side(witness, witnessSignature)
  }
}

function side({ worker, epoch, resultHash, exitCode }: Attestation, signature: string): Attested {
  return { worker, epoch, resultHash, exitCode, signature }
}

/**
 * Checks both signatures.
 * @throws NS_E_PROTOCOL saying why it proves nothing
 */
export function checkEvidence(evidence: Evidence, signer: Pick<Signer, 'verify'>): void {
  const { accused, witness } = evidence
  if (accused.worker === witness.worker) throw invalidEvidence('both results are of one peer')
  if (accused.resultHash === witness.resultHash) throw invalidEvidence('the results do not differ')
  for (const [who, one] of [
    ['accused', accused],
    ['witness', witness]
  ] as const) {
    if (!attestationIsValid(attestationOf(evidence, one), one.signature, signer))
      throw invalidEvidence(`the ${who}, ${one.worker}, has not signed this`)
  }
}

function attestationOf(evidence: Evidence, { worker, epoch, resultHash, exitCode }: Attested): Attestation {
  const { accused: _, witness: __, ...work } = evidence
  return { ...work, worker, epoch, resultHash, exitCode }
}

function invalidEvidence(why: string): NightshiftError {
  return new NightshiftError('NS_E_PROTOCOL', `invalid evidence: ${why}`)
}

export function evidenceToWire(evidence: Evidence): WireEvidence {
  return {
    ...pick(evidence, ['jobId', 'chunk', 'coordinator']),
    inputHash: Uint8Array.fromHex(evidence.inputHash),
    appHash: Uint8Array.fromHex(evidence.appHash),
    imageDigest: evidence.imageDigest ?? '',
    paramsHash: Uint8Array.fromHex(evidence.paramsHash),
    specHash: Uint8Array.fromHex(evidence.specHash),
    accused: sideToWire(evidence.accused),
    witness: sideToWire(evidence.witness)
  }
}

/** Only reads it; `checkEvidence` says whether it proves anything. Undefined when a side is missing. */
export function evidenceFromWire(wire: WireEvidence): Evidence | undefined {
  const { jobId, chunk, coordinator, imageDigest, accused, witness } = wire
  if (accused === undefined || witness === undefined) return undefined
  return {
    jobId,
    chunk,
    coordinator,
    ...(imageDigest === '' ? {} : { imageDigest }),
    inputHash: wire.inputHash.toHex(),
    appHash: wire.appHash.toHex(),
    paramsHash: wire.paramsHash.toHex(),
    specHash: wire.specHash.toHex(),
    accused: sideFromWire(accused),
    witness: sideFromWire(witness)
  }
}

function sideToWire({ worker, epoch, resultHash, exitCode, signature }: Attested): WireAttested {
  return {
    worker,
    epoch,
    resultHash: Uint8Array.fromHex(resultHash),
    exitCode,
    signature: Uint8Array.fromHex(signature)
  }
}

function sideFromWire({ worker, epoch, resultHash, exitCode, signature }: WireAttested): Attested {
  return { worker, epoch, resultHash: resultHash.toHex(), exitCode, signature: signature.toHex() }
}
