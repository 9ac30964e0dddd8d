import { createPrivateKey, createPublicKey, type KeyObject, sign, verify } from 'node:crypto'
import { peerIdFromString } from '@libp2p/peer-id'
import type { Signer } from '../model/services.ts'
import { BoundedMap } from '../util/bounded-map.ts'

// DER headers that turn raw Ed25519 keys into what node:crypto imports
const SPKI = Buffer.from('302a300506032b6570032100', 'hex')
const PKCS8 = Buffer.from('302e020100300506032b657004220420', 'hex')

const SIGNATURE_BYTES = 64

/** The signing key of an Ed25519 identity. `seed`: its 32 private bytes. */
export function signingKey(seed: Uint8Array): KeyObject {
  return createPrivateKey({ key: Buffer.concat([PKCS8, seed.subarray(0, 32)]), format: 'der', type: 'pkcs8' })
}

/** True for a peer id with an Ed25519 key, which every node has. */
export function isPeerId(peer: string): boolean {
  return ed25519KeyOf(peer) !== undefined
}

function ed25519KeyOf(peer: string): Uint8Array | undefined {
  try {
    const id = peerIdFromString(peer)
    return id.type === 'Ed25519' ? id.publicKey.raw : undefined
  } catch {
    return undefined
  }
}

/** `seed`: the 32 private bytes of an Ed25519 identity. */
export function nodeSigner(self: string, seed: Uint8Array): Signer {
  const key = signingKey(seed)
  return { self, sign: bytes => new Uint8Array(sign(null, bytes, key)), verify: peerVerifier() }
}

/** Size of a verifier's key cache. */
const KNOWN_KEYS = 1024

/** Verifies signatures with the keys in peer ids. Caches them, since importing costs as much as verifying. */
export function peerVerifier(): Signer['verify'] {
  const keys = new BoundedMap<string, KeyObject>(KNOWN_KEYS)
  return (peer, bytes, signature) => {
    if (signature.length !== SIGNATURE_BYTES) return false
    let key = keys.get(peer)
    if (key === undefined) {
      const raw = ed25519KeyOf(peer)
      if (raw === undefined) return false
      key = createPublicKey({ key: Buffer.concat([SPKI, raw]), format: 'der', type: 'spki' })
      keys.set(peer, key)
    }
    return verify(null, bytes, key, signature)
  }
}

/** Checks a single signature. */
export function verifySignature(peer: string, bytes: Uint8Array, signature: Uint8Array): boolean {
  return peerVerifier()(peer, bytes, signature)
}
