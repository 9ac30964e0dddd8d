import { type Dirent, existsSync } from 'node:fs'
import { readdir, stat, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { checkRelativePath } from '../../model/paths.ts'
import { existingPart } from '../../util/files/folder-files.ts'
import { checkOwner, ownText, withHeldFolder } from '../../util/files/other-users.ts'
import { replaceFile } from '../../util/files/replace-file.ts'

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

/** Without unfinished files, and those that systems put on a new disk or into any folder. */
async function entriesOf(folder: string): Promise<readonly Dirent[]> {
  const entries = await readdir(folder, { withFileTypes: true })
  return entries.filter(({ name }) => !/\.part$|^(lost\+found|\.DS_Store)$/.test(name))
}

export async function isEmpty(folder: string): Promise<boolean> {
  return (await entriesOf(folder)).length === 0
}

/**
 * The folder that the user chose for results, if this place is one, or is new or empty in one. A new folder counts as
 * the one that it is made in: Python would take it for a package there.
 */
export async function chosenForResults(place: string): Promise<string | undefined> {
  const hasRecord = (folder: string): boolean => existsSync(join(folder, RESULT_RECORD))
  const there = existingPart(place)
  const entries = await entriesOf(there)
  if (hasRecord(there)) return there
  if (entries.length === 0) return hasRecord(dirname(there)) ? dirname(there) : undefined
  // a project has results below it too, and a stranger's folder there may say that it is one
  const hasFiles = entries.some(entry => !entry.isDirectory() && !entry.name.endsWith('.receipt.json'))
  return there !== place && !hasFiles && entries.some(({ name }) => hasRecord(join(there, name))) ? there : undefined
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
    await checkOwner(full)
    found.set(path, modifiedMs)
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
