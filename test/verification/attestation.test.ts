import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { type Attestation, attestationIsValid, signAttestation } from '../../src/verification/commitment.ts'
import { namedSigner } from '../support/signer.ts'

const signer = namedSigner('w1')
const hash = (fill: string): string => fill.repeat(64)
const ATTESTATION: Attestation = {
  jobId: 'j-aaaaaaaaaaaaaaaa',
  chunk: 3,
  epoch: 2,
  worker: 'w1',
  coordinator: 'c',
  inputHash: hash('1'),
  appHash: hash('2'),
  imageDigest: hash('3'),
  paramsHash: hash('4'),
  specHash: hash('5'),
  resultHash: hash('6'),
  exitCode: 0
}
const FIELDS = Object.keys(ATTESTATION) as (keyof Attestation)[]

describe('an attestation', () => {
  it("is deterministic and valid only with its worker's signature", () => {
    const signature = signAttestation(ATTESTATION, signer)
    expect(signAttestation({ ...ATTESTATION }, signer)).toEqual(signature)
    expect(attestationIsValid(ATTESTATION, signature, signer)).toBe(true)
    expect(attestationIsValid(ATTESTATION, signAttestation(ATTESTATION, namedSigner('w2')), signer)).toBe(false)
    expect(attestationIsValid(ATTESTATION, '', signer)).toBe(false)
  })

  it('is invalid if any field changes or the image digest is removed', async () => {
    const signature = signAttestation(ATTESTATION, signer)
    const { imageDigest: _, ...bare } = ATTESTATION
    expect(attestationIsValid(bare, signature, signer)).toBe(false)
    await fc.assert(
      fc.property(fc.constantFrom(...FIELDS), fc.string(), fc.nat(), (field, text, number) => {
        const value = typeof ATTESTATION[field] === 'number' ? number : text
        fc.pre(value !== ATTESTATION[field])
        return !attestationIsValid({ ...ATTESTATION, [field]: value }, signature, signer)
      })
    )
  })

  it('has unambiguous field boundaries', () => {
    const one = { ...ATTESTATION, worker: 'w1', coordinator: 'ab' }
    expect(
      attestationIsValid(
        { ...one, coordinator: 'a', inputHash: `b${one.inputHash}` },
        signAttestation(one, signer),
        signer
      )
    ).toBe(false)
  })
})
