import { join } from 'node:path'

/** Container scratch directory, relative to the node's data directory. */
export const CONTAINER_SCRATCH_DIR = 'containers'
/** Unpacked images, relative to the scratch directory. */
export const UNPACKED_IMAGES_DIR = 'unpacked'
/** Container output, relative to the scratch directory. */
export const CONTAINER_RESULTS_DIR = 'results'
/** Persistent caches of container and host apps, relative to the scratch directory. */
export const USER_CACHES_SUBDIR = 'user-caches'

/**
 * Directories that a disk usage scan must skip; they are accounted for separately. An image file may have millions of
 * hard links, and an app could make the scan fail or never finish.
 */
export function untrustedDirs(dataDir: string): readonly string[] {
  return [UNPACKED_IMAGES_DIR, CONTAINER_RESULTS_DIR, USER_CACHES_SUBDIR].map(name =>
    join(dataDir, CONTAINER_SCRATCH_DIR, name)
  )
}
