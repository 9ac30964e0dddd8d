import { peerIdFromString } from '@libp2p/peer-id'
import { ed25519Signer, ed25519Verifier } from '#crypto'
import type { Signer } from '../model/services.ts'
import { BoundedMap } from '../util/bounded-map.ts'
import { orUndefined } from '../util/fallible.ts'

const SIGNATURE_BYTES = 64

/** True for a peer id with an Ed25519 key, which every node has. */
export function isPeerId(peer: string): boolean {
  return ed25519KeyOf(peer) !== undefined
}

function ed25519KeyOf(peer: string): Uint8Array | undefined {
  const id = orUndefined(() => peerIdFromString(peer))
  return id?.type === 'Ed25519' ? id.publicKey.raw : undefined
}

/** `seed`: the 32 private bytes of an Ed25519 identity. */
export function nodeSigner(self: string, seed: Uint8Array): Signer {
  return { self, sign: ed25519Signer(seed.subarray(0, 32)), verify: peerVerifier() }
}

/** Size of a verifier's key cache. */
const KNOWN_KEYS = 1024

/** Verifies signatures with the keys in peer ids. Caches them, since importing costs as much as verifying. */
export function peerVerifier(): Signer['verify'] {
  const verifiers = new BoundedMap<string, ReturnType<typeof ed25519Verifier>>(KNOWN_KEYS)
  return (peer, bytes, signature) => {
    if (signature.length !== SIGNATURE_BYTES) return false
    let verify = verifiers.get(peer)
    if (verify === undefined) {
      const raw = ed25519KeyOf(peer)
      if (raw === undefined) return false
      verify = ed25519Verifier(raw)
      verifiers.set(peer, verify)
    }
    return verify(bytes, signature)
  }
}

export function verifySignature(peer: string, bytes: Uint8Array, signature: Uint8Array): boolean {
  return peerVerifier()(peer, bytes, signature)
}
