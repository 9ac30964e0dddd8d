import { join } from 'node:path'
import {
  ALL_KEYS,
  DATA_FORMAT,
  FORMAT,
  dataFormatOf,
  MIGRATING,
  migrationBatches
} from '../kernel/migrations/formats.ts'
import type { RecordSource } from '../kernel/migrations/records.ts'
import { sourceOf } from '../ledger/stored-ledger.ts'
import { NightshiftError } from '../model/errors.ts'
import type { Store } from '../model/services.ts'
import { writeBackup } from '../storage/backup.ts'
import { mirroredValues } from '../storage/mirror-files.ts'
import { requireDatabaseSpace } from '../fs/disk-reserve.ts'
import { replaceFile } from '../fs/replace-file.ts'
import type { Logger } from '../util/logger.ts'
import { upgradeOwnerSettings } from './format-1-settings.ts'
import { ownText } from '../fs/read-file.ts'

/**
 * Repeats the format outside the database, because merely opening LevelDB rewrites its files. Migrations go by the
 * record inside, which stays right when a backup is restored.
 */
const FORMAT_FILE = 'format-version'

async function declaredFormat(dataDir: string): Promise<number> {
  return Number(await ownText(join(dataDir, FORMAT_FILE)).catch(() => undefined))
}

/**
 * Call it before anything in a data directory is opened.
 * @throws NS_E_DATA_TOO_NEW
 */
export async function requireKnownFormat(dataDir: string): Promise<void> {
  refuseNewer(await declaredFormat(dataDir), dataDir)
}

function refuseNewer(format: number, dataDir: string): void {
  if (format > DATA_FORMAT)
    throw new NightshiftError(
      'NS_E_DATA_TOO_NEW',
      `${dataDir} was written by a newer Nightshift: it has data format ${format}, ` +
        `and this version reads formats up to ${DATA_FORMAT}; nothing was changed`
    )
}

/**
 * Backs up an open database of an older format and migrates it. After an interruption the next call finishes the work.
 * @throws NS_E_DATA_TOO_NEW, or NS_E_DISK when the disk is full
 */
export async function migrateStore(store: Store, dataDir: string, log: Logger): Promise<void> {
  const from = await dataFormatOf(store)
  refuseNewer(from, dataDir)
  if (from < DATA_FORMAT) {
    const backup = join(dataDir, `state.backup-format-${from}`)
    log.info({ from, to: DATA_FORMAT, backup }, 'migrating the data directory')
    if ((await MIGRATING.get(store)) === undefined) await writeBackup(backup, store.range(ALL_KEYS))
    if (from === 1) await upgradeOwnerSettings(dataDir)
    for await (const batch of migrationBatches(store)) {
      // the store would wait for space, and the start would seem to hang
      await requireDatabaseSpace(dataDir)
      await store.batch(batch)
    }
  } else if ((await FORMAT.get(store)) === undefined) await store.batch([FORMAT.put(DATA_FORMAT)])
  if ((await declaredFormat(dataDir)) !== DATA_FORMAT) await replaceFile(join(dataDir, FORMAT_FILE), `${DATA_FORMAT}\n`)
}

/** The records of a mirror in the current format, converted in memory. For commands that must change nothing. */
export async function mirroredRecords(mirrorDir: string): Promise<RecordSource> {
  const values = new Map(await mirroredValues(mirrorDir, ''))
  const records = sourceOf(values)
  for await (const batch of migrationBatches(records))
    for (const { key, value } of batch) {
      if (value === undefined) values.delete(key)
      else values.set(key, value)
    }
  return records
}
