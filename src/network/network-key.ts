import { randomBytes } from 'node:crypto'
import { open, stat } from 'node:fs/promises'
import { NightshiftError } from '../model/errors.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { removeFile } from '../fs/remove-tree.ts'
import { type Protector, protectorOf } from './libp2p/protector.ts'
import { readStateFile } from '../fs/read-file.ts'

/** A key file: header, encoding, 32 bytes in hex. */
const KEY_BYTES = 95
const FORMAT = /^\/key\/swarm\/psk\/1\.0\.0\/\r?\n\/base16\/\r?\n[0-9a-f]{64}\s*$/i

/**
 * Loads the pre-shared key of a private network, without which a node cannot start a handshake.
 * @throws NS_E_CONFIG if the file is missing, readable by others or invalid; and as `readStateFile`
 */
export async function loadNetworkKey(file: string): Promise<Protector> {
  return protectorOf(await readNetworkKey(file))
}

function keyText(key: Uint8Array): string {
  return `/key/swarm/psk/1.0.0/\n/base16/\n${Buffer.from(key).toString('hex')}`
}

/** Stores the key of a joined or newly created network. */
export async function writeNetworkKey(file: string, key: Uint8Array): Promise<void> {
  await replaceFile(file, keyText(key))
}

/**
 * The 32 bytes of a key file.
 * @throws as `loadNetworkKey`
 */
export async function readNetworkKey(file: string): Promise<Uint8Array> {
  const { mode, size } = await stat(file).catch((cause: unknown) => {
    throw new NightshiftError('NS_E_CONFIG', `the network key ${file} cannot be read`, {
      remedy:
        'copy it from a node of the network, or make one for a new network with "nightshift key network --out FILE"',
      cause
    })
  })
  if (process.platform !== 'win32' && (mode & 0o077) !== 0) {
    throw new NightshiftError('NS_E_CONFIG', `the network key ${file} can be read by other users of this machine`, {
      remedy: `let only its owner read it: chmod 600 ${file}`
    })
  }
  // Check ownership: a planted key would admit others to the private network, whose apps may run unsandboxed.
  const text = size > KEY_BYTES * 2 ? '' : await readStateFile(file)
  if (!FORMAT.test(text)) {
    throw new NightshiftError('NS_E_CONFIG', `${file} is not a network key`, {
      remedy: 'copy it again from a node of the network; a new one is made with "nightshift key network --out FILE"'
    })
  }
  return Buffer.from(text.trim().slice(-64), 'hex')
}

/** Makes the key of a new private network, readable by its owner only. Throws NS_E_CONFIG when the file exists. */
export async function createNetworkKey(file: string): Promise<void> {
  await using handle = await open(file, 'wx', 0o600).catch((cause: unknown) => {
    const exists = (cause as { code?: string }).code === 'EEXIST'
    throw new NightshiftError('NS_E_CONFIG', exists ? `${file} exists already` : `${file} cannot be written`, {
      remedy: 'choose another name; a key that is overwritten locks this node out of its network',
      cause
    })
  })
  try {
    await handle.writeFile(keyText(randomBytes(32)))
    await handle.sync()
  } catch (error) {
    // A partial file would block the next attempt.
    await removeFile(file)
    throw error
  }
}
