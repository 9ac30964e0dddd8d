import { join } from 'node:path'
import { DISMISSED, OWN_MACHINES } from '../../coordinator/tables.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import type { Store } from '../../model/services.ts'
import { loadIdentity } from '../../network/identity.ts'
import { API_KEYS, INVITATIONS, JOIN_TOKENS, USERS } from '../../service/tables.ts'
import { createLogger } from '../../util/logger.ts'
import { checkDataDir, openNodeStore } from '../data-dir.ts'
import { createWhole, MANIFEST_FILE, readBackupManifest, requireUnused } from './backup-directory.ts'
import { copyTree } from './copy-tree.ts'
import { countEntries, type EntryCounts } from './entry-counts.ts'

export interface Credential {
  readonly id: string
  readonly name: string
}

/** What grants access in a backup. Whatever of it was withdrawn later is valid again after a restore. */
export interface Grants {
  readonly keys: readonly (Credential & { readonly user: string })[]
  readonly joinTokens: readonly Credential[]
  readonly invitations: readonly Credential[]
  readonly users: readonly string[]
  readonly ownMachines: readonly string[]
}

export interface Restored {
  readonly dataDir: string
  readonly peerId: string
  /** milliseconds since the epoch */
  readonly takenAt: number
  readonly valid: Grants
  /** how many keys and join tokens the restore has revoked */
  readonly revoked: number
}

/**
 * Makes a new data directory from a backup, which stays unchanged.
 * @throws NS_E_USAGE if `dataDir` is in use; NS_E_DATA_CORRUPT or NS_E_DATA_TOO_NEW, leaving nothing behind
 */
export async function restoreBackup(
  backup: string,
  dataDir: string,
  { revokeKeys, signal }: { readonly revokeKeys: boolean; readonly signal: AbortSignal }
): Promise<Restored> {
  const { takenAt, entries } = await readBackupManifest(backup)
  await requireUnused(dataDir, 'stop its coordinator and move that directory aside, or name another with --data')
  return await createWhole(dataDir, async partial => {
    await copyTree(backup, partial, signal)
    await removeFile(join(partial, MANIFEST_FILE))
    await checkDataDir(partial)
    const identity = await loadIdentity(partial)
    await requireEntries(partial, entries).catch((error: unknown) => {
      if (error instanceof NightshiftError && error.code !== 'NS_E_DATA_CORRUPT') throw error
      const message = `the backup is damaged: ${errorMessage(error).replaceAll(partial, backup)}`
      throw new NightshiftError('NS_E_DATA_CORRUPT', message, { remedy: 'use another backup', cause: error })
    })
    const store = await openNodeStore(partial, identity, createLogger('silent'))
    try {
      const revoked = revokeKeys ? await revokeSecrets(store) : 0
      return { dataDir, peerId: identity.peerId, takenAt, valid: await grantsIn(store), revoked }
    } finally {
      await store.close()
    }
  })
}

async function requireEntries(dir: string, expected: EntryCounts): Promise<void> {
  const found = await countEntries(dir)
  for (const kind of ['records', 'blobs'] as const)
    if (found[kind] !== expected[kind])
      throw new NightshiftError('NS_E_DATA_CORRUPT', `${dir} has ${found[kind]} of its ${expected[kind]} ${kind}`)
}

interface Revocable {
  readonly revoked?: true
  readonly expiresAt?: number
}

async function validOf<T extends Revocable>(entries: AsyncIterable<readonly [string, T]>): Promise<T[]> {
  const records = (await listOf(entries)).map(([, record]) => record)
  return records.filter(({ revoked, expiresAt = Infinity }) => revoked !== true && expiresAt > Date.now())
}

async function listOf<T>(entries: AsyncIterable<T>): Promise<T[]> {
  const all: T[] = []
  for await (const entry of entries) all.push(entry)
  return all
}

async function revokeSecrets(store: Store): Promise<number> {
  const keys = await validOf(API_KEYS.entries(store))
  const tokens = await validOf(JOIN_TOKENS.entries(store))
  const writes = [
    ...keys.map(key => API_KEYS.put(key.id, { ...key, revoked: true })),
    ...tokens.map(token => JOIN_TOKENS.put(token.id, { ...token, revoked: true }))
  ]
  if (writes.length > 0) await store.batch(writes)
  return writes.length
}

async function grantsIn(store: Store): Promise<Grants> {
  const credential = ({ id, name }: Credential): Credential => ({ id, name })
  const users = await listOf(USERS.entries(store))
  const dismissed = new Set((await listOf(DISMISSED.entries(store))).map(([peer]) => peer))
  return {
    keys: (await validOf(API_KEYS.entries(store))).map(key => ({ ...credential(key), user: key.userId })),
    joinTokens: (await validOf(JOIN_TOKENS.entries(store))).map(credential),
    invitations: (await validOf(INVITATIONS.entries(store))).map(credential),
    users: users.filter(([, { disabled }]) => disabled !== true).map(([id]) => id),
    ownMachines: (await listOf(OWN_MACHINES.entries(store))).map(([peer]) => peer).filter(it => !dismissed.has(it))
  }
}
