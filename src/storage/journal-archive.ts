import { hash as digest } from 'node:crypto'
import { mkdir, readdir, readFile, rename, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { JournalArchive } from '../model/services.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { removeFile } from '../fs/remove-tree.ts'

const NAME = /^journal-(\d{15})\.ndjson$/
/** Largest file read, bytes: far above the size of any piece of the journal. */
const MOST_BYTES = 256 * 1024 * 1024

/** An archive is kept in two folders, so that damage in one can be repaired from the other. */
type ArchiveFolders = readonly [string, string]

export function archiveFolders(dataDir: string): ArchiveFolders {
  return [join(dataDir, 'archive'), join(dataDir, 'mirror', 'archive')]
}

/**
 * Opens the archive of a journal. Each file ends with a line that has the number and SHA-256 of the lines before it.
 * Files that are missing in one of the two folders are copied from the other.
 */
export async function openJournalArchive(
  folders: ArchiveFolders,
  log: (message: string) => void
): Promise<JournalArchive> {
  for (const folder of folders) {
    await mkdir(folder, { recursive: true, mode: 0o700 })
    for (const name of await readdir(folder)) if (name.endsWith('.new')) await removeFile(join(folder, name))
  }
  const missing = [...(await namesIn(folders))].flatMap(([name, there]) => (there.length < folders.length ? name : []))
  const copied = await replaceDamaged(folders, missing, log)
  if (copied > 0)
    log(`${copied} files of the archive were missing in one of its folders and were copied from the other`)
  return { ...readJournalArchive(folders), append: async (first, lines) => await append(folders, first, lines) }
}

/** The archive as it is, for reading only. */
export function readJournalArchive(folders: ArchiveFolders): Pick<JournalArchive, 'pieces'> {
  return { pieces: (from, options) => pieces(folders, from, options?.reverse === true) }
}

async function append(folders: ArchiveFolders, first: number, lines: readonly string[]): Promise<void> {
  const name = nameOf(first)
  const body = lines.map(line => `${line}\n`).join('')
  const text = `${body}${JSON.stringify({ end: lines.length, sha256: digest('sha256', body) })}\n`
  for (const folder of folders) {
    // later files come from a ledger that was replaced by an older copy of itself
    for (const other of await archived(folder))
      if (other > name) await rename(join(folder, other), join(folder, `${other}.superseded`))
    await replaceFile(join(folder, name), text)
  }
}

async function* pieces(folders: ArchiveFolders, from: number, reverse: boolean): AsyncGenerator<readonly string[]> {
  const names = [...(await namesIn(folders)).keys()].sort()
  const begin = names.findLastIndex(name => name <= nameOf(from))
  const wanted = names.slice(Math.max(0, begin))
  for (const name of reverse ? wanted.reverse() : wanted) yield await wholeCopy(folders, name)
}

async function wholeCopy(folders: ArchiveFolders, name: string): Promise<readonly string[]> {
  const damages: string[] = []
  for (const folder of folders) {
    try {
      return await linesOf(join(folder, name))
    } catch (error) {
      damages.push(errorMessage(error))
    }
  }
  throw new NightshiftError(
    'NS_E_DATA_CORRUPT',
    `no copy of the archive file ${name} is whole: ${damages.join('; ')}`,
    { remedy: 'put the file back from a backup; balances do not depend on it' }
  )
}

/** The lines of a file. Throws when its SHA-256 is wrong. */
async function linesOf(path: string): Promise<readonly string[]> {
  const { size } = await stat(path)
  if (size > MOST_BYTES) throw new Error(`${path} has ${size} bytes, ${MOST_BYTES} are allowed`)
  const text = await readFile(path, 'utf8')
  const begin = text.lastIndexOf('\n', text.length - 2) + 1
  const body = text.slice(0, begin)
  const lines = body === '' ? [] : body.slice(0, -1).split('\n')
  if (text.slice(begin) !== `${JSON.stringify({ end: lines.length, sha256: digest('sha256', body) })}\n`)
    throw new Error(`${path} is not what was written`)
  return lines
}

async function isWhole(path: string): Promise<boolean> {
  return await linesOf(path).then(
    () => true,
    () => false
  )
}

/** Lists the damaged files of an archive and changes nothing. */
export async function checkArchive(
  folders: ArchiveFolders
): Promise<{ readonly files: number; readonly damages: readonly string[] }> {
  const damages: string[] = []
  const names = await namesIn(folders)
  for (const name of names.keys()) {
    for (const folder of folders)
      await linesOf(join(folder, name)).catch((error: unknown) => damages.push(errorMessage(error)))
  }
  return { files: names.size, damages }
}

/**
 * Replaces damaged or missing files by the whole copy in the other folder, and keeps damaged ones under another name.
 * Returns the number of files it replaced.
 */
export async function repairArchive(folders: ArchiveFolders, log: (message: string) => void): Promise<number> {
  return await replaceDamaged(folders, [...(await namesIn(folders)).keys()], log)
}

async function replaceDamaged(
  folders: ArchiveFolders,
  names: readonly string[],
  log: (message: string) => void
): Promise<number> {
  let replaced = 0
  for (const name of names) {
    const whole: string[] = []
    for (const folder of folders) if (await isWhole(join(folder, name))) whole.push(folder)
    const [from] = whole
    if (from === undefined) log(`no copy of the archive file ${name} is whole: put it back from a backup`)
    for (const folder of folders) {
      if (from === undefined || whole.includes(folder)) continue
      await rename(join(folder, name), join(folder, `${name}.damaged`)).catch(ignoreMissing)
      await mkdir(folder, { recursive: true, mode: 0o700 })
      await replaceFile(join(folder, name), await readFile(join(from, name)))
      replaced++
    }
  }
  return replaced
}

/** All file names, each with the folders that have it. */
async function namesIn(folders: ArchiveFolders): Promise<ReadonlyMap<string, readonly string[]>> {
  const found = new Map<string, string[]>()
  for (const folder of folders) {
    for (const name of await archived(folder)) found.set(name, [...(found.get(name) ?? []), folder])
  }
  return found
}

async function archived(folder: string): Promise<readonly string[]> {
  const names = await readdir(folder).catch((error: unknown) => {
    ignoreMissing(error)
    return []
  })
  return names.filter(name => NAME.test(name)).sort()
}

function ignoreMissing(error: unknown): void {
  if ((error as { code?: string }).code !== 'ENOENT') throw error
}

function nameOf(first: number): string {
  return `journal-${String(first).padStart(15, '0')}.ndjson`
}
