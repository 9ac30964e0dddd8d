// WebCrypto is asynchronous, and absent over plain HTTP.
import { ed25519 } from '@noble/curves/ed25519.js'
import { equalBytes } from '@noble/curves/utils.js'
import { sha256 } from '@noble/hashes/sha2.js'
import { Buffer } from './buffer.browser.ts'
import type { Sha256Hasher } from './crypto.ts'

const encoder = new TextEncoder()

class NobleSha256 implements Sha256Hasher {
  readonly #state = sha256.create()

  update(data: string | Uint8Array): Sha256Hasher {
    this.#state.update(typeof data === 'string' ? encoder.encode(data) : data)
    return this
  }

  digest(): Buffer
  digest(encoding: 'hex'): string
  digest(encoding?: 'hex'): Buffer | string {
    const bytes = Buffer.from(this.#state.digest())
    return encoding === undefined ? bytes : bytes.toString(encoding)
  }
}

export function createSha256(): Sha256Hasher {
  return new NobleSha256()
}

export function sha256Hex(data: string | Uint8Array): string {
  return createSha256().update(data).digest('hex')
}

export function sha256Bytes(data: string | Uint8Array): Buffer {
  return createSha256().update(data).digest()
}

export function randomBytes(length: number): Uint8Array {
  return crypto.getRandomValues(new Uint8Array(length))
}

export function randomFraction(): number {
  return Buffer.from(randomBytes(6)).readUIntBE(0, 6) / 2 ** 48
}

export const timingSafeEqual = equalBytes

export function ed25519Signer(seed: Uint8Array): (bytes: Uint8Array) => Uint8Array {
  return bytes => ed25519.sign(bytes, seed)
}

export function ed25519Verifier(publicKey: Uint8Array): (bytes: Uint8Array, signature: Uint8Array) => boolean {
  return (bytes, signature) => ed25519.verify(signature, bytes, publicKey, { zip215: false })
}
