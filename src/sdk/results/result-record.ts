import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { checkRelativePath } from '../../model/paths.ts'
import { replaceFile } from '../../fs/replace-file.ts'
import { checkOwner } from '../../fs/ownership.ts'
import { ownText } from '../../fs/read-file.ts'
import { orUndefined } from '../../util/fallible.ts'
import { tryStat } from '../../fs/entries.ts'

/** Says whose result a directory holds and lists its files, so that a later result replaces only those. */
export const RESULT_RECORD = '.nightshift-result.json'

interface ResultRecord {
  /** a job's id, or what else has written the result, such as `test` */
  readonly job: string
  /** `modifiedMs` detects later edits by the user */
  readonly files: readonly { readonly path: string; readonly modifiedMs: number }[]
}

/**
 * Modification times of result files, by path. A file with a different time, or none, belongs to the user, even if its
 * content matches the result. Otherwise the next result could delete it.
 */
export type ResultTimes = Map<string, number | undefined>

export function modifiedMsOf(file: string): number | undefined {
  return tryStat(file)?.mtimeMs
}

export async function writeResultRecord(dir: string, job: string, times: ResultTimes): Promise<void> {
  const files = [...times].flatMap(([path, modifiedMs]) => (modifiedMs === undefined ? [] : { path, modifiedMs }))
  const record: ResultRecord = { job, files }
  await replaceFile(join(dir, RESULT_RECORD), JSON.stringify(record))
}

/**
 * Returns the unmodified files of the previous result. A record in an untrusted directory can list any file, but its
 * author cannot know the modification time.
 */
export async function previousResultFiles(dir: string): Promise<ResultTimes> {
  const found: ResultTimes = new Map()
  for (const [path, modifiedMs] of new Map((await readRecord(dir))?.files.map(file => [file.path, file.modifiedMs]))) {
    const full = join(dir, checkRelativePath(path))
    if (modifiedMsOf(full) !== modifiedMs) continue
    checkOwner(full)
    found.set(path, modifiedMs)
  }
  return found
}

/** Who has written the result in `dir`, if any file of it is left. */
export async function resultOwnerOf(dir: string): Promise<string | undefined> {
  const record = await readRecord(dir)
  return record?.files.some(({ path }) => existsSync(join(dir, path))) === true ? record.job : undefined
}

async function readRecord(dir: string): Promise<ResultRecord | undefined> {
  const file = join(dir, RESULT_RECORD)
  if (!existsSync(file)) return undefined
  // Another local user can read the times, and so forge a record.
  checkOwner(file)
  const text = await ownText(file).catch(() => undefined)
  if (text === undefined) return undefined
  const isEntry = ({ path, modifiedMs }: ResultRecord['files'][number]): boolean =>
    typeof path === 'string' && typeof modifiedMs === 'number'
  // With a corrupt record, all files count as the user's.
  return orUndefined(() => {
    const { job, files } = JSON.parse(text) as ResultRecord
    return { job, files: files.filter(isEntry) }
  })
}
