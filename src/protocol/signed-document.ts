import canonicalize from 'canonicalize'
import { Buffer } from '#buffer'
import { sha256Hex } from '#crypto'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { Signer } from '../model/services.ts'
import { format1Alternative, format1Text } from './format-1-signatures.ts'
import { orUndefined } from '../util/fallible.ts'

/** Signed along with the content for domain separation. */
type DocumentKind =
  | 'attestation'
  | 'checkpoint'
  | 'incarnation'
  | 'job-receipt'
  | 'member'
  | 'payment'
  | 'payment-ack'
  | 'worker-receipt'

/** A string, or a value signed as canonical JSON. */
type Content = string | object

/**
 * Canonical JSON (RFC 8785).
 * @throws NS_E_PROTOCOL if there is none, as for a lone surrogate
 */
export function canonicalText(value: object): string {
  try {
    return canonicalize(value) ?? ''
  } catch (error) {
    throw new NightshiftError('NS_E_PROTOCOL', `the document has no canonical text: ${errorMessage(error)}`)
  }
}

/** Signs a document. The signature is in hex. */
export function signDocument(kind: DocumentKind, content: Content, signer: Signer): string {
  return Buffer.from(signer.sign(signedBytes(kind, content))).toString('hex')
}

/** Verifies a signature with the key embedded in the peer id. False for content with no canonical form. */
export function isSignedBy(
  peer: string,
  kind: DocumentKind,
  content: Content,
  signature: string,
  signer: Pick<Signer, 'verify'>
): boolean {
  const signed = orUndefined(() => signedBytes(kind, content))
  if (signed === undefined) return false
  const bytes = Buffer.from(signature, 'hex')
  if (signer.verify(peer, signed, bytes)) return true
  const alternative = format1Alternative(kind, content)
  return alternative !== undefined && signer.verify(peer, Buffer.from(alternative), bytes)
}

/** Hex SHA-256 of what is signed. */
export function documentHash(kind: DocumentKind, content: Content): string {
  return sha256Hex(signedBytes(kind, content))
}

function signedBytes(kind: DocumentKind, content: Content): Buffer {
  const text = typeof content === 'string' ? content : canonicalText(content)
  return Buffer.from(format1Text(kind, content) ?? `nightshift/${kind}/1\0${text}`, 'utf8')
}
