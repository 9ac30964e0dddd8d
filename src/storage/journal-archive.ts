import { hash as digest } from 'node:crypto'
import { mkdir, readdir, readFile, rename, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { JournalArchive } from '../model/services.ts'
import { replaceFile } from '../fs/replace-file.ts'
import { removeFile } from '../fs/remove-tree.ts'
import { ignoreMissing } from '../util/fallible.ts'

const NAME = /^journal-(\d{15})\.ndjson$/
/** Far above the size of any journal segment. */
const MAX_FILE_BYTES = 256 * 1024 * 1024

/** The archive is stored twice, so that either copy can repair the other. */
type ArchiveDirs = readonly [string, string]

export function archiveDirs(dataDir: string): ArchiveDirs {
  return [join(dataDir, 'archive'), join(dataDir, 'mirror', 'archive')]
}

/**
 * Opens the journal archive, copying files that are missing from one directory from the other. Each file ends with a
 * trailer holding the count and SHA-256 of its lines.
 */
export async function openJournalArchive(dirs: ArchiveDirs, log: (message: string) => void): Promise<JournalArchive> {
  for (const dir of dirs) {
    await mkdir(dir, { recursive: true, mode: 0o700 })
    for (const name of await readdir(dir)) if (name.endsWith('.new')) await removeFile(join(dir, name))
  }
  const missing = [...(await namesIn(dirs))].flatMap(([name, there]) => (there.length < dirs.length ? name : []))
  const copied = await replaceDamaged(dirs, missing, log)
  if (copied > 0)
    log(`${copied} files of the archive were missing in one of its directories and were copied from the other`)
  return { ...readJournalArchive(dirs), append: async (first, lines) => await append(dirs, first, lines) }
}

/** Read-only access, without repair. */
export function readJournalArchive(dirs: ArchiveDirs): Pick<JournalArchive, 'pieces'> {
  return { pieces: (from, options) => pieces(dirs, from, options?.reverse === true) }
}

async function append(dirs: ArchiveDirs, first: number, lines: readonly string[]): Promise<void> {
  const name = nameOf(first)
  const body = lines.map(line => `${line}\n`).join('')
  const text = `${body}${JSON.stringify({ end: lines.length, sha256: digest('sha256', body) })}\n`
  for (const dir of dirs) {
    // later files exist only if the ledger was restored from an older backup
    for (const other of await archived(dir))
      if (other > name) await rename(join(dir, other), join(dir, `${other}.superseded`))
    await replaceFile(join(dir, name), text)
  }
}

async function* pieces(dirs: ArchiveDirs, from: number, reverse: boolean): AsyncGenerator<readonly string[]> {
  const names = [...(await namesIn(dirs)).keys()].sort()
  const begin = names.findLastIndex(name => name <= nameOf(from))
  const wanted = names.slice(Math.max(0, begin))
  for (const name of reverse ? wanted.reverse() : wanted) yield await readIntactCopy(dirs, name)
}

async function readIntactCopy(dirs: ArchiveDirs, name: string): Promise<readonly string[]> {
  const damages: string[] = []
  for (const dir of dirs) {
    try {
      return await linesOf(join(dir, name))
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
  if (size > MAX_FILE_BYTES) throw new Error(`${path} has ${size} bytes, ${MAX_FILE_BYTES} are allowed`)
  const text = await readFile(path, 'utf8')
  const begin = text.lastIndexOf('\n', text.length - 2) + 1
  const body = text.slice(0, begin)
  const lines = body === '' ? [] : body.slice(0, -1).split('\n')
  if (text.slice(begin) !== `${JSON.stringify({ end: lines.length, sha256: digest('sha256', body) })}\n`)
    throw new Error(`${path} fails its checksum`)
  return lines
}

async function isIntact(path: string): Promise<boolean> {
  return await linesOf(path).then(
    () => true,
    () => false
  )
}

/** Lists corrupt archive files. Read-only. */
export async function checkArchive(
  dirs: ArchiveDirs
): Promise<{ readonly files: number; readonly damages: readonly string[] }> {
  const damages: string[] = []
  const names = await namesIn(dirs)
  for (const name of names.keys()) {
    for (const dir of dirs) await linesOf(join(dir, name)).catch((error: unknown) => damages.push(errorMessage(error)))
  }
  return { files: names.size, damages }
}

/** Restores corrupt or missing files from the other copy, renaming corrupt ones aside. Returns the number restored. */
export async function repairArchive(dirs: ArchiveDirs, log: (message: string) => void): Promise<number> {
  return await replaceDamaged(dirs, [...(await namesIn(dirs)).keys()], log)
}

async function replaceDamaged(
  dirs: ArchiveDirs,
  names: readonly string[],
  log: (message: string) => void
): Promise<number> {
  let replaced = 0
  for (const name of names) {
    const intact: string[] = []
    for (const dir of dirs) if (await isIntact(join(dir, name))) intact.push(dir)
    const [from] = intact
    if (from === undefined) log(`no copy of the archive file ${name} is intact: restore it from a backup`)
    for (const dir of dirs) {
      if (from === undefined || intact.includes(dir)) continue
      await rename(join(dir, name), join(dir, `${name}.damaged`)).catch(ignoreMissing)
      await mkdir(dir, { recursive: true, mode: 0o700 })
      await replaceFile(join(dir, name), await readFile(join(from, name)))
      replaced++
    }
  }
  return replaced
}

/** Maps each file name to the directories that contain it. */
async function namesIn(dirs: ArchiveDirs): Promise<ReadonlyMap<string, readonly string[]>> {
  const found = new Map<string, string[]>()
  for (const dir of dirs) {
    for (const name of await archived(dir)) found.set(name, [...(found.get(name) ?? []), dir])
  }
  return found
}

async function archived(dir: string): Promise<readonly string[]> {
  const names = (await readdir(dir).catch(ignoreMissing)) ?? []
  return names.filter(name => NAME.test(name)).sort()
}

function nameOf(first: number): string {
  return `journal-${String(first).padStart(15, '0')}.ndjson`
}
