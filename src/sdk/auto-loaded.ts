import { relative } from 'node:path'
import { RootedDir } from '../fs/rooted-dir.ts'
import { foldPathSpelling, isAutoLoadedPath } from '../model/paths.ts'
import { protectedFileMatcher } from './approval/protected-files.ts'

/** Matches what untrusted results must not create: dotfiles, option-like names, state and approved build files. */
export async function autoLoadedIn(directory: string): Promise<(path: string) => Promise<boolean>> {
  const root = new RootedDir(directory)
  const isProtected = await protectedFileMatcher(root.path)
  return async given => {
    // A symlink with a harmless name may point to such a file.
    const located = root.confine(given, { trustsSymlinks: true })
    const paths = [given, relative(root.path, located)].map(foldPathSpelling)
    return paths.some(isAutoLoadedPath) || (await isProtected(located))
  }
}
