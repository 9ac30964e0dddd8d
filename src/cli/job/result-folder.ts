import { constants, existsSync } from 'node:fs'
import { lstat, open, readdir, realpath, rename, rmdir, stat } from 'node:fs/promises'
import { homedir } from 'node:os'
import { basename, delimiter, dirname, isAbsolute, join, posix, relative, resolve } from 'node:path'
import { pipeline } from 'node:stream/promises'
import type { Nightshift } from '../../api/client/nightshift.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { anySpelling, checkRelativePath, isObeyed, keptName } from '../../model/paths.ts'
import { counted } from '../../model/words.ts'
import { type ByteCounter, withByteProgress } from '../progress.ts'
import { fileSha256 } from '../../util/files/file-hash.ts'
import { checkStartOf, existingPart, folderAround, hidesByLink, leavesByLink } from '../../util/files/folder-files.ts'
import {
  checkOwner,
  fileBytes,
  folderContains,
  isLedAway,
  makeFolders,
  withHeldFolder,
  withoutWayUp
} from '../../util/files/other-users.ts'
import { modeAfter, openNew } from '../../util/files/replace-file.ts'
import { removeFile } from '../../util/files/remove-tree.ts'
import { saysYes } from '../consent.ts'
import { holdsTrusted, obeyedByNightshift } from '../../sdk/trusted-folders.ts'
import { say } from '../output.ts'
import {
  chosenForResults,
  earlierFiles,
  isEmpty,
  markForResults,
  modifiedMsOf,
  RESULT_RECORD,
  type ResultTimes,
  writeResultRecord
} from './result-record.ts'

/** Other files of a result folder that are named; the rest is counted. */
const MOST_NAMES = 3

/**
 * Writes a job's output files below `dir`.
 * @throws NS_E_USAGE for an address: only the coordinator writes to those, and only for a job that says so
 */
export async function saveResult(
  client: Nightshift,
  jobId: string,
  dir: string,
  signal?: AbortSignal
): Promise<readonly FileRef[]> {
  if (/^\w+:\/\//.test(dir))
    throw new NightshiftError('NS_E_USAGE', `${dir} is no folder of this machine`, {
      remedy: 'a job writes to an address when "job run" names it; here give a folder'
    })
  return await saveFiles(client, jobId, await client.jobs.outputs(jobId), dir, signal)
}

/**
 * Writes files that a job or a task made below `dir`, checks their hashes, and continues an interrupted download. What
 * an earlier result left there goes, so that a folder that is used every night holds the last result only. Other files
 * stay, and are named.
 * @throws NS_E_USAGE for hidden files in a folder that is used for other things
 */
export async function saveFiles(
  client: Nightshift,
  jobId: string,
  made: readonly FileRef[],
  dir: string,
  signal?: AbortSignal
): Promise<readonly FileRef[]> {
  const files = await replaceResult(
    dir,
    jobId,
    made,
    async (files, times) => await downloadFiles(client, files, dir, 'the result', signal, times)
  )
  const others = await otherFiles(dir, files)
  if (others.length > 0)
    say(
      `warning: ${dir} also holds what is not of this job: ${others.slice(0, MOST_NAMES).join(', ')}` +
        (others.length > MOST_NAMES ? ` and ${others.length - MOST_NAMES} more` : '')
    )
  return files
}

/** Copies the result of an app that is tried here below `dir`. */
export async function copyResult(from: string, files: readonly FileRef[], dir: string): Promise<void> {
  const given = new Map(files.map(({ path }) => [keptName(path), path]))
  await replaceResult(dir, 'test', files, async (files, times) => {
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
  const target = await withHeldFolder(await placeBelow(dir, file.path), openNew)
  await pipeline(file.data, target.createWriteStream())
}

/** Lets a result take the place of an earlier one below `dir`, and of nothing else. Returns the files that it has. */
async function replaceResult(
  named: string,
  job: string,
  made: readonly FileRef[],
  bring: (files: readonly FileRef[], times: ResultTimes) => Promise<void>
): Promise<readonly FileRef[]> {
  const dir = withoutWayUp(named)
  // a result with a file of this name could have other files removed, and with a folder of it stop later results
  const files = made
    .filter(({ path }) => !anySpelling(`/${path}`).includes(anySpelling(`/${RESULT_RECORD}`)))
    // checks go by the spelling that is written
    .map(file => ({ ...file, path: keptName(checkRelativePath(file.path)) }))
  await checkResultFolder(named)
  await folderBelow(dir, '.')
  const times = await earlierFiles(dir)
  const earlier = new Set(times.keys())
  await checkObeyed(dir, files, earlier)
  await setOwnFilesAside(dir, files, earlier)
  await bring(files, times).catch(async (error: unknown) => {
    // what has come is not the user's; the reason of the break matters more than that of this
    await writeResultRecord(dir, job, times).catch(() => undefined)
    throw error
  })
  const renamed = made.find(({ path }) => keptName(path) !== path)
  if (renamed !== undefined)
    say(
      `warning: ${renamed.path} is ${join(dir, keptName(renamed.path))}, as git runs what the settings there name; ` +
        'if you trust them, remove the ending .off'
    )
  const removed = await removeEarlier(dir, files)
  await writeResultRecord(dir, job, new Map(files.map(({ path }) => [path, times.get(path)])))
  if (removed > 0) say(`${counted(removed, 'file')} of an earlier result removed from ${dir}`)
  return files
}

/**
 * A link may have come with the folder of a stranger, and lead to one whose files start by themselves. Many are
 * empty, and nothing tells them from a new disk: so a link leads away only to a folder that its user chose for results.
 * @throws NS_E_USAGE where it leads to a hidden or obeyed folder, or away to one that is not for results
 */
export async function checkResultFolder(dir: string): Promise<void> {
  await checkStartOf(dir)
  const place = await realPlace(resolve(dir))
  const refusal = (what: string): NightshiftError =>
    new NightshiftError('NS_E_USAGE', `${dir} leads to ${what}`, { remedy: 'name that folder itself, if you mean it' })
  if (await hidesByLink(dir, place)) throw refusal(`the hidden folder ${place}`)
  const there = existingPart(resolve(dir))
  if (await isLedAway(there, await realpath(there))) throw refusal(`${place} by way of another user's folder or link`)
  // also a new or empty folder there, which Python would take for a package
  if ((await folderAround(dir, place)) !== place && (await (await obeyedIn(dir))('file')))
    throw refusal(`${place}, whose files other programs may obey`)
  if (!(await leavesByLink(dir))) return
  const chosen = await chosenForResults(place)
  // it gets no folder that a result in the chosen one could not have
  if (chosen === place || (chosen !== undefined && !(await isObeyedFolder(chosen, place)))) return
  if (!(await isEmpty(there))) throw refusal(`${place}, among other files`)
  await checkOwner(there)
  if (!(await saysYes(`${dir} leads to ${place} by a link. Did you make it, for results?`)))
    throw refusal(`${place}, which has had no result yet`)
  await markForResults(there)
}

async function isObeyedFolder(above: string, folder: string): Promise<boolean> {
  const isObeyedThere = await obeyedIn(above)
  return await isObeyedThere(join(relative(above, folder), 'file'))
}

/**
 * The same for a folder that gets other files of strangers than the output of a job: logs, chunks, a receipt.
 * @throws as `checkResultFolder`
 */
export async function claimResultFolder(dir: string): Promise<void> {
  await checkResultFolder(dir)
  // or the next call would find it full of other things
  if (await leavesByLink(dir)) await markForResults(await folderBelow(dir, '.'))
}

/**
 * Makes a folder below another, and returns its path. Links there may have come with the folder of a stranger, and what
 * an app writes must not leave by them.
 * @throws NS_E_PATH_UNSAFE
 */
export async function folderBelow(dir: string, path: string): Promise<string> {
  const folder = withoutWayUp(join(dir, path))
  if (await leadsOut(dir, folder))
    throw new NightshiftError('NS_E_PATH_UNSAFE', `${folder} leads out of ${dir} by a link`, {
      remedy: 'remove the link, or choose another folder'
    })
  await makeFolders(folder)
  // not earlier, or another user could make it meanwhile
  await checkOwner(folder)
  return folder
}

async function leadsOut(dir: string, folder: string): Promise<boolean> {
  return !folderContains(await realPlace(resolve(dir)), await realPlace(resolve(folder)))
}

/**
 * Where a path really leads: the part of it that exists tells.
 * @throws NS_E_PATH_UNSAFE for a link to nothing, which may lead anywhere once a result has made a folder on its way
 */
async function realPlace(path: string): Promise<string> {
  return await realpath(path).catch(async () => {
    const place = join(await realPlace(dirname(path)), basename(path))
    const mayBeLink = await lstat(place).then(
      info => info.isSymbolicLink(),
      // by links the system gets to places that no path is short enough to name
      (error: NodeJS.ErrnoException) => error.code === 'ENAMETOOLONG'
    )
    if (!mayBeLink) return place
    throw new NightshiftError('NS_E_PATH_UNSAFE', `${path} is a link to nothing, or too long`, {
      remedy: 'remove the link, or choose another folder'
    })
  })
}

/** Where a file of a result goes; its folder is made. */
export async function placeBelow(dir: string, path: string): Promise<string> {
  const checked = checkRelativePath(path)
  return join(await folderBelow(dir, dirname(checked)), basename(checked))
}

/** Where systems find programs in a home: some at every command, others when its user logs in. */
const PROGRAMS_AT_HOME = /^(bin|Library|AppData)[/\\]/i
/** Python and Node load what they find in such folders, some of it at every start. */
const LIBRARIES = /(^|[/\\])(site-packages|__pycache__|node_modules)[/\\]/i

/** Tells files that other programs would obey in this folder without being asked. */
export async function obeyedIn(folder: string): Promise<(path: string) => Promise<boolean>> {
  const [home, place] = [await realPlace(homedir()), await realPlace(resolve(folder))]
  const named = (process.env['PATH'] ?? '').split(delimiter).filter(isAbsolute)
  const searched = await Promise.all(named.map(async path => anySpelling(await realPlace(path).catch(() => path))))
  // its own name may be a link into such a place, which its user has not seen
  const top = await folderAround(folder, place)
  const isObeyedByUs = await obeyedByNightshift(place, top)
  return async given => {
    // a link may lead to such a place under a plain name
    const parent = await realPlace(join(place, dirname(given)))
    const paths = [given, relative(top, join(parent, basename(given)))].map(anySpelling)
    return (
      paths.some(path => isObeyed(path) || LIBRARIES.test(path) || (place === home && PROGRAMS_AT_HOME.test(path))) ||
      searched.includes(anySpelling(parent)) ||
      (await isObeyedByUs(join(parent, basename(given)))) ||
      // an environment of Python joins the PATH when its user activates it
      (anySpelling(basename(parent)) === 'BIN' && existsSync(join(parent, 'activate')))
    )
  }
}

/** A stranger may have made the result. */
async function checkObeyed(dir: string, files: readonly FileRef[], earlier: ReadonlySet<string>): Promise<void> {
  const isObeyedHere = await obeyedIn(dir)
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
  const total = files.reduce((sum, { size }) => sum + size, 0)
  await withByteProgress(`fetching ${what}`, total, async counter => {
    for (const file of files) {
      const place = await placeBelow(dir, file.path)
      await withHeldFolder(place, async target => {
        const whole = await downloadBeside(client, file, target, counter, signal)
        if (whole === undefined) return
        // a coordinator can name thousands of likely files, and hold any back until the user has written one
        if (![undefined, times.get(file.path)].includes(await modifiedMsOf(target))) await setAside(place)
        const time = await modifiedMsOf(whole)
        await rename(whole, target)
        times.set(file.path, time)
      })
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
  counter: ByteCounter,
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
async function setOwnFilesAside(dir: string, files: readonly FileRef[], earlier: ReadonlySet<string>): Promise<void> {
  let isRenamed = false
  for (const file of files) {
    const full = await placeBelow(dir, file.path)
    const there = await stat(full).catch(() => undefined)
    if (there?.isFile() !== true || earlier.has(file.path) || (await fileSha256(full)) === file.sha256) continue
    await setAside(full)
    isRenamed = true
  }
  // the result may have one of the new names too
  if (isRenamed) await setOwnFilesAside(dir, files, earlier)
}

/** Renames a file of the user that stands in the way, and says so. */
export async function setAside(file: string): Promise<void> {
  const name = await freeName(file)
  await withHeldFolder(file, async held => await rename(held, join(dirname(held), basename(name))))
  say(`warning: ${file} was not a result of a job, or was changed: it is ${name} now`)
}

/** A name beside a file that no other has. */
export async function freeName(file: string): Promise<string> {
  for (let i = 1; ; i++) {
    const name = `${file}.old${i === 1 ? '' : `-${i}`}`
    if ((await stat(name).catch(() => undefined)) === undefined) return name
  }
}

/** Removes what the result before left, unless it was changed since or belongs to the new one. Returns how many. */
async function removeEarlier(dir: string, files: readonly FileRef[]): Promise<number> {
  const kept = new Set(files.map(({ path }) => path))
  let removed = 0
  for (const path of (await earlierFiles(dir)).keys()) {
    const full = join(dir, checkRelativePath(path))
    if (kept.has(path) || (await leadsOut(dir, dirname(full)))) continue
    await withHeldFolder(full, removeFile)
    removed++
    // only empty folders can be removed this way
    for (let folder = posix.dirname(path); folder !== '.'; folder = posix.dirname(folder))
      await withHeldFolder(join(dir, folder), rmdir).catch(() => undefined)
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
