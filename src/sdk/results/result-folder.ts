import { constants, existsSync } from 'node:fs'
import { lstat, open, readdir, rename, rmdir, stat } from 'node:fs/promises'
import { dirname, join, posix } from 'node:path'
import { pipeline } from 'node:stream/promises'
import type { Nightshift } from '../client/nightshift.ts'
import { backupName } from '../../fs/operations.ts'
import { RootedDir } from '../../fs/rooted-dir.ts'
import { autoLoadedIn } from '../auto-loaded.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { anySpelling, checkRelativePath, keptName } from '../../model/paths.ts'
import { counted } from '../../model/words.ts'
import type { Frontend, TransferCounter } from '../frontend.ts'
import { fileSha256 } from '../../fs/file-hash.ts'
import { modeAfter, openNew } from '../../fs/replace-file.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { earlierFiles, modifiedMsOf, RESULT_RECORD, type ResultTimes, writeResultRecord } from './result-record.ts'
import { fileBytes } from '../../fs/read-file.ts'
import { holdsTrusted } from '../approval/protected-files.ts'

/** Other files of a result folder that are named; the rest is counted. */
const MOST_NAMES = 3

/**
 * Writes a job's output files below `dir`.
 * @throws NS_E_USAGE for an address: only the coordinator writes to those, and only for a job that says so
 */
export async function saveResult(
  frontend: Frontend,
  client: Nightshift,
  jobId: string,
  dir: string,
  signal?: AbortSignal
): Promise<readonly FileRef[]> {
  if (/^\w+:\/\//.test(dir))
    throw new NightshiftError('NS_E_USAGE', `${dir} is no folder of this machine`, {
      remedy: 'a job writes to an address when "job run" names it; here give a folder'
    })
  return await saveFiles(frontend, client, jobId, await client.jobs.outputs(jobId), dir, signal)
}

/**
 * Writes files that a job or a task made below `dir`, checks their hashes, and continues an interrupted download. What
 * an earlier result left there goes, so that a folder that is used every night holds the last result only. Other files
 * stay, and are named.
 * @throws NS_E_USAGE for hidden files in a folder that is used for other things
 */
export async function saveFiles(
  frontend: Frontend,
  client: Nightshift,
  jobId: string,
  made: readonly FileRef[],
  dir: string,
  signal?: AbortSignal
): Promise<readonly FileRef[]> {
  const files = await replaceResult(
    frontend,
    dir,
    jobId,
    made,
    async (files, times) => await downloadFiles(frontend, client, files, dir, 'the result', signal, times)
  )
  const others = await otherFiles(dir, files)
  if (others.length > 0)
    frontend.say(
      `warning: ${dir} also holds what is not of this job: ${others.slice(0, MOST_NAMES).join(', ')}` +
        (others.length > MOST_NAMES ? ` and ${others.length - MOST_NAMES} more` : '')
    )
  return files
}

/** Copies the result of an app that is tried here below `dir`. */
export async function copyResult(
  frontend: Frontend,
  from: string,
  files: readonly FileRef[],
  dir: string
): Promise<void> {
  const given = new Map(files.map(({ path }) => [keptName(path), path]))
  await replaceResult(frontend, dir, 'test', files, async (files, times) => {
    for (const { path } of files) {
      const isOfUser = !times.has(path) && existsSync(join(dir, path))
      await saveBelow({ path, data: fileBytes(join(from, given.get(path) ?? path)) }, dir).finally(async () => {
        if (!isOfUser) times.set(path, await modifiedMsOf(join(dir, path)))
      })
    }
  })
}

/** Writes a file below a folder; without one its data is dropped. */
export async function saveBelow(
  file: { readonly path: string; readonly data: AsyncIterable<Uint8Array> },
  dir: string | undefined
): Promise<void> {
  if (dir === undefined) {
    // the executor waits until the data is read
    for await (const _ of file.data) continue
    return
  }
  const target = await openNew(await new RootedDir(dir).prepare(checkRelativePath(file.path)))
  await pipeline(file.data, target.createWriteStream())
}

/** Lets a result take the place of an earlier one below `dir`, and of nothing else. Returns the files that it has. */
async function replaceResult(
  frontend: Frontend,
  dir: string,
  job: string,
  made: readonly FileRef[],
  bring: (files: readonly FileRef[], times: ResultTimes) => Promise<void>
): Promise<readonly FileRef[]> {
  // a result with a file of this name could have other files removed, and with a folder of it stop later results
  const files = made
    .filter(({ path }) => !anySpelling(`/${path}`).includes(anySpelling(`/${RESULT_RECORD}`)))
    // checks go by the spelling that is written
    .map(file => ({ ...file, path: keptName(checkRelativePath(file.path)) }))
  await folderBelow(dir, '.')
  const times = await earlierFiles(dir)
  const earlier = new Set(times.keys())
  await checkObeyed(dir, files, earlier)
  await setOwnFilesAside(frontend, dir, files, earlier)
  await bring(files, times).catch(async (error: unknown) => {
    // what has come is not the user's; the reason of the break matters more than that of this
    await writeResultRecord(dir, job, times).catch(() => undefined)
    throw error
  })
  const renamed = made.find(({ path }) => keptName(path) !== path)
  if (renamed !== undefined)
    frontend.say(
      `warning: ${renamed.path} is ${join(dir, keptName(renamed.path))}, as git runs what the settings there name; ` +
        'if you trust them, remove the ending .off'
    )
  const removed = await removeEarlier(dir, files)
  await writeResultRecord(dir, job, new Map(files.map(({ path }) => [path, times.get(path)])))
  if (removed > 0) frontend.say(`${counted(removed, 'file')} of an earlier result removed from ${dir}`)
  return files
}

/**
 * Makes a directory below the output directory, and returns its path.
 * @throws NS_E_PATH_UNSAFE if a symlink below `dir` leads out of it
 */
export async function folderBelow(dir: string, path: string): Promise<string> {
  await new RootedDir(dir).prepare(join(path, 'file'))
  return join(dir, path)
}

/** A stranger may have made the result. */
async function checkObeyed(dir: string, files: readonly FileRef[], earlier: ReadonlySet<string>): Promise<void> {
  const isObeyedHere = await autoLoadedIn(dir)
  // a yes to an earlier result would count for this one
  const hasTrusted = await holdsTrusted(dir)
  let obeyed: FileRef | undefined
  for (const file of files)
    obeyed ??= (hasTrusted || !earlier.has(file.path)) && (await isObeyedHere(file.path)) ? file : undefined
  if (obeyed === undefined) return
  // a name proves nothing: a result may guess all the names in a folder
  const own: Pick<FileRef, 'path'>[] = [...earlier].map(path => ({ path }))
  for (const file of files) {
    const full = join(dir, checkRelativePath(file.path))
    const there = await lstat(full).catch(() => undefined)
    if (there === undefined || (there.isFile() && (await fileSha256(full)) === file.sha256)) own.push(file)
  }
  const others = await otherFiles(dir, own)
  // an earlier call may have been ended in the middle
  if (others.every(path => path.endsWith('.part')) && !hasTrusted) return
  throw new NightshiftError(
    'NS_E_USAGE',
    `the result has ${obeyed.path}, which other programs may obey, and ${dir} is in use`,
    { remedy: 'name an empty folder with --out; a job keeps its result for "nightshift job get"' }
  )
}

/**
 * Writes stored files below `dir`, and leaves all else there as it is.
 * @param results the files that may be replaced, and gets those that come; without it, all that are there now
 */
export async function downloadFiles(
  frontend: Frontend,
  client: Nightshift,
  files: readonly FileRef[],
  dir: string,
  what: string,
  signal?: AbortSignal,
  results?: ResultTimes
): Promise<void> {
  await folderBelow(dir, '.')
  const times: ResultTimes = results ?? new Map<string, number>()
  if (results === undefined) for (const { path } of files) times.set(path, await modifiedMsOf(join(dir, path)))
  const root = new RootedDir(dir)
  const total = files.reduce((sum, { size }) => sum + size, 0)
  await frontend.transfer(`fetching ${what}`, total, async counter => {
    for (const file of files) {
      const target = await root.prepare(checkRelativePath(file.path))
      const whole = await downloadBeside(client, file, target, counter, signal)
      if (whole === undefined) continue
      // a coordinator can name thousands of likely files, and hold any back until the user has written one
      if (![undefined, times.get(file.path)].includes(await modifiedMsOf(target)))
        await setAside(frontend, join(dir, file.path))
      const time = await modifiedMsOf(whole)
      await rename(whole, target)
      times.set(file.path, time)
    }
  })
}

/** Where a file is kept until it is whole. The coordinator, who may be a stranger, makes up the hash. */
export function unfinishedName(target: string, { sha256 }: FileRef): string {
  // always so many digits, or it could name a file of the user, such as film.mp4.part
  const mark = /^[\da-f]{12}/.exec(sha256)?.[0] ?? '0'.repeat(12)
  return `${target}.${mark}.part`
}

/** Returns where the file is once it is whole; undefined when the target has its content already. */
async function downloadBeside(
  client: Nightshift,
  file: FileRef,
  target: string,
  counter: TransferCounter,
  signal?: AbortSignal
): Promise<string | undefined> {
  const there = await stat(target).catch(() => undefined)
  if (there !== undefined && !there.isFile())
    throw new NightshiftError('NS_E_USAGE', `${target} exists and is not a file`, { remedy: 'choose another --out' })
  if (there !== undefined && (await fileSha256(target)) === file.sha256) {
    counter.skip(file.size)
    return undefined
  }
  const partial = unfinishedName(target, file)
  const begun = await lstat(partial).catch(() => undefined)
  // with a second name it may be any file of the user, which an archive has linked here
  const isOwn = begun?.isFile() === true && begun.nlink === 1 && begun.uid === (process.getuid?.() ?? begun.uid)
  const start = isOwn && begun.size < file.size ? begun.size : 0
  if (start === 0) await removeFile(partial)
  counter.skip(start)
  // another user may have swapped it for a link by now
  const flags = start > 0 ? constants.O_WRONLY | constants.O_APPEND | constants.O_NOFOLLOW : 'wx'
  const handle = await open(partial, flags, modeAfter(there))
  try {
    // a plain write may take only a part, as on a full disk
    if (file.size > 0)
      for await (const part of counter.count(await client.download(file, start, signal))) await handle.appendFile(part)
  } finally {
    await handle.close()
  }
  if ((await fileSha256(partial)) !== file.sha256) {
    await removeFile(partial)
    throw new NightshiftError('NS_E_BLOB_CORRUPT', `${file.path} arrived with other content than its hash says`, {
      remedy: 'fetch it again with "nightshift job get"'
    })
  }
  return partial
}

/** Renames files that stand in the way of a result and are not an earlier one, or were changed since. */
async function setOwnFilesAside(
  frontend: Frontend,
  dir: string,
  files: readonly FileRef[],
  earlier: ReadonlySet<string>
): Promise<void> {
  const root = new RootedDir(dir)
  let isRenamed = false
  for (const file of files) {
    const full = await root.prepare(file.path)
    const there = await stat(full).catch(() => undefined)
    if (there?.isFile() !== true || earlier.has(file.path) || (await fileSha256(full)) === file.sha256) continue
    await setAside(frontend, join(dir, file.path))
    isRenamed = true
  }
  // the result may have one of the new names too
  if (isRenamed) await setOwnFilesAside(frontend, dir, files, earlier)
}

/** Renames a file of the user that stands in the way, and says so. */
export async function setAside(frontend: Frontend, file: string): Promise<void> {
  const name = backupName(file)
  await rename(file, name)
  frontend.say(`warning: ${file} was not a result of a job, or was changed: it is ${name} now`)
}

/** Removes what the result before left, unless it was changed since or belongs to the new one. Returns how many. */
async function removeEarlier(dir: string, files: readonly FileRef[]): Promise<number> {
  const kept = new Set(files.map(({ path }) => path))
  const root = new RootedDir(dir)
  let removed = 0
  for (const path of (await earlierFiles(dir)).keys()) {
    const full = join(dir, checkRelativePath(path))
    if (kept.has(path) || !root.contains(root.locate(path))) continue
    await removeFile(full)
    removed++
    // only empty folders can be removed this way
    for (let folder = posix.dirname(path); folder !== '.'; folder = posix.dirname(folder))
      await rmdir(join(dir, folder)).catch(() => undefined)
  }
  return removed
}

/** What stands in the folders of a result and does not belong to it. */
async function otherFiles(dir: string, files: readonly Pick<FileRef, 'path'>[]): Promise<readonly string[]> {
  const known = new Set([RESULT_RECORD])
  const folders = new Set(['.'])
  for (const { path } of files) {
    known.add(path)
    for (let folder = posix.dirname(path); folder !== '.'; folder = posix.dirname(folder)) folders.add(folder)
  }
  const found: string[] = []
  for (const folder of folders)
    for (const entry of await readdir(join(dir, folder), { withFileTypes: true }).catch(() => [])) {
      const path = posix.join(folder, entry.name)
      // a result may take a file of the user for a folder
      if (!known.has(path) && (entry.isFile() || !folders.has(path))) found.push(path)
    }
  return found.sort()
}
