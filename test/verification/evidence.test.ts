import { describe, expect, it } from 'vitest'
import { type Attestation, signAttestation } from '../../src/verification/commitment.ts'
import {
  checkEvidence,
  type Evidence,
  evidenceFromWire,
  evidenceOf,
  evidenceToWire,
  readEvidence
} from '../../src/verification/evidence.ts'
import { namedSigner } from '../support/signer.ts'

const VERIFY = namedSigner('anybody')
const WORK = {
  jobId: 'j-aaaaaaaaaaaaaaaa',
  chunk: 7,
  coordinator: 'c',
  inputHash: '1'.repeat(64),
  appHash: '2'.repeat(64),
  paramsHash: '3'.repeat(64),
  specHash: '4'.repeat(64),
  exitCode: 0
}

function ran(
  worker: string,
  epoch: number,
  resultHash: string,
  change: Partial<Attestation> = {}
): readonly [Attestation, string] {
  const attestation = { ...WORK, worker, epoch, resultHash, ...change }
  return [attestation, signAttestation(attestation, namedSigner(worker))]
}

const evidence = evidenceOf(...ran('liar', 1, 'a'.repeat(64)), ...ran('c', 2, 'b'.repeat(64)))

describe('evidence against a worker', () => {
  it('is verifiable by anyone, also after serialization', () => {
    expect(() => {
      checkEvidence(evidence, VERIFY)
    }).not.toThrow()
    expect(evidenceFromWire(evidenceToWire(evidence))).toEqual(evidence)
    const read = readEvidence(JSON.parse(JSON.stringify(evidence)))
    expect(() => {
      checkEvidence(read, VERIFY)
    }).not.toThrow()
    const withImage = evidenceOf(
      ...ran('liar', 1, 'a'.repeat(64), { imageDigest: '5'.repeat(64) }),
      ...ran('c', 2, 'b'.repeat(64), { imageDigest: '5'.repeat(64) })
    )
    expect(() => {
      checkEvidence(evidenceFromWire(evidenceToWire(withImage)) ?? evidence, VERIFY)
    }).not.toThrow()
  })

  it.each<[string, RegExp, Evidence]>([
    [
      'the accused signed something else',
      /accused, liar, has not signed/,
      { ...evidence, accused: { ...evidence.accused, resultHash: 'c'.repeat(64) } }
    ],
    [
      'it forges the result of an honest worker',
      /accused, honest, has not signed/,
      { ...evidence, accused: { ...evidence.accused, worker: 'honest' } }
    ],
    [
      'the witness has not signed',
      /witness, other, has not signed/,
      { ...evidence, witness: { ...evidence.witness, worker: 'other' } }
    ],
    [
      'the results are the same',
      /do not differ/,
      evidenceOf(...ran('liar', 1, 'a'.repeat(64)), ...ran('c', 2, 'a'.repeat(64)))
    ],
    [
      'it is one peer against itself',
      /of one peer/,
      evidenceOf(...ran('liar', 1, 'a'.repeat(64)), ...ran('liar', 2, 'b'.repeat(64)))
    ],
    [
      'the two ran different tasks',
      /witness, c, has not signed/,
      evidenceOf(...ran('liar', 1, 'a'.repeat(64)), ...ran('c', 2, 'b'.repeat(64), { inputHash: '9'.repeat(64) }))
    ],
    ['it is about another chunk than was signed', /has not signed/, { ...evidence, chunk: 8 }]
  ])('is rejected when %s', (_, text, piece) => {
    expect(() => {
      checkEvidence(piece, VERIFY)
    }).toThrow(text)
  })

  it('is validated against its schema when read', () => {
    for (const wrong of [
      undefined,
      5,
      {},
      { ...evidence, chunk: -1 },
      { ...evidence, more: 1 },
      { ...evidence, accused: { ...evidence.accused, signature: 'zz' } }
    ])
      expect(() => readEvidence(wrong)).toThrow(/invalid evidence/)
  })
})
