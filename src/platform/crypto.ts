import { createHash, createPrivateKey, createPublicKey, hash, type KeyObject, sign, verify } from 'node:crypto'
import { randomBytes as nodeRandomBytes, randomInt, timingSafeEqual as nodeTimingSafeEqual } from 'node:crypto'

/** Strings are hashed as UTF-8. */
export interface Sha256Hasher {
  update(data: string | Uint8Array): Sha256Hasher
  digest(): Buffer
  digest(encoding: 'hex'): string
}

export function createSha256(): Sha256Hasher {
  return createHash('sha256')
}

/** Unlike `createSha256`, the one-shot functions leave no native object for the collector. */
export function sha256Hex(data: string | Uint8Array): string {
  return hash('sha256', data)
}

export function sha256Bytes(data: string | Uint8Array): Buffer {
  // a string is copied into Node's buffer pool, while a returned buffer needs its own allocation
  return Buffer.from(hash('sha256', data, 'binary'), 'binary')
}

export function randomBytes(length: number): Uint8Array {
  return nodeRandomBytes(length)
}

/** Uniform in [0, 1). */
export function randomFraction(): number {
  // unlike randomBytes, randomInt buffers its entropy
  return randomInt(2 ** 47) / 2 ** 47
}

/** Both must have the same length. */
export function timingSafeEqual(a: Uint8Array, b: Uint8Array): boolean {
  return nodeTimingSafeEqual(a, b)
}

// DER headers that turn raw Ed25519 keys into what node:crypto imports
const SPKI = Buffer.from('302a300506032b6570032100', 'hex')
const PKCS8 = Buffer.from('302e020100300506032b657004220420', 'hex')

/** @param seed the 32 private bytes of an Ed25519 key */
export function ed25519Signer(seed: Uint8Array): (bytes: Uint8Array) => Uint8Array {
  const key = createPrivateKey({ key: Buffer.concat([PKCS8, seed]), format: 'der', type: 'pkcs8' })
  return bytes => new Uint8Array(sign(null, bytes, key))
}

/** The returned function takes signatures of 64 bytes. */
export function ed25519Verifier(publicKey: Uint8Array): (bytes: Uint8Array, signature: Uint8Array) => boolean {
  const key: KeyObject = createPublicKey({ key: Buffer.concat([SPKI, publicKey]), format: 'der', type: 'spki' })
  return (bytes, signature) => verify(null, bytes, key, signature)
}
