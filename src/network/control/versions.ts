import { Buffer } from '#buffer'
import { sha256Bytes } from '#crypto'
import type { Signer } from '../../model/services.ts'
import { PeerFault } from '../peer-faults.ts'

/** Names the side that has to upgrade. Both peers find this out from each other's Hello. */
export function versionMismatch(own: number, theirs: number): PeerFault {
  const outdated = theirs < own ? 'the peer' : 'this machine'
  return new PeerFault(
    'VERSION_MISMATCH',
    `the peer speaks version ${theirs}, this node ${own}: upgrade Nightshift on ${outdated}`
  )
}

/**
 * The first release also called its protocol version 1, but numbered the fields differently, so its Hello cannot be
 * decoded. This matches a frame that starts with `hello { version: 1, minVersion: 1, role`.
 */
const FIRST_RELEASE_HELLO = /^(\x0a[\x80-\xff]?[\x00-\x7f]){2}\x08\x01\x10\x01\x1a/

export function isFirstReleaseHello(frame: Uint8Array): boolean {
  return FIRST_RELEASE_HELLO.test(Buffer.from(frame.subarray(0, 16)).toString('latin1'))
}

/** A frame with `hello { version: 2, minVersion: 2 }`, encoded and signed so that it reports its version as too old. */
export function firstReleaseRefusal(
  peer: string,
  { self, sign }: Pick<Signer, 'self' | 'sign'>
): Uint8Array<ArrayBuffer> {
  const hello = Uint8Array.of(0x0a, 4, 0x08, 2, 0x10, 2)
  const signature = sign(Buffer.concat([Buffer.from(`nightshift/control/1\0${self}${peer}`), sha256Bytes(hello)]))
  return Uint8Array.of(0x0a, hello.length, ...hello, 0x12, signature.length, ...signature)
}

export function firstReleaseMismatch(): PeerFault {
  return new PeerFault(
    'VERSION_MISMATCH',
    'the peer speaks the protocol of the first release: upgrade Nightshift on the peer'
  )
}
