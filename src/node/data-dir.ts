import { lstat, readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { BLOCKS, INCARNATION, JOBS } from '../coordinator/tables.ts'
import { NightshiftError } from '../model/errors.ts'
import { foldPathSpelling } from '../model/paths.ts'
import type { Store } from '../model/services.ts'
import type { Identity } from '../network/identity.ts'
import { type OpenBlobStore, openBlobStore } from '../storage/blob-store.ts'
import { openDurableStore } from '../storage/durable-store.ts'
import { checkOwnDirectory, checkStateDirectory, ensurePrivateDirectory } from '../fs/private-directory.ts'
import type { Logger } from '../util/logger.ts'
import { migrateStore, requireKnownFormat } from './data-format.ts'
import { checkStatePath } from '../fs/ownership.ts'
import { quoted } from '../model/shell-word.ts'
import { blobDirectory } from '../util/paths.ts'

export function storeDirs(dataDir: string): { readonly dir: string; readonly mirrorDir: string } {
  return { dir: join(dataDir, 'state'), mirrorDir: join(dataDir, 'mirror') }
}

/**
 * Call before starting a node.
 * @throws as `ensurePrivateDirectory`, and NS_E_PATH_UNSAFE if a subdirectory is a symlink to one that other users can
 * modify
 */
export async function claimDataDir(dataDir: string): Promise<void> {
  await requireKnownFormat(dataDir)
  await ensurePrivateDirectory(dataDir)
  for (const entry of await readdir(dataDir, { withFileTypes: true })) {
    const path = join(dataDir, entry.name)
    if (entry.isSymbolicLink() && (await stat(path).catch(() => undefined))?.isFile() !== true)
      await checkStateDirectory(path)
  }
}

/**
 * Call before a command opens a node's data, which may come from an untrusted archive. Even opening a database for
 * reading writes through symlinks, and to device files unpacked by root.
 * @throws NS_E_PATH_UNSAFE for those, and as `checkOwnDirectory`
 */
export async function checkDataDir(dataDir: string): Promise<void> {
  await checkOwnDirectory(dataDir)
  checkStatePath(dataDir)
  await requireKnownFormat(dataDir)
  for (const name of await readdir(dataDir))
    if (/^(state(\.building|\.repaired)?|mirror|archive)$/i.test(foldPathSpelling(name)))
      await checkSymlinks(join(dataDir, name))
}

/** File name prefixes expected in a database, mirror or archive. */
const STORE_FILE_PREFIX = /^(CURRENT|LOCK|LOG|MANIFEST-|\d{6,}\.|(snapshot|batches|journal)-\d|lost\+found|\.DS_Store)/

/** The directory itself may be a symlink (e.g. to a second disk) if its target holds only store files. */
async function checkSymlinks(dir: string): Promise<void> {
  const isLinked = (await lstat(dir)).isSymbolicLink()
  if (isLinked) {
    await checkStateDirectory(dir)
    // same umask as a node: the data directory's permissions do not protect the symlink's target
    process.umask(0o077)
  }
  const entries = await readdir(dir, { withFileTypes: true }).catch(() => [])
  for (const entry of entries) {
    const path = join(dir, entry.name)
    const isPlain = entry.isFile() || entry.isDirectory()
    if (entry.name === 'archive') await checkSymlinks(path)
    else if (!isPlain || (isLinked && !STORE_FILE_PREFIX.test(entry.name)))
      throw new NightshiftError(
        'NS_E_PATH_UNSAFE',
        isPlain
          ? `${dir} is a symlink to a directory with unrelated files, such as ${path}`
          : `${path} is a symlink, pipe or device`,
        { remedy: 'if this is intended, replace it with its target' }
      )
  }
}

/**
 * Opens the node's durable store, with signed snapshots, and migrates older formats.
 * @throws NS_E_DATA_LOCKED or NS_E_DATA_CORRUPT
 */
export async function openNodeStore(
  dataDir: string,
  identity: Identity,
  log: Logger,
  options: { readonly snapshotBytes?: number; readonly signal?: AbortSignal } = {}
): Promise<Store> {
  const store = await openDurableStore({
    ...storeDirs(dataDir),
    ...options,
    sign: async bytes => ({
      peer: identity.peerId,
      signature: Buffer.from(await identity.privateKey.sign(bytes)).toString('hex')
    }),
    log: message => log.warn({}, message)
  })
  try {
    await migrateStore(store, dataDir, log)
    return store
  } catch (error) {
    await store.close()
    throw error
  }
}

/** Opens the node's blob store. `signal` aborts writes waiting for disk space or file descriptors. */
export async function openNodeBlobs(
  dataDir: string,
  log: Logger,
  signal: AbortSignal
): ReturnType<typeof openBlobStore> {
  return await openBlobStore(blobDirectory(dataDir), { log: message => log.warn({}, message), signal })
}

/**
 * A coordinator deletes unreferenced blobs, so starting with a fresh database (e.g. its disk is not mounted) would
 * delete every job's output.
 * @throws NS_E_DATA_CORRUPT if there are blobs but no coordinator has used this database
 */
export async function requireOwnContent(store: Store, blobs: OpenBlobStore, dataDir: string): Promise<void> {
  if ((await INCARNATION.get(store)) !== undefined || (await isEmpty(blobs.hashes()))) return
  throw new NightshiftError('NS_E_DATA_CORRUPT', `${dataDir} has content, but no coordinator database`, {
    remedy:
      'check that it does not belong to a worker, and restore its "state" and "mirror" directories; ' +
      'if they are lost, move "blobs" out of it'
  })
}

/**
 * A worker would garbage-collect a coordinator's blobs.
 * @throws NS_E_USAGE if the database has jobs or blocks
 */
export async function requireNoCoordinator(store: Store, dataDir: string): Promise<void> {
  if ((await isEmpty(JOBS.entries(store))) && (await isEmpty(BLOCKS.entries(store)))) return
  throw new NightshiftError('NS_E_USAGE', `${dataDir} is a coordinator's data directory`, {
    remedy: 'give the worker its own directory with --data'
  })
}

async function isEmpty(items: AsyncIterable<unknown>): Promise<boolean> {
  for await (const _ of items) return false
  return true
}

export function withCorruptionHandler(store: Store, onCorruption: (error: NightshiftError) => void): Store {
  const report = (error: unknown): unknown => {
    if (error instanceof NightshiftError && error.code === 'NS_E_DATA_CORRUPT') onCorruption(error)
    return error
  }
  return {
    get: async key =>
      await store.get(key).catch((error: unknown) => {
        throw report(error)
      }),
    range: async function* (bounds) {
      try {
        yield* store.range(bounds)
      } catch (error) {
        throw report(error)
      }
    },
    batch: async writes => await store.batch(writes),
    close: async () => await store.close()
  }
}

/**
 * Replaces the remedy of a ledger error. If the database is intact, the mirror has the same invalid ledger, so repair
 * cannot help.
 */
export function invalidLedgerError(error: unknown, dataDir: string): unknown {
  if (!(error instanceof NightshiftError) || error.code !== 'NS_E_DATA_CORRUPT') return error
  return new NightshiftError('NS_E_DATA_CORRUPT', error.message, {
    remedy:
      `"nightshift ledger verify --data ${quoted(dataDir)}" shows what is intact. ` +
      'A repair would not help, because the mirror has the same ledger: keep this directory, ' +
      'restore a backup and start with --adopt-receipts, which books what workers hold receipts for',
    cause: error
  })
}
