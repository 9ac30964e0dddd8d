import { existsSync } from 'node:fs'
import { stat } from 'node:fs/promises'
import { join } from 'node:path'
import { checkRelativePath } from '../../model/paths.ts'
import { replaceFile } from '../../fs/replace-file.ts'
import { checkOwner } from '../../fs/ownership.ts'
import { ownText } from '../../fs/read-file.ts'

/** Says which files of a folder are a result, so that the next one can replace them and nothing else. */
export const RESULT_RECORD = '.nightshift-result.json'

interface ResultRecord {
  readonly job: string
  /** `modifiedMs` tells whether the user has changed a file since */
  readonly files: readonly { readonly path: string; readonly modifiedMs: number }[]
}

/**
 * When each file of a result was written, by its path. A file with another time, or none, is the user's: also one that
 * has the same content as the result, or the next one could have it removed.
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
 * The files of an earlier result that are as it left them. The record alone proves nothing: it may have come with the
 * folder of a stranger, who can name any file, but does not know its time.
 */
export async function earlierFiles(dir: string): Promise<ResultTimes> {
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
  // another user of the machine does know the times
  checkOwner(file)
  const text = await ownText(file).catch(() => undefined)
  if (text === undefined) return []
  try {
    const { files } = JSON.parse(text) as ResultRecord
    return files.filter(({ path, modifiedMs }) => typeof path === 'string' && typeof modifiedMs === 'number')
  } catch {
    // then its files count as the user's, and are named
    return []
  }
}
