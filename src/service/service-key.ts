import { createCipheriv, createDecipheriv, createHmac, hkdfSync, randomBytes, timingSafeEqual } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { ignoreMissing } from '../util/fallible.ts'

const KEY_BYTES = 32
const NONCE_BYTES = 12
const TAG_BYTES = 16

/** The master key for signing access tokens and URLs, and for encrypting users' secrets. */
export class ServiceKey {
  readonly #key: Buffer
  /** cached: a file list signs one URL per file, and derivation is slower than signing */
  readonly #derived = new Map<string, Buffer>()

  constructor(key: Buffer) {
    this.#key = key
  }

  /** Derives an independent subkey for one purpose. */
  for(purpose: string): Buffer {
    return this.#derived.getOrInsertComputed(purpose, () =>
      Buffer.from(hkdfSync('sha256', this.#key, '', `nightshift/${purpose}/1`, KEY_BYTES))
    )
  }

  /** Computes the HMAC of a signed URL. */
  sign(text: string): string {
    return createHmac('sha256', this.for('links')).update(text).digest('base64url')
  }

  isSigned(text: string, signature: string): boolean {
    const expected = Buffer.from(this.sign(text))
    const given = Buffer.from(signature)
    return expected.length === given.length && timingSafeEqual(expected, given)
  }

  /** @param name associated data; decryption requires the same value */
  seal(text: string, name: string): string {
    const nonce = randomBytes(NONCE_BYTES)
    const cipher = createCipheriv('aes-256-gcm', this.for('secrets'), nonce).setAAD(Buffer.from(name))
    const sealed = Buffer.concat([cipher.update(text, 'utf8'), cipher.final()])
    return Buffer.concat([nonce, cipher.getAuthTag(), sealed]).toString('base64')
  }

  /** @throws NS_E_DATA_CORRUPT when it was sealed with another key, or changed */
  open(sealed: string, name: string): string {
    const bytes = Buffer.from(sealed, 'base64')
    try {
      const nonce = bytes.subarray(0, NONCE_BYTES)
      // Without `authTagLength`, a truncated, guessable tag would be accepted.
      const cipher = createDecipheriv('aes-256-gcm', this.for('secrets'), nonce, { authTagLength: TAG_BYTES })
        .setAAD(Buffer.from(name))
        .setAuthTag(bytes.subarray(NONCE_BYTES, NONCE_BYTES + TAG_BYTES))
      return Buffer.concat([cipher.update(bytes.subarray(NONCE_BYTES + TAG_BYTES)), cipher.final()]).toString('utf8')
    } catch (error) {
      throw new NightshiftError(
        'NS_E_DATA_CORRUPT',
        'a stored secret cannot be decrypted with the current service.key',
        { remedy: 'restore service.key from a backup, or store the secret again', cause: error }
      )
    }
  }
}

/** Loads the key from the data directory, creating it on first start. */
export async function loadServiceKey(dataDir: string): Promise<ServiceKey> {
  const file = join(dataDir, 'service.key')
  const stored = await readFile(file).catch(ignoreMissing)
  if (stored !== undefined && stored.length !== KEY_BYTES)
    throw new NightshiftError('NS_E_DATA_CORRUPT', `${file} is damaged`, {
      remedy: 'put it back from a backup. Without one remove it: then users sign in again and store their secrets again'
    })
  const key = stored ?? randomBytes(KEY_BYTES)
  if (stored === undefined) await replaceFile(file, key)
  return new ServiceKey(key)
}
