import { ed25519 } from '@noble/curves/ed25519.js'
import { ed25519Signer, ed25519Verifier, sha256Bytes } from '#crypto'
import type { Signer } from '../../src/model/services.ts'

interface Key {
  readonly sign: ReturnType<typeof ed25519Signer>
  readonly verify: ReturnType<typeof ed25519Verifier>
}

const keys = new Map<string, Key>()

function keyOf(name: string): Key {
  const known = keys.get(name)
  if (known !== undefined) return known
  const seed = sha256Bytes(`test key of ${name}`)
  const made = { sign: ed25519Signer(seed), verify: ed25519Verifier(ed25519.getPublicKey(seed)) }
  keys.set(name, made)
  return made
}

/** An Ed25519 signer whose keys are derived from plain peer names. */
export function namedSigner(name: string): Signer {
  return {
    self: name,
    sign: bytes => keyOf(name).sign(bytes),
    verify: (peer, bytes, signature) => signature.length === 64 && keyOf(peer).verify(bytes, signature)
  }
}
