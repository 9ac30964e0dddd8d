import { posix } from 'node:path'
import type { FileRef } from '../../model/files.ts'
import { anySpelling, keptName } from '../../model/paths.ts'

/** What a folder has, beside a HEAD, that git takes for a repository. */
const OF_REPOSITORY = /(^|\/)(refs|commondir|\.git)(\/|$)/i

/**
 * Tells the name that a file of this result gets. Another result may bring the rest of a repository, so a HEAD never
 * keeps its name. A head does, where the system tells the two apart.
 */
export function resultNames(files: readonly FileRef[]): (path: string) => string {
  if (process.platform !== 'linux' || files.some(({ path }) => OF_REPOSITORY.test(anySpelling(path)))) return keptName
  return path => (posix.basename(path) === 'HEAD' ? keptName(path) : path)
}
