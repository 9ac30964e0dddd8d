import { lstatSync, realpathSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import { nearestExistingPath } from './directory-files.ts'
import { isSharedDirectory } from './ownership.ts'

/**
 * Guards a long-lived directory: once it is removed from a place like /tmp, any user can recreate it.
 * @returns a check that gives an error message if any owner along the path has changed
 */
export function ownerChangeCheck(dir: string): () => string | undefined {
  // Skip /, which cannot be removed. Any other ancestor may become writable later.
  const ancestors = ancestorsOf(dir).filter(at => at !== dirname(at))
  const owners = (): string => ancestors.map(ownerOf).join()
  const first = owners()
  return () => (owners() === first ? undefined : `${dir} was removed: start the node again`)
}

/**
 * `ownerChangeCheck` for data that is accessed without a database write. The directory need not exist yet.
 * @returns a getter for the path, which throws NS_E_PATH_UNSAFE once another user may control it
 */
export function ownerGuardedPath(dir: string): () => string {
  // Only entries of shared directories can be squatted, so other paths cost nothing.
  const checks = ancestorsOf(nearestExistingPath(resolve(dir)))
    .filter(at => isSharedDirectory(dirname(at)))
    .map(ownerChangeCheck)
  return () => {
    if (checks.every(check => check() === undefined)) return dir
    throw new NightshiftError('NS_E_PATH_UNSAFE', 'the directory for data was removed', { remedy: 'start again' })
  }
}

function ancestorsOf(dir: string): readonly string[] {
  const ancestors = new Set([resolve(dir), realpathSync(dir)])
  for (const at of ancestors) ancestors.add(dirname(at))
  return [...ancestors]
}

function ownerOf(path: string): number | undefined {
  try {
    return lstatSync(path).uid
  } catch {
    return undefined
  }
}
