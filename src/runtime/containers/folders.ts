import { join } from 'node:path'

/** Container scratch directory, relative to the node's data directory. */
export const SCRATCH_FOLDER = 'containers'
/** Unpacked images, relative to the scratch directory. */
export const IMAGES_FOLDER = 'unpacked'
/** Container output, relative to the scratch directory. */
export const RESULTS_FOLDER = 'results'
/** Persistent caches of container and host apps, relative to the scratch directory. */
export const USER_CACHES_FOLDER = 'user-caches'

/**
 * Directories that a disk usage scan must skip; they are accounted for separately. An image file may have millions of
 * hard links, and an app could make the scan fail or never finish.
 */
export function untrustedFolders(dataDir: string): readonly string[] {
  return [IMAGES_FOLDER, RESULTS_FOLDER, USER_CACHES_FOLDER].map(name => join(dataDir, SCRATCH_FOLDER, name))
}
