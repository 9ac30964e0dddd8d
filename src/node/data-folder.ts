import { lstat, readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { BLOCKS, INCARNATION, JOBS } from '../coordinator/tables.ts'
import { NightshiftError } from '../model/errors.ts'
import { anySpelling } from '../model/paths.ts'
import type { Store } from '../model/services.ts'
import type { Identity } from '../network/identity.ts'
import { type OpenBlobStore, openBlobStore } from '../storage/blob-store.ts'
import { openDurableStore } from '../storage/durable-store.ts'
import { checkOwnFolder, checkStateDirectory, privateFolder } from '../fs/private-folder.ts'
import type { Logger } from '../util/logger.ts'
import { migrateStore, requireKnownFormat } from './data-format.ts'
import { checkStatePath } from '../fs/ownership.ts'

/** Where in its data folder a node keeps its database, and the second copy of it. */
export function storeFolders(dataDir: string): { readonly dir: string; readonly mirrorDir: string } {
  return { dir: join(dataDir, 'state'), mirrorDir: join(dataDir, 'mirror') }
}

/**
 * To be called before a node starts.
 * @throws as `privateFolder`, and NS_E_PATH_UNSAFE where a folder in it is a link to one that others can change
 */
export async function claimDataFolder(dataDir: string): Promise<void> {
  await requireKnownFormat(dataDir)
  await privateFolder(dataDir)
  for (const entry of await readdir(dataDir, { withFileTypes: true })) {
    const path = join(dataDir, entry.name)
    if (entry.isSymbolicLink() && (await stat(path).catch(() => undefined))?.isFile() !== true)
      await checkStateDirectory(path)
  }
}

/**
 * To be called before a command opens the data of a node, which may have come in the archive of a stranger: even to be
 * read, a database writes to where links in it lead, and to devices that root has unpacked there.
 * @throws NS_E_PATH_UNSAFE for those, and as `checkOwnFolder`
 */
export async function checkDataFolder(dataDir: string): Promise<void> {
  await checkOwnFolder(dataDir)
  checkStatePath(dataDir)
  await requireKnownFormat(dataDir)
  for (const name of await readdir(dataDir))
    if (/^(state(\.building|\.repaired)?|mirror|archive)$/i.test(anySpelling(name)))
      await checkLinks(join(dataDir, name))
}

/** How the names in a database, a mirror and an archive begin. */
const OF_STORE = /^(CURRENT|LOCK|LOG|MANIFEST-|\d{6,}\.|(snapshot|batches|journal)-\d|lost\+found|\.DS_Store)/

/** The folder itself may be a link, as to a second disk, where nothing else is there. */
async function checkLinks(dir: string): Promise<void> {
  const isLinked = (await lstat(dir)).isSymbolicLink()
  if (isLinked) {
    await checkStateDirectory(dir)
    // as a node does: the closed data folder does not hide what is written there
    process.umask(0o077)
  }
  const entries = await readdir(dir, { withFileTypes: true }).catch(() => [])
  for (const entry of entries) {
    const path = join(dir, entry.name)
    const isPlain = entry.isFile() || entry.isDirectory()
    if (entry.name === 'archive') await checkLinks(path)
    else if (!isPlain || (isLinked && !OF_STORE.test(entry.name)))
      throw new NightshiftError(
        'NS_E_PATH_UNSAFE',
        isPlain
          ? `${dir} is a link to a folder with other files, such as ${path}`
          : `${path} is a link, pipe or device`,
        { remedy: 'put what it leads to in its place, if you mean it' }
      )
  }
}

/**
 * What a node must not lose: its durable store, with snapshots it signs itself. An older format is migrated.
 * @throws NS_E_DATA_LOCKED, or NS_E_DATA_CORRUPT when it is damaged, with what to do
 */
export async function openNodeStore(
  dataDir: string,
  identity: Identity,
  log: Logger,
  options: { readonly snapshotBytes?: number; readonly signal?: AbortSignal } = {}
): Promise<Store> {
  const store = await openDurableStore({
    ...storeFolders(dataDir),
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

/** The content of a node. The signal ends writes that wait for disk space or files. */
export async function openNodeBlobs(
  dataDir: string,
  log: Logger,
  signal: AbortSignal
): ReturnType<typeof openBlobStore> {
  return await openBlobStore(join(dataDir, 'blobs'), { log: message => log.warn({}, message), signal })
}

/**
 * A coordinator deletes what its database does not name. With a new one, as where the disk of the old one is not
 * mounted, that would be the output of all jobs.
 * @throws NS_E_DATA_CORRUPT where no coordinator has started with this database, and there is content
 */
export async function requireOwnContent(store: Store, blobs: OpenBlobStore, dataDir: string): Promise<void> {
  if ((await INCARNATION.get(store)) !== undefined || (await isEmpty(blobs.hashes()))) return
  throw new NightshiftError('NS_E_DATA_CORRUPT', `${dataDir} has content, but no database of a coordinator`, {
    remedy:
      'check that it is not the folder of a worker, and put its folders "state" and "mirror" back; ' +
      'if they are lost, move "blobs" out of it'
  })
}

/**
 * A worker deletes all content that it does not need itself.
 * @throws NS_E_USAGE where the database has jobs or blocks
 */
export async function requireNoCoordinator(store: Store, dataDir: string): Promise<void> {
  if ((await isEmpty(JOBS.entries(store))) && (await isEmpty(BLOCKS.entries(store)))) return
  throw new NightshiftError('NS_E_USAGE', `${dataDir} is the data folder of a coordinator`, {
    remedy: 'give the worker one of its own with --data'
  })
}

async function isEmpty(items: AsyncIterable<unknown>): Promise<boolean> {
  for await (const _ of items) return false
  return true
}

/** The same store, which also tells when something is read from it that is not what was written. */
export function tellingOfDamage(store: Store, tell: (error: NightshiftError) => void): Store {
  const told = (error: unknown): unknown => {
    if (error instanceof NightshiftError && error.code === 'NS_E_DATA_CORRUPT') tell(error)
    return error
  }
  return {
    get: async key =>
      await store.get(key).catch((error: unknown) => {
        throw told(error)
      }),
    range: async function* (bounds) {
      try {
        yield* store.range(bounds)
      } catch (error) {
        throw told(error)
      }
    },
    batch: async writes => await store.batch(writes),
    close: async () => await store.close()
  }
}

/** A ledger that is wrong in a whole database is as wrong in its mirror: a repair would bring it back as it is. */
export function wrongLedger(error: unknown, dataDir: string): unknown {
  if (!(error instanceof NightshiftError) || error.code !== 'NS_E_DATA_CORRUPT') return error
  return new NightshiftError('NS_E_DATA_CORRUPT', error.message, {
    remedy:
      `"nightshift ledger verify --data ${dataDir}" says what is whole. ` +
      'A repair would not help, because the mirror has the same ledger: keep this folder, ' +
      'put a backup in its place and start with --adopt-receipts, which books what workers hold receipts for',
    cause: error
  })
}
