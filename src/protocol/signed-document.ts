import { createHash } from 'node:crypto'
import canonicalize from 'canonicalize'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { Signer } from '../model/services.ts'
import { format1Alternative, format1Text } from './format-1-signatures.ts'

/**
 * What a signature is about. The kind is part of what is signed, so that the signature of one document never passes for
 * that of another.
 */
type DocumentKind =
  | 'attestation'
  | 'checkpoint'
  | 'incarnation'
  | 'job-receipt'
  | 'member'
  | 'payment'
  | 'payment-ack'
  | 'worker-receipt'

/** A text, or a value that is signed as its canonical text. */
type Content = string | object

/**
 * The one JSON text of a value, whatever the order of its fields (RFC 8785).
 * @throws NS_E_PROTOCOL when it has none, as with a string that is not Unicode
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

/**
 * True when `peer` signed exactly this. Needs nothing but the peer's id, which contains its key. A document without
 * canonical text cannot have been signed.
 */
export function isSignedBy(
  peer: string,
  kind: DocumentKind,
  content: Content,
  signature: string,
  signer: Pick<Signer, 'verify'>
): boolean {
  let signed: Buffer
  try {
    signed = signedBytes(kind, content)
  } catch {
    return false
  }
  const bytes = Buffer.from(signature, 'hex')
  if (signer.verify(peer, signed, bytes)) return true
  const alternative = format1Alternative(kind, content)
  return alternative !== undefined && signer.verify(peer, Buffer.from(alternative), bytes)
}

/** Hex SHA-256 of what is signed. */
export function documentHash(kind: DocumentKind, content: Content): string {
  return createHash('sha256').update(signedBytes(kind, content)).digest('hex')
}

function signedBytes(kind: DocumentKind, content: Content): Buffer {
  const text = typeof content === 'string' ? content : canonicalText(content)
  return Buffer.from(format1Text(kind, content) ?? `nightshift/${kind}/1\0${text}`, 'utf8')
}
