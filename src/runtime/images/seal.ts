// Detects damage to an unpacked layer or image. The layers that it came from are no longer there to compare with.
import { createHash } from 'node:crypto'
import { lstat, readdir, readFile, readlink, writeFile } from 'node:fs/promises'
import { createReadStream } from 'node:fs'
import { join } from 'node:path'
import { createSemaphore, mapLimited } from '../../util/limits/semaphore.ts'

const SEAL = 'seal'
const CONCURRENT_READS = 8
/** Smaller files are read in one piece, which takes fewer calls. */
const READ_BYTES = 1024 ** 2
/** Errors that describe the process, and say nothing about the files. */
const INCONCLUSIVE = new Set(['EMFILE', 'ENFILE', 'ENOMEM', 'ABORT_ERR'])

/** Stores in a directory the digest of everything else in it. */
export async function seal(dir: string, signal?: AbortSignal): Promise<void> {
  await writeFile(join(dir, SEAL), await digestOfDirectory(dir, signal, SEAL))
}

/** Reads the whole directory. False if it has changed since it was sealed, or has no seal. */
export async function matchesSeal(dir: string, signal?: AbortSignal): Promise<boolean> {
  try {
    return (await readFile(join(dir, SEAL), 'utf8')) === (await digestOfDirectory(dir, signal, SEAL))
  } catch (error) {
    signal?.throwIfAborted()
    if (INCONCLUSIVE.has((error as NodeJS.ErrnoException).code ?? '')) throw error
    return false
  }
}

async function digestOfDirectory(dir: string, signal: AbortSignal | undefined, except?: string): Promise<string> {
  const entries = (await readdir(dir, { withFileTypes: true })).filter(({ name }) => name !== except)
  const names = (isDirectory: boolean): string[] =>
    entries.flatMap(entry => (entry.isDirectory() === isDirectory ? entry.name : [])).sort()
  const hash = createHash('sha256')
  const describe = async (name: string): Promise<string> => `${name}\0${await digestOfFile(join(dir, name), signal)}\0`
  for (const line of await mapLimited(createSemaphore(CONCURRENT_READS), names(false), describe)) hash.update(line)
  for (const name of names(true)) hash.update(`${name}/\0${await digestOfDirectory(join(dir, name), signal)}\0`)
  return hash.digest('hex')
}

async function digestOfFile(path: string, signal: AbortSignal | undefined): Promise<string> {
  signal?.throwIfAborted()
  const stats = await lstat(path)
  if (stats.isSymbolicLink()) return `-> ${await readlink(path)}`
  if (!stats.isFile()) return 'special'
  const hash = createHash('sha256')
  if (stats.size <= READ_BYTES) hash.update(await readFile(path))
  else
    for await (const bytes of createReadStream(path, { highWaterMark: READ_BYTES, signal }))
      hash.update(bytes as Buffer)
  return `${stats.mode} ${hash.digest('hex')}`
}
