import { createHash } from 'node:crypto'
import { NightshiftError } from '../../model/errors.ts'
import type { Signer } from '../../model/services.ts'
import { isPeerId } from '../../protocol/signing.ts'
import { fromHex, hex } from '../../util/hex.ts'

export type Verifier = Pick<Signer, 'verify'>

/** Part of the signed bytes. Users hold documents with these names, so they never change. */
type Domain = 'belonging' | 'redemption' | 'netting' | 'netting-accepted' | 'netting-declined'

const bytesOf = (domain: Domain, text: string): Buffer => Buffer.from(`nightshift/${domain}/1\0${text}`)

export const sign = (domain: Domain, text: string, signer: Signer): string => hex(signer.sign(bytesOf(domain, text)))

export const isSigned = (peer: string, domain: Domain, text: string, signature: string, verifier: Verifier): boolean =>
  verifier.verify(peer, bytesOf(domain, text), fromHex(signature))

export const hashOf = (domain: Domain, text: string): string =>
  createHash('sha256').update(bytesOf(domain, text)).digest('hex')

export function requirePeerId(peer: string): void {
  if (!isPeerId(peer))
    throw new NightshiftError('NS_E_USAGE', `${peer} is not a peer id`, {
      remedy: '"nightshift status" on that node shows it'
    })
}
