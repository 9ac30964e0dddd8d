import { closeSync, constants, existsSync, openSync, renameSync } from 'node:fs'
import { chmod, lstat, readdir, rename, rmdir, stat } from 'node:fs/promises'
import { dirname, join, posix } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { syncPaths } from '../../fs/sync.ts'
import type { Nightshift } from '../client/nightshift.ts'
import { backupName } from '../../fs/operations.ts'
import { RootedDir } from '../../fs/rooted-dir.ts'
import { autoLoadedIn } from '../auto-loaded.ts'
import type { JobOutputFile } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import { type FileRef, type ResultFileRef, totalSize } from '../../model/files.ts'
import { foldPathSpelling, checkRelativePath, defuseGitPath } from '../../model/paths.ts'
import { counted, someOf } from '../../model/labels.ts'
import type { Frontend, TransferCounter } from '../frontend.ts'
import { appendHashing, fileSha256 } from '../../fs/file-hash.ts'
import { replacementMode, openNew } from '../../fs/replace-file.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import {
  previousResultFiles,
  modifiedMsOf,
  RESULT_RECORD,
  type ResultTimes,
  writeResultRecord
} from './result-record.ts'
import { filesInTheWay, type OverwriteOptions, requireFreeDirectory, userFilesConflict } from './output-conflicts.ts'
import { fileBytes } from '../../fs/read-file.ts'
import { containsApprovedPath } from '../approval/protected-files.ts'
import { tryLstat, tryStat } from '../../fs/entries.ts'
import { BatchedDownloads } from '../client/small-content.ts'

/** Downloads are synced together, and then get their names. */
const SYNC_GROUP = { files: 128, bytes: 32 * 1024 ** 2 } as const

interface Downloaded extends FileRef {
  readonly target: string
  /** its temporary name */
  readonly downloaded: string
}

export interface SaveOptions extends OverwriteOptions {
  readonly signal?: AbortSignal | undefined
}

/** The owner of what `app test` saves. Each test replaces the result of the one before. */
export const TEST_OWNER = 'test'

/**
 * Saves a job's output below `dir`.
 * @throws NS_E_USAGE for a URL: only the coordinator writes to those, if the job was submitted with one
 */
export async function saveResult(
  frontend: Frontend,
  client: Nightshift,
  jobId: string,
  dir: string,
  { owner = jobId, ...options }: SaveOptions & { readonly owner?: string | undefined } = {}
): Promise<readonly FileRef[]> {
  if (/^\w+:\/\//.test(dir))
    throw new NightshiftError('NS_E_USAGE', `${dir} is not a local directory`, {
      remedy: 'pass a directory; only "job run" accepts a URL as the destination'
    })
  const outputs = await client.jobs.outputs(jobId, { withModes: true })
  const files = await saveFiles(frontend, client, owner, outputs, dir, options)
  requireUnchanged(outputs)
  return files
}

/** @throws NS_E_BLOB_MISSING if `saveFiles` has left out any of these */
export function requireUnchanged(outputs: readonly ResultFileRef[]): void {
  const changed = outputs.filter(file => file.changed === true).map(({ path }) => path)
  if (changed.length === 0) return
  const names = someOf(changed)
  throw new NightshiftError(
    'NS_E_BLOB_MISSING',
    `left out ${counted(changed.length, 'file')} of the result, changed or removed since the job wrote it: ${names}`,
    { remedy: 'the rest is saved; no other copy of these exists, so run their commands again' }
  )
}

/**
 * Downloads result files below `dir`, verifying hashes and resuming partial downloads. Files of the previous result
 * are removed, so a reused directory holds only the latest. Unrelated files are kept and reported.
 * @param owner the job's id, or a name for the part of it that these files are
 * @throws OutputConflict, or NS_E_USAGE for auto-loaded files in a directory that has other content
 */
export async function saveFiles(
  frontend: Frontend,
  client: Nightshift,
  owner: string,
  made: readonly ResultFileRef[],
  dir: string,
  { signal, overwrite }: SaveOptions = {}
): Promise<readonly FileRef[]> {
  const files = await replaceResult(
    frontend,
    { dir, owner, overwrite },
    made.filter(file => file.changed !== true),
    async (files, times) => await downloadFiles(frontend, client, files, dir, 'the result', signal, times)
  )
  const others = await unrelatedFiles(dir, files)
  if (others.length > 0) frontend.say(`warning: ${dir} also contains unrelated files: ${someOf(others)}`)
  return files
}

/** Copies the result of a local test run below `dir`. */
export async function copyResult(
  frontend: Frontend,
  from: string,
  files: readonly FileRef[],
  dir: string,
  { overwrite }: OverwriteOptions = {}
): Promise<void> {
  const given = new Map(files.map(({ path }) => [defuseGitPath(path), path]))
  await replaceResult(frontend, { dir, owner: TEST_OWNER, overwrite }, files, async (files, times) => {
    for (const { path } of files) {
      const isUserFile = !times.has(path) && existsSync(join(dir, path))
      await saveBelow({ path, data: fileBytes(join(from, given.get(path) ?? path)) }, dir).finally(async () => {
        if (!isUserFile) times.set(path, modifiedMsOf(join(dir, path)))
      })
    }
  })
}

/** Writes a file below `dir`, or discards it if `dir` is undefined. */
export async function saveBelow(
  file: { readonly path: string; readonly data: AsyncIterable<Uint8Array> },
  dir: string | undefined
): Promise<void> {
  if (dir === undefined) {
    // The executor blocks until the data is consumed.
    for await (const _ of file.data) continue
    return
  }
  const target = await openNew(await new RootedDir(dir).prepare(checkRelativePath(file.path)))
  await pipeline(file.data, target.createWriteStream())
}

/** Replaces the previous result below `dir`, preserving all other files. Returns the saved files. */
async function replaceResult(
  frontend: Frontend,
  { dir, owner, overwrite }: OverwriteOptions & { readonly dir: string; readonly owner: string },
  made: readonly FileRef[],
  writeFiles: (files: readonly FileRef[], times: ResultTimes) => Promise<void>
): Promise<readonly FileRef[]> {
  // A forged record could get other files deleted, and a directory of that name would block later results.
  const files = made
    .filter(({ path }) => !foldPathSpelling(`/${path}`).includes(foldPathSpelling(`/${RESULT_RECORD}`)))
    // Check the names as they will be written.
    .map(file => ({ ...file, path: defuseGitPath(checkRelativePath(file.path)) }))
  await ensureOutputSubdir(dir, '.')
  const times = await previousResultFiles(dir)
  const earlier = new Set(times.keys())
  await checkAutoLoaded(dir, files, earlier)
  await requireFreeDirectory(dir, owner, { overwrite })
  const root = new RootedDir(dir)
  for (const { path } of new Map(files.map(file => [posix.dirname(file.path), file])).values()) await root.prepare(path)
  // A backup name may itself collide with the result.
  for (;;) {
    const taken = await filesInTheWay(dir, files, earlier)
    if (taken.length === 0) break
    if (overwrite !== true) throw userFilesConflict(dir, taken)
    for (const path of taken) await backUpUserFile(frontend, join(dir, path))
  }
  await writeFiles(files, times).catch(async (error: unknown) => {
    // Record the partial result so that it is not mistaken for the user's files. The original error takes precedence.
    await writeResultRecord(dir, owner, times).catch(() => undefined)
    throw error
  })
  const renamed = made.find(({ path }) => defuseGitPath(path) !== path)
  if (renamed !== undefined)
    frontend.say(
      `warning: ${renamed.path} is ${join(dir, defuseGitPath(renamed.path))}, as git settings can run programs; ` +
        'if you trust them, remove the suffix .off'
    )
  const removed = await removeEarlier(dir, files)
  await writeResultRecord(dir, owner, new Map(files.map(({ path }) => [path, times.get(path)])))
  if (removed > 0) frontend.say(`${counted(removed, 'file')} of an earlier result removed from ${dir}`)
  return files
}

/**
 * Makes a directory below the output directory, and returns its path.
 * @throws NS_E_PATH_UNSAFE if a symlink below `dir` leads out of it
 */
export async function ensureOutputSubdir(dir: string, path: string): Promise<string> {
  await new RootedDir(dir).prepare(join(path, 'file'))
  return join(dir, path)
}

/** Rejects auto-loaded files in a directory that is in use, because the result may be untrusted. */
async function checkAutoLoaded(dir: string, files: readonly FileRef[], earlier: ReadonlySet<string>): Promise<void> {
  const isAutoLoaded = await autoLoadedIn(dir)
  // An approval of the previous result would carry over to this one.
  const hasTrusted = await containsApprovedPath(dir)
  let autoLoaded: FileRef | undefined
  for (const file of files)
    autoLoaded ??= (hasTrusted || !earlier.has(file.path)) && (await isAutoLoaded(file.path)) ? file : undefined
  if (autoLoaded === undefined) return
  // Compare content, because a malicious result could guess every name in the directory.
  const own: Pick<FileRef, 'path'>[] = [...earlier].map(path => ({ path }))
  for (const file of files) {
    const full = join(dir, checkRelativePath(file.path))
    const existing = await lstat(full).catch(() => undefined)
    if (existing === undefined || (existing.isFile() && (await fileSha256(full)) === file.sha256)) own.push(file)
  }
  const others = await unrelatedFiles(dir, own)
  // An interrupted download leaves .part files.
  if (others.every(path => path.endsWith('.part')) && !hasTrusted) return
  throw new NightshiftError(
    'NS_E_USAGE',
    `the result has ${autoLoaded.path}, which other programs may auto-load, and ${dir} is in use`,
    { remedy: 'name an empty directory with --out; a job keeps its result for "nightshift job get"' }
  )
}

/**
 * Downloads files below `dir` without touching other entries.
 * @param results the replaceable files, updated with each download; default: all targets that exist now
 */
export async function downloadFiles(
  frontend: Frontend,
  client: Nightshift,
  files: readonly JobOutputFile[],
  dir: string,
  what: string,
  signal?: AbortSignal,
  results?: ResultTimes
): Promise<void> {
  await ensureOutputSubdir(dir, '.')
  const times: ResultTimes = results ?? new Map<string, number>()
  if (results === undefined) for (const { path } of files) times.set(path, modifiedMsOf(join(dir, path)))
  const root = new RootedDir(dir)
  const source = new BatchedDownloads(client, files)
  const install = async (group: readonly Downloaded[]): Promise<void> => {
    await syncPaths(group.map(({ downloaded }) => downloaded))
    for (const { path, target, downloaded } of group) {
      // A malicious coordinator can list thousands of likely names and stall until the user creates one (TOCTOU).
      if (![undefined, times.get(path)].includes(modifiedMsOf(target))) await backUpUserFile(frontend, join(dir, path))
      const time = modifiedMsOf(downloaded)
      renameSync(downloaded, target)
      times.set(path, time)
    }
    await syncPaths(group.map(({ target }) => dirname(target)))
    await source.acknowledge(group)
  }
  const pending: Downloaded[] = []
  let installing = Promise.resolve()
  /** The next group is downloaded while this one waits for the disk. */
  const startInstall = async (): Promise<void> => {
    await installing
    installing = install(pending.splice(0))
    // the next call reports it
    installing.catch(() => undefined)
  }
  const installAll = async (): Promise<void> => {
    await startInstall()
    await installing
  }
  const download = async (counter: TransferCounter): Promise<void> => {
    const targets = new Set<string>()
    for (const file of files) {
      const target = await root.prepare(checkRelativePath(file.path))
      // Two names may lead to one file, and so to one temporary file.
      if (targets.has(target.toLowerCase())) await installAll()
      targets.add(target.toLowerCase())
      const downloaded = await downloadToTemp(source, file, target, counter, signal)
      if (downloaded === undefined) continue
      if (file.isExecutable === true) await makeExecutable(downloaded)
      pending.push({ ...file, target, downloaded })
      if (pending.length >= SYNC_GROUP.files || totalSize(pending) >= SYNC_GROUP.bytes) await startInstall()
    }
  }
  await frontend.transfer(`fetching ${what}`, totalSize(files), download).finally(installAll)
}

/** Whoever may read the file may then run it. A result cannot choose any other bit of its mode. */
async function makeExecutable(path: string): Promise<void> {
  const { mode } = await stat(path)
  await chmod(path, (mode & 0o666) | ((mode & 0o444) >> 2))
}

/** The temporary name of a partial download. The hash comes from the coordinator and is untrusted. */
export function partialDownloadPath(target: string, { sha256 }: FileRef): string {
  // Always 12 hex digits, or it could match a user's file such as film.mp4.part.
  const mark = /^[\da-f]{12}/.exec(sha256)?.[0] ?? '0'.repeat(12)
  return `${target}.${mark}.part`
}

/** Downloads to a temporary file and returns its path, or undefined if the target already has this content. */
async function downloadToTemp(
  source: BatchedDownloads,
  file: FileRef,
  target: string,
  counter: TransferCounter,
  signal?: AbortSignal
): Promise<string | undefined> {
  const existing = tryStat(target)
  if (existing !== undefined && !existing.isFile())
    throw new NightshiftError('NS_E_USAGE', `${target} exists and is not a file`, { remedy: 'choose another --out' })
  if (existing !== undefined && (await fileSha256(target)) === file.sha256) {
    counter.skip(file.size)
    source.skip(file)
    return undefined
  }
  const partial = partialDownloadPath(target, file)
  const partialInfo = tryLstat(partial)
  // A hard link, planted by an archive, could point to any of the user's files.
  const isOwn =
    partialInfo?.isFile() === true &&
    partialInfo.nlink === 1 &&
    partialInfo.uid === (process.getuid?.() ?? partialInfo.uid)
  const start = isOwn && partialInfo.size < file.size ? partialInfo.size : 0
  if (start === 0 && partialInfo !== undefined) await removeFile(partial)
  counter.skip(start)
  // Another user may have swapped in a symlink since the check (TOCTOU).
  const flags = start > 0 ? constants.O_WRONLY | constants.O_APPEND | constants.O_NOFOLLOW : 'wx'
  const fd = openSync(partial, flags, replacementMode(existing))
  let sha256: string
  try {
    const parts = file.size === 0 ? [] : counter.count(await source.open(file, start, signal))
    sha256 = await appendHashing(fd, parts, file.size - start)
  } catch (error) {
    // Only an interrupted download is worth resuming.
    if (error instanceof NightshiftError && error.code === 'NS_E_BLOB_CORRUPT') await removeFile(partial)
    throw error
  } finally {
    closeSync(fd)
  }
  if ((start === 0 ? sha256 : await fileSha256(partial)) !== file.sha256) {
    await removeFile(partial)
    throw new NightshiftError('NS_E_BLOB_CORRUPT', `${file.path} does not match its hash`, {
      remedy: 'fetch it again with "nightshift job get"'
    })
  }
  return partial
}

/** Renames a conflicting user file to a backup name, with a warning. */
export async function backUpUserFile(frontend: Frontend, file: string): Promise<void> {
  const name = backupName(file)
  await rename(file, name)
  frontend.say(`warning: ${file} was not a result of a job, or was changed: it is ${name} now`)
}

/** Removes unmodified files of the previous result that the new one lacks. Returns their count. */
async function removeEarlier(dir: string, files: readonly FileRef[]): Promise<number> {
  const kept = new Set(files.map(({ path }) => path))
  const root = new RootedDir(dir)
  let removed = 0
  for (const path of (await previousResultFiles(dir)).keys()) {
    const full = join(dir, checkRelativePath(path))
    if (kept.has(path) || !root.contains(root.locate(path))) continue
    await removeFile(full)
    removed++
    // rmdir fails on non-empty directories, as intended.
    for (let parent = posix.dirname(path); parent !== '.'; parent = posix.dirname(parent))
      await rmdir(join(dir, parent)).catch(() => undefined)
  }
  return removed
}

/** Lists the entries in a result's directories that are not part of it. */
async function unrelatedFiles(dir: string, files: readonly Pick<FileRef, 'path'>[]): Promise<readonly string[]> {
  const known = new Set([RESULT_RECORD])
  const dirs = new Set(['.'])
  for (const { path } of files) {
    known.add(path)
    for (let parent = posix.dirname(path); parent !== '.'; parent = posix.dirname(parent)) dirs.add(parent)
  }
  const found: string[] = []
  for (const parent of dirs)
    for (const entry of await readdir(join(dir, parent), { withFileTypes: true }).catch(() => [])) {
      const path = posix.join(parent, entry.name)
      // The result may have a directory where the user has a file.
      if (!known.has(path) && (entry.isFile() || !dirs.has(path))) found.push(path)
    }
  return found.sort()
}
