import { lstat, readdir, realpath, stat } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import { BLOCKS, INCARNATION, JOBS } from '../coordinator/tables.ts'
import { NightshiftError } from '../model/errors.ts'
import { anySpelling } from '../model/paths.ts'
import type { Store } from '../model/services.ts'
import type { Identity } from '../network/identity.ts'
import { type OpenBlobStore, openBlobStore } from '../storage/blob-store.ts'
import { openDurableStore } from '../storage/durable-store.ts'
import { futurePlace, hidesByLink } from '../fs/folder-files.ts'
import { checkHardLinks } from '../fs/hard-links.ts'
import { isFreeForAll, ownText, wayAlong } from '../fs/other-users.ts'
import { checkNoTeamFolder, checkOwnFolder, privateFolder } from '../fs/private-folder.ts'
import type { Logger } from '../util/logger.ts'
import { migrateStore, requireKnownFormat } from './data-format.ts'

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
    if (entry.isSymbolicLink() && (await stat(path).catch(() => undefined))?.isFile() !== true) await checkPlace(path)
  }
}

/**
 * To be called before a command opens the data of a node, which may have come in the archive of a stranger: even to be
 * read, a database writes to where links in it lead, and to devices that root has unpacked there.
 * @throws NS_E_PATH_UNSAFE for those, and as `checkOwnFolder`
 */
export async function checkDataFolder(dataDir: string): Promise<void> {
  await checkOwnFolder(dataDir)
  await checkNoTeamFolder(dataDir)
  await requireKnownFormat(dataDir)
  for (const name of await readdir(dataDir))
    if (/^(state(\.building|\.repaired)?|mirror|archive)$/i.test(anySpelling(name)))
      await checkLinks(join(dataDir, name), dataDir)
}

/** How the names in a database, a mirror and an archive begin. */
const OF_STORE = /^(CURRENT|LOCK|LOG|MANIFEST-|\d{6,}\.|(snapshot|batches|journal)-\d|lost\+found|\.DS_Store)/

/** The folder itself may be a link, as to a second disk, where nothing else is there. */
async function checkLinks(dir: string, dataDir: string): Promise<void> {
  const isLinked = (await lstat(dir)).isSymbolicLink()
  if (isLinked) {
    await checkNoOtherNode(dir, dataDir)
    await checkPlace(dir)
    // as a node does: the closed data folder does not hide what is written there
    process.umask(0o077)
  }
  const entries = await readdir(dir, { withFileTypes: true }).catch(() => [])
  // no others are written to, and a further one with the name of a key would have it pass for a backup
  const files = entries.flatMap(entry => (entry.isFile() && OF_STORE.test(entry.name) ? join(dir, entry.name) : []))
  await checkHardLinks(files, { mayBeBackup: true })
  // it would get files with a stranger's text, and a shell runs all of `.bashrc.d`
  if (isLinked && files.length === 0 && (await hidesByLink(dir, await futurePlace(dir))))
    throw new NightshiftError('NS_E_PATH_UNSAFE', `${dir} is a link to a hidden folder that has no data of a node`, {
      remedy: 'remove the link'
    })
  for (const entry of entries) {
    const path = join(dir, entry.name)
    const isPlain = entry.isFile() || entry.isDirectory()
    if (entry.name === 'archive') await checkLinks(path, dataDir)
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

/** A disk for scratch is emptied now and then, and another user may be the first to make the folder again. */
async function checkPlace(dir: string): Promise<void> {
  if (await isFreeForAll(dir))
    throw new NightshiftError('NS_E_PATH_UNSAFE', `${dir} leads to a folder that any user can make`, {
      remedy: 'make that folder, or remove the link'
    })
  await checkNoTeamFolder(dir)
}

/** A stranger's database would become the mirror of that node, and its database at the next repair. */
async function checkNoOtherNode(link: string, dataDir: string): Promise<void> {
  const place = await realpath(link).catch((error: NodeJS.ErrnoException) => {
    if (error.code !== 'ENAMETOOLONG') return '/'
    // the system follows it all the same
    throw new NightshiftError('NS_E_PATH_UNSAFE', `${link} is a link whose way is too long to be checked`, {
      remedy: 'put what it leads to in its place, if you mean it'
    })
  })
  // that node may have its folder on a second disk, where no key tells whose it is
  const { links } = await wayAlong(resolve(link), { mayBeCut: true })
  const parent = dirname(place)
  // its small blobs, and a copy of its archive, lie one folder deeper
  for (const above of [parent, dirname(parent), ...links.map(passed => dirname(passed))])
    if (await hasOtherKey(above, place, dataDir))
      throw new NightshiftError('NS_E_PATH_UNSAFE', `${link} is a link into ${above}, the folder of another node`, {
        remedy: 'put what it leads to in its place, if you mean it'
      })
}

/** Whether a folder above a place has the key of another node than that of `dataDir`. */
async function hasOtherKey(above: string, place: string, dataDir: string): Promise<boolean> {
  const files = [above, dataDir].map(dir => join(dir, 'identity.key'))
  const [key, own] = await Promise.all(files.map(async file => await lstat(file).catch(() => undefined)))
  if (key === undefined || above === (await realpath(dataDir))) return false
  // root can write to the node of any user, and any user can put a key into /tmp
  if (key.uid !== (process.getuid?.() ?? key.uid)) return key.uid === (await stat(place)).uid
  // the second disk may have a backup of this node's key; tar gives the key itself a second name
  if (key.ino === own?.ino && key.dev === own.dev) return true
  const [text, ownKey] = await Promise.all(files.map(async file => await ownText(file).catch(() => undefined)))
  // a link has no text here, and two that cannot be read are not the same key
  return text === undefined || text !== ownKey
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
