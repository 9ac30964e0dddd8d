import { hash as digest } from 'node:crypto'
import { mkdir, readdir, readFile, rename, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { JournalArchive } from '../model/services.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { removeFile } from '../fs/remove-tree.ts'

const NAME = /^journal-(\d{15})\.ndjson$/
/** Far above the size of any journal segment. */
const MOST_BYTES = 256 * 1024 * 1024

/** The archive is stored twice, so that either copy can repair the other. */
type ArchiveFolders = readonly [string, string]

export function archiveFolders(dataDir: string): ArchiveFolders {
  return [join(dataDir, 'archive'), join(dataDir, 'mirror', 'archive')]
}

/**
 * Opens the journal archive, copying files that are missing from one directory from the other. Each file ends with a
 * trailer holding the count and SHA-256 of its lines.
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
    log(`${copied} files of the archive were missing in one of its directories and were copied from the other`)
  return { ...readJournalArchive(folders), append: async (first, lines) => await append(folders, first, lines) }
}

/** Read-only access, without repair. */
export function readJournalArchive(folders: ArchiveFolders): Pick<JournalArchive, 'pieces'> {
  return { pieces: (from, options) => pieces(folders, from, options?.reverse === true) }
}

async function append(folders: ArchiveFolders, first: number, lines: readonly string[]): Promise<void> {
  const name = nameOf(first)
  const body = lines.map(line => `${line}\n`).join('')
  const text = `${body}${JSON.stringify({ end: lines.length, sha256: digest('sha256', body) })}\n`
  for (const folder of folders) {
    // later files exist only if the ledger was restored from an older backup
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
    `no copy of the archive file ${name} is intact: ${damages.join('; ')}`,
    { remedy: 'restore the file from a backup; balances do not depend on it' }
  )
}

/** Reads a file's lines. Throws on a checksum mismatch. */
async function linesOf(path: string): Promise<readonly string[]> {
  const { size } = await stat(path)
  if (size > MOST_BYTES) throw new Error(`${path} has ${size} bytes, ${MOST_BYTES} are allowed`)
  const text = await readFile(path, 'utf8')
  const begin = text.lastIndexOf('\n', text.length - 2) + 1
  const body = text.slice(0, begin)
  const lines = body === '' ? [] : body.slice(0, -1).split('\n')
  if (text.slice(begin) !== `${JSON.stringify({ end: lines.length, sha256: digest('sha256', body) })}\n`)
    throw new Error(`${path} fails its checksum`)
  return lines
}

async function isWhole(path: string): Promise<boolean> {
  return await linesOf(path).then(
    () => true,
    () => false
  )
}

/** Lists corrupt archive files. Read-only. */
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

/** Restores corrupt or missing files from the other copy, renaming corrupt ones aside. Returns the number restored. */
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
    if (from === undefined) log(`no copy of the archive file ${name} is intact: restore it from a backup`)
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

/** Maps each file name to the directories that contain it. */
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
