import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import {
  generateKeyPair,
  generateKeyPairFromSeed,
  privateKeyFromProtobuf,
  privateKeyToProtobuf
} from '@libp2p/crypto/keys'
import type { Ed25519PrivateKey } from '@libp2p/interface'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { NightshiftError } from '../model/errors.ts'
import { replaceFile } from '../util/files/replace-file.ts'

export interface Identity {
  readonly peerId: string
  readonly privateKey: Ed25519PrivateKey
}

/**
 * Loads the node's key from `identity.key`, or makes it at the first start. So the peer id survives restarts.
 * @throws NS_E_DATA_CORRUPT when the file is not such a key, NS_E_CONFIG at a first start among files of other programs
 */
export async function loadIdentity(dataDir: string): Promise<Identity> {
  const file = join(dataDir, 'identity.key')
  const stored = await readFile(file).catch((error: unknown) => {
    if ((error as { code?: string }).code === 'ENOENT') return undefined
    throw error
  })
  if (stored === undefined) await checkNew(dataDir)
  const privateKey = stored === undefined ? await create(file) : await decode(file, stored)
  return { peerId: peerIdFromPrivateKey(privateKey).toString(), privateKey }
}

/** Folders of these names are emptied when a node starts. In one of another program they have what its user needs. */
const EMPTIED = new Set(['containers', 'host', 'lent', 'uploads'])

async function checkNew(dataDir: string): Promise<void> {
  const other = (await readdir(dataDir).catch((): string[] => [])).find(name => EMPTIED.has(name))
  if (other === undefined) return
  throw new NightshiftError('NS_E_CONFIG', `${dataDir} is no node's folder, and a node would empty ${other} there`, {
    remedy: 'name a folder with --data that is empty or does not exist'
  })
}

async function create(file: string): Promise<Ed25519PrivateKey> {
  const key = await generateKeyPair('Ed25519')
  await replaceFile(file, privateKeyToProtobuf(key))
  return key
}

async function decode(file: string, bytes: Uint8Array): Promise<Ed25519PrivateKey> {
  try {
    const key = privateKeyFromProtobuf(bytes)
    if (key.type === 'Ed25519' && (await isPair(key))) return key
  } catch {
    // the error below says it
  }
  throw new NightshiftError('NS_E_DATA_CORRUPT', `${file} is not an Ed25519 key`, {
    remedy:
      'restore it from a backup; without one choose another --data: ' +
      'the new node has a new identity, and what this one earned stays with the old one'
  })
}

/** The file holds both halves of the key: with a flipped bit in one of them peers would reject every signature. */
async function isPair(key: Ed25519PrivateKey): Promise<boolean> {
  const { publicKey } = await generateKeyPairFromSeed('Ed25519', key.raw.subarray(0, 32))
  return publicKey.equals(key.publicKey)
}
