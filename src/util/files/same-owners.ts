import { lstatSync, realpathSync } from 'node:fs'
import { dirname, resolve } from 'node:path'

/**
 * For a folder that is used for long. Once it is removed from one like /tmp, any user can make theirs under its name.
 * @returns what tells why it must not be used now; undefined while all on its way has the owners that it had
 */
export function lossOf(folder: string): () => string | undefined {
  const way = new Set([resolve(folder), realpathSync(folder)])
  for (const at of way) way.add(dirname(at))
  const owners = (): string => [...way].map(ownerOf).join()
  const first = owners()
  return () => (owners() === first ? undefined : `${folder} was removed: start the node again`)
}

function ownerOf(path: string): number | undefined {
  try {
    return lstatSync(path).uid
  } catch {
    return undefined
  }
}
