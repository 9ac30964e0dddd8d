import { createPrivateKey, randomBytes } from 'node:crypto'
import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { privateKeyFromRaw, privateKeyFromProtobuf, privateKeyToProtobuf } from '@libp2p/crypto/keys'
import type { Ed25519PrivateKey } from '@libp2p/interface'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { NightshiftError } from '../model/errors.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { ignoreMissing } from '../util/fallible.ts'

export interface Identity {
  readonly peerId: string
  readonly privateKey: Ed25519PrivateKey
}

/**
 * Loads `identity.key`, creating it on first start, so that the peer id survives restarts.
 * @throws NS_E_DATA_CORRUPT for an invalid key; NS_E_CONFIG if a first start would delete unrelated files
 */
export async function loadIdentity(dataDir: string): Promise<Identity> {
  const file = join(dataDir, 'identity.key')
  const stored = await readFile(file).catch(ignoreMissing)
  if (stored === undefined) await checkNew(dataDir)
  const privateKey = stored === undefined ? await create(file) : decode(file, stored)
  return { peerId: peerIdFromPrivateKey(privateKey).toString(), privateKey }
}

/** A node clears these subdirectories on start, which would destroy data in an unrelated directory. */
const CLEARED_ON_START = new Set(['containers', 'host', 'lent', 'uploads'])

async function checkNew(dataDir: string): Promise<void> {
  const other = (await readdir(dataDir).catch((): string[] => [])).find(name => CLEARED_ON_START.has(name))
  if (other === undefined) return
  throw new NightshiftError('NS_E_CONFIG', `${dataDir} is no node's directory, and a node would empty ${other} there`, {
    remedy: 'pass a new or empty directory as --data'
  })
}

/** @param seed 32 random bytes */
export function keyFromSeed(seed: Uint8Array): Ed25519PrivateKey {
  return privateKeyFromRaw(Uint8Array.from([...seed, ...publicKeyOf(seed)])) as Ed25519PrivateKey
}

async function create(file: string): Promise<Ed25519PrivateKey> {
  const key = keyFromSeed(randomBytes(32))
  await replaceFile(file, privateKeyToProtobuf(key))
  return key
}

function decode(file: string, bytes: Uint8Array): Ed25519PrivateKey {
  try {
    const key = privateKeyFromProtobuf(bytes)
    if (key.type === 'Ed25519' && isValidKeyPair(key)) return key
  } catch {
    // Reported below.
  }
  throw new NightshiftError('NS_E_DATA_CORRUPT', `${file} is not an Ed25519 key`, {
    remedy:
      'restore it from a backup; without one choose another --data: ' +
      'the new node has a new identity, and what this one earned stays with the old one'
  })
}

/** Checks that the stored public key matches the seed. After a bit flip, peers would reject every signature. */
function isValidKeyPair(key: Ed25519PrivateKey): boolean {
  return publicKeyOf(key.raw.subarray(0, 32)).equals(key.publicKey.raw)
}

/** What precedes the seed in the PKCS #8 form of an Ed25519 key. */
const PKCS8_HEADER = Buffer.from('302e020100300506032b657004220420', 'hex')

/** Uses OpenSSL: libp2p's own implementation first spends 100 ms on precomputed tables. */
function publicKeyOf(seed: Uint8Array): Buffer {
  const key = createPrivateKey({ key: Buffer.concat([PKCS8_HEADER, seed]), format: 'der', type: 'pkcs8' })
  return Buffer.from(key.export({ format: 'jwk' }).x ?? '', 'base64url')
}
