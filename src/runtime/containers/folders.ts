import { join } from 'node:path'

/** In the data folder of a node: all that belongs to containers. */
export const SCRATCH_FOLDER = 'containers'
/** In the scratch folder: unpacked images. */
export const IMAGES_FOLDER = 'unpacked'
/** In the scratch folder: where containers write. */
export const RESULTS_FOLDER = 'results'
/** In the scratch folder: the persistent caches of container and host apps. */
export const USER_CACHES_FOLDER = 'user-caches'

/**
 * What a walk through a node's files has to leave out. A file of an image would count with each of its names, which may
 * be millions, and an app could make the walk fail or never end. All are counted on their own.
 */
export function untrustedFolders(dataDir: string): readonly string[] {
  return [IMAGES_FOLDER, RESULTS_FOLDER, USER_CACHES_FOLDER].map(name => join(dataDir, SCRATCH_FOLDER, name))
}
