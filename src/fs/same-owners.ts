import { lstatSync, realpathSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { existingPart } from './folder-files.ts'
import { isSharedDirectory } from './ownership.ts'

/**
 * For a folder that is used for long. Once it is removed from one like /tmp, any user can make theirs under its name.
 * @returns what tells why it must not be used now; undefined while all on its way has the owners that it had
 */
export function lossOf(folder: string): () => string | undefined {
  // all but the root, which cannot be removed: any other may be opened to others later
  const way = wayTo(folder).filter(at => at !== dirname(at))
  const owners = (): string => way.map(ownerOf).join()
  const first = owners()
  return () => (owners() === first ? undefined : `${folder} was removed: start the node again`)
}

/**
 * The same for data that is used without a write to a database. It need not be there yet.
 * @returns what gives its name, and throws NS_E_PATH_UNSAFE once the links of another user may be in it
 */
export function whileOwn(folder: string): () => string {
  // only there can they come in, so elsewhere it costs nothing
  const losses = wayTo(existingPart(resolve(folder)))
    .filter(at => isSharedDirectory(dirname(at)))
    .map(lossOf)
  return () => {
    if (losses.every(loss => loss() === undefined)) return folder
    throw new NightshiftError('NS_E_PATH_UNSAFE', 'the folder for data was removed', { remedy: 'start again' })
  }
}

function wayTo(folder: string): readonly string[] {
  const way = new Set([resolve(folder), realpathSync(folder)])
  for (const at of way) way.add(dirname(at))
  return [...way]
}

function ownerOf(path: string): number | undefined {
  try {
    return lstatSync(path).uid
  } catch {
    return undefined
  }
}
