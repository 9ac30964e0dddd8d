import { existsSync } from 'node:fs'
import { stat } from 'node:fs/promises'
import { join } from 'node:path'
import { checkRelativePath } from '../../model/paths.ts'
import { replaceFile } from '../../fs/replace-file.ts'
import { checkOwner } from '../../fs/ownership.ts'
import { ownText } from '../../fs/read-file.ts'
import { orUndefined } from '../../util/fallible.ts'

/** Lists a directory's result files, so that the next result replaces only those. */
export const RESULT_RECORD = '.nightshift-result.json'

interface ResultRecord {
  readonly job: string
  /** `modifiedMs` detects later edits by the user */
  readonly files: readonly { readonly path: string; readonly modifiedMs: number }[]
}

/**
 * Modification times of result files, by path. A file with a different time, or none, belongs to the user, even if its
 * content matches the result. Otherwise the next result could delete it.
 */
export type ResultTimes = Map<string, number | undefined>

export async function modifiedMsOf(file: string): Promise<number | undefined> {
  return (await stat(file).catch(() => undefined))?.mtimeMs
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
  for (const [path, modifiedMs] of new Map((await readRecord(dir)).map(file => [file.path, file.modifiedMs]))) {
    const full = join(dir, checkRelativePath(path))
    if ((await modifiedMsOf(full)) !== modifiedMs) continue
    checkOwner(full)
    found.set(path, modifiedMs)
  }
  return found
}

async function readRecord(dir: string): Promise<ResultRecord['files']> {
  const file = join(dir, RESULT_RECORD)
  if (!existsSync(file)) return []
  // Another local user can read the times, and so forge a record.
  checkOwner(file)
  const text = await ownText(file).catch(() => undefined)
  if (text === undefined) return []
  const isEntry = ({ path, modifiedMs }: ResultRecord['files'][number]): boolean =>
    typeof path === 'string' && typeof modifiedMs === 'number'
  // With a corrupt record, all files count as the user's.
  return orUndefined(() => (JSON.parse(text) as ResultRecord).files.filter(isEntry)) ?? []
}
