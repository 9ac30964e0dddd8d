import { existsSync } from 'node:fs'
import { stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { FileRef } from '../../model/files.ts'
import { checkRelativePath } from '../../model/paths.ts'
import { checkOwner, ownText, withHeldFolder } from '../../util/files/other-users.ts'
import { replaceFile } from '../../util/files/replace-file.ts'

/** Says which files of a folder are a result, so that the next one can replace them and nothing else. */
export const RESULT_RECORD = '.nightshift-result.json'

interface ResultRecord {
  readonly job: string
  /** `modifiedMs` tells whether the user has changed a file since */
  readonly files: readonly { readonly path: string; readonly modifiedMs: number }[]
}

/** Notes those of the files that are there. */
export async function writeResultRecord(
  dir: string,
  job: string,
  files: readonly Pick<FileRef, 'path'>[]
): Promise<void> {
  const found = await Promise.all(
    files.map(async ({ path }) => {
      const info = await stat(join(dir, path)).catch(() => undefined)
      return info?.isFile() === true ? [{ path, modifiedMs: info.mtimeMs }] : []
    })
  )
  const record: ResultRecord = { job, files: found.flat() }
  await withHeldFolder(join(dir, RESULT_RECORD), async held => await replaceFile(held, JSON.stringify(record)))
}

/** Gives a folder an empty record, unless it has one. Several commands may do so at once. */
export async function markForResults(dir: string): Promise<void> {
  const text = JSON.stringify({ job: '', files: [] } satisfies ResultRecord)
  await withHeldFolder(join(dir, RESULT_RECORD), async held => {
    // where nothing can be written, the result says so
    await writeFile(held, text, { flag: 'wx', mode: 0o600 }).catch(() => undefined)
  })
}

/**
 * The files of an earlier result that are as it left them. The record alone proves nothing: it may have come with the
 * folder of a stranger, who can name any file, but does not know its time.
 */
export async function earlierFiles(dir: string): Promise<readonly Pick<FileRef, 'path'>[]> {
  const found: Pick<FileRef, 'path'>[] = []
  for (const [path, modifiedMs] of new Map((await readRecord(dir)).map(file => [file.path, file.modifiedMs]))) {
    const full = join(dir, checkRelativePath(path))
    if ((await stat(full).catch(() => undefined))?.mtimeMs !== modifiedMs) continue
    await checkOwner(full)
    found.push({ path })
  }
  return found
}

async function readRecord(dir: string): Promise<ResultRecord['files']> {
  const file = join(dir, RESULT_RECORD)
  if (!existsSync(file)) return []
  // another user of the machine does know the times
  await checkOwner(file)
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
