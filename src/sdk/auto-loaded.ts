import { relative } from 'node:path'
import { RootedDir } from '../fs/rooted-dir.ts'
import { anySpelling, isObeyed } from '../model/paths.ts'
import { obeyedByNightshift } from './approval/protected-files.ts'

/** Matches what untrusted results must not create: dotfiles, option-like names, state and approved build files. */
export async function autoLoadedIn(directory: string): Promise<(path: string) => Promise<boolean>> {
  const root = new RootedDir(directory)
  const isOfNightshift = await obeyedByNightshift(root.path)
  return async given => {
    // A symlink with a harmless name may point to such a file.
    const located = root.confine(given, { trustsSymlinks: true })
    const paths = [given, relative(root.path, located)].map(anySpelling)
    return paths.some(isObeyed) || (await isOfNightshift(located))
  }
}
