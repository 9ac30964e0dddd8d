import { type BigIntStats, realpathSync, statSync } from 'node:fs'
import { access, constants, lstat, readdir, realpath, stat } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { isHidden } from '../model/paths.ts'
import { privateFolders } from '../util/paths.ts'

// An archive can have tar give a second name to any file below the folder in which it is unpacked. Nothing tells where
// the first one is, and people link their data too: so it is looked for where keys are.

/** No key is so large. Files that are lent to a coordinator are, and have a second name in its folder. */
const LARGE_BYTES = 16 * 1024 ** 2
/** Keys lie near the top of a hidden folder. Tools like pnpm keep the files that they link further down. */
const [MOST_LEVELS, MOST_ENTRIES] = [3, 2000]

const idOf = ({ dev, ino }: BigIntStats): string => `${dev}/${ino}`

/**
 * To be called for files that others get, or whose text is added to or written over with theirs.
 * @param mayBeBackup a file may have the same name in another folder, as "cp -al" gives it
 * @throws NS_E_PATH_UNSAFE where one is a hidden file of a folder above it, or one of Nightshift, under another name
 */
export async function checkHardLinks(files: readonly string[], { mayBeBackup = false } = {}): Promise<void> {
  const names = new Map<string, string>()
  // these are not searched: the user has named them
  const around = new Set<string>()
  for (const file of new Set(files)) {
    // at once, as an input can have 100,000 files
    const info = statSync(file, { bigint: true, throwIfNoEntry: false })
    if (info?.isFile() !== true || info.nlink < 2 || info.size >= LARGE_BYTES) continue
    names.set(idOf(info), file)
    for (let at = realpathSync.native(file); !around.has(at); at = dirname(at)) around.add(at)
  }
  if (names.size === 0) return
  for (const start of await placesOfKeys(around))
    for await (const { place, info } of filesNear(start)) {
      const named = names.get(idOf(info))
      if (named === undefined || around.has(await realpath(place))) continue
      if (mayBeBackup && basename(named) === basename(place)) continue
      throw new NightshiftError('NS_E_PATH_UNSAFE', `${named} is ${place} by a hard link`, {
        remedy: 'remove it if it came with an archive; if you mean it, put a copy in its place'
      })
    }
}

async function placesOfKeys(around: ReadonlySet<string>): Promise<readonly string[]> {
  const places = await Promise.all(privateFolders().map(async folder => await realpath(folder).catch(() => folder)))
  for (const folder of new Set([...around].map(place => dirname(place)))) {
    // elsewhere nothing was unpacked
    const names = await access(folder, constants.W_OK)
      .then(async () => await readdir(folder))
      .catch((): string[] => [])
    for (const name of names) if (isHidden(name)) places.push(join(folder, name))
  }
  return places.filter(place => !around.has(place))
}

/** The file of this name, or the first ones below the folder, level by level. */
async function* filesNear(start: string): AsyncGenerator<{ readonly place: string; readonly info: BigIntStats }> {
  const queue = [{ place: start, level: 0 }]
  for (const { place, level } of queue) {
    // many keep their settings elsewhere, with links in the home
    const info = await (level === 0 ? stat : lstat)(place, { bigint: true }).catch(() => undefined)
    if (info?.isFile() === true) yield { place, info }
    if (info?.isDirectory() !== true || level === MOST_LEVELS || queue.length >= MOST_ENTRIES) continue
    const names = await readdir(place).catch((): string[] => [])
    for (const name of names.slice(0, MOST_ENTRIES)) queue.push({ place: join(place, name), level: level + 1 })
  }
}
