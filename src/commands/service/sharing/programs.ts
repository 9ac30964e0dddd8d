// Finds what a job's programs consist of, so that another machine can run them with only the project shared.
import { basename, delimiter, dirname, isAbsolute, join, resolve } from 'node:path'
import { tryLstat, tryRealpath } from '../../../fs/entries.ts'
import { isEnvironment } from '../../../fs/project.ts'
import type { CommandJobSpec } from '../../../model/command.ts'
import { tryReadText } from '../../../util/try-read.ts'
import { realLocation } from '../../../fs/rooted-dir.ts'
import { listNamesIfReadable, readTarget } from '../../shared/tree.ts'

/** Each lists directories that programs load code from. */
const SEARCH_PATHS = [
  ...['PYTHONPATH', 'PYTHONHOME', 'LD_LIBRARY_PATH', 'LOCPATH', 'PERL5LIB', 'NODE_PATH', 'CLASSPATH', 'JAVA_HOME'],
  ...['R_LIBS', 'R_LIBS_USER', 'GEM_HOME', 'GEM_PATH']
]
/** Beside a `bin`: the rest of an installation. `versions` and `installs` are those of pyenv, rbenv and asdf. */
const INSTALLED_BESIDE = ['lib', 'lib64', 'libexec', 'include', 'share', 'versions', 'installs']
const PROJECT_ENVIRONMENTS = ['.venv', 'venv']
/** Their symlinks stay within the system's directories, and are many. */
const OF_DISTRIBUTION = /^(\/usr)?\/s?bin$/

/** The directories on PATH and what belongs to their programs, the job's Python, and where it finds its modules. */
export function programPaths({ cwd, env, python, persistent }: CommandJobSpec, home: string): string[] {
  const listed = (name: string): string[] => (env[name] ?? '').split(delimiter).filter(path => isAbsolute(path))
  const interpreters = [python?.executable ?? [], persistent?.argv[0] ?? []].flat().filter(path => isAbsolute(path))
  const projects = PROJECT_ENVIRONMENTS.map(name => join(cwd, name)).filter(isEnvironment)
  const bins = [...listed('PATH'), ...interpreters.map(dirname), ...projects.map(path => join(path, 'bin'))]
  const userBase = env['PYTHONUSERBASE'] ?? join(home, '.local')
  const paths = [...bins.flatMap(bin => installationOf(bin, home)), ...SEARCH_PATHS.flatMap(listed)]
  return [...new Set([...paths, join(userBase, 'lib'), ...editableSources(userBase)])]
}

/** With what its symlinks lead to, as for a venv's Python or a tool of pipx. */
export function installationOf(bin: string, home: string): string[] {
  if (OF_DISTRIBUTION.test(bin)) return []
  const targets = listNamesIfReadable(bin).flatMap(name => targetsOf(join(bin, name)))
  const otherBins = new Set(targets.map(dirname).filter(directory => basename(directory) === 'bin'))
  return [bin, ...targets, ...[bin, ...otherBins].flatMap(directory => around(dirname(directory), home))]
}

/** Each step of a chain of symlinks as it is spelled, since another machine has to follow all of them. */
function targetsOf(path: string): string[] {
  const isSound = tryLstat(path)?.isSymbolicLink() === true && tryRealpath(path) !== undefined
  if (!isSound) return []
  const target = resolve(realLocation(dirname(path)), readTarget(path))
  return [target, ...targetsOf(target)]
}

function around(prefix: string, home: string): string[] {
  if (isEnvironment(prefix)) return [prefix, ...editableSources(prefix)]
  // In the home directory, `share` holds the user's data.
  const isPersonal = prefix === home || prefix === join(home, '.local')
  return INSTALLED_BESIDE.filter(name => !(isPersonal && name === 'share')).map(name => join(prefix, name))
}

/** The directories that `pip install -e` has added to a Python installation. */
function editableSources(prefix: string): string[] {
  const lib = join(prefix, 'lib')
  const sites = listNamesIfReadable(lib).flatMap(name => (/^python/.test(name) ? join(lib, name, 'site-packages') : []))
  return sites.flatMap(site =>
    listNamesIfReadable(site).flatMap(name => {
      if (name.endsWith('.pth')) return tryReadText(join(site, name))?.match(/^\/.*/gm) ?? []
      const isFinder = /^__editable__.*finder\.py$/.test(name)
      return (isFinder && tryReadText(join(site, name))?.match(/(?<=: ')\/[^']*/g)) || []
    })
  )
}
