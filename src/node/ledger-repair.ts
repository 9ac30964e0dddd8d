import { checkDataDir, storeDirs } from './data-dir.ts'
import { archiveDirs, repairArchive } from '../storage/journal-archive.ts'
import { checkMirror } from '../storage/mirror-files.ts'
import { checkDatabase, repairFromMirror } from '../storage/repair.ts'

/** Only the last batch if the database was left unchanged. */
type DatabaseRepair =
  | { readonly batch: number }
  | ({ readonly batch: number } & Pick<Awaited<ReturnType<typeof repairFromMirror>>, 'snapshot' | 'batches' | 'kept'>)

/** Rebuilds a stopped node's database from its mirror, and damaged archive files from their second copies. */
export async function repairNodeData(
  dataDir: string,
  log: (message: string) => void
): Promise<{ readonly database: DatabaseRepair; readonly archiveFiles: number }> {
  await checkDataDir(dataDir)
  const database = await repairDatabase(dataDir, log)
  return { database, archiveFiles: await repairArchive(archiveDirs(dataDir), log) }
}

async function repairDatabase(dataDir: string, log: (message: string) => void): Promise<DatabaseRepair> {
  const { dir, mirrorDir } = storeDirs(dataDir)
  const database = await checkDatabase(dir)
  // The damage may be in the archive only, and a truncated mirror looks intact: never roll the database back.
  if (database.state === 'whole' && database.batch > (await checkMirror(mirrorDir)).position.n)
    return { batch: database.batch }
  const { position, snapshot, batches, kept } = await repairFromMirror(dir, mirrorDir, log)
  return { batch: position.n, snapshot, batches, kept }
}
