import { existsSync } from 'node:fs'
import { homedir } from 'node:os'
import { basename, delimiter, dirname, isAbsolute, join, relative } from 'node:path'
import { realLocation, RootedDir } from '../fs/rooted-dir.ts'
import { anySpelling, isObeyed } from '../model/paths.ts'
import { obeyedByNightshift } from './trusted-folders.ts'

/** Where systems look for programs in a home directory. */
const PROGRAMS_AT_HOME = /^(bin|Library|AppData)[/\\]/i
const LIBRARIES = /(^|[/\\])(site-packages|__pycache__|node_modules)[/\\]/i

/** Tells the paths below a directory that other programs load unasked. Untrusted results must not create them. */
export async function autoLoadedIn(directory: string): Promise<(path: string) => Promise<boolean>> {
  const root = new RootedDir(directory)
  const isHome = root.path === new RootedDir(homedir()).path
  const searched = (process.env['PATH'] ?? '').split(delimiter).filter(isAbsolute).map(realLocation).map(anySpelling)
  const isOfNightshift = await obeyedByNightshift(root.path)
  return async given => {
    // A symlink may lead there under a plain name.
    const located = root.confine(given, { trustsSymlinks: true })
    const parent = dirname(located)
    const paths = [given, relative(root.path, located)].map(anySpelling)
    return (
      paths.some(path => isObeyed(path) || LIBRARIES.test(path) || (isHome && PROGRAMS_AT_HOME.test(path))) ||
      searched.includes(anySpelling(parent)) ||
      (await isOfNightshift(located)) ||
      // A venv joins the PATH when it is activated.
      (anySpelling(basename(parent)) === 'BIN' && existsSync(join(parent, 'activate')))
    )
  }
}
