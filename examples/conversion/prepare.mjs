import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'

/** Adds a corrupt file, as real data would have. */
export async function prepare(dir) {
  await writeFile(join(dir, 'input/broken.tiff'), 'II*\0this is no picture')
}
