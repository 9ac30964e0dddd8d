// Copies the Node that runs this program, so that it works on other Linux machines.
import { spawnSync } from 'node:child_process'
import { cpSync, existsSync, readdirSync, readFileSync, realpathSync } from 'node:fs'
import { join, relative, resolve } from 'node:path'
import { NightshiftError } from '../../model/errors.ts'
import { PACKAGE_ROOT } from '../../util/program-files.ts'

/** The libraries that every distribution has. */
const BASE_LIBRARY = /^(lib(c|m|dl|rt|pthread|gcc_s|stdc\+\+)\.|.*ld-linux)/
/** Node from nodejs.org needs it, and a minimal system lacks it. */
const ATOMIC = 'libatomic.so.1'
const ATOMIC_LICENSE = '/usr/share/doc/libatomic1/copyright'
const LICENSES = ['LICENSE', 'share/doc/node/LICENSE', 'share/doc/nodejs/LICENSE', 'share/doc/nodejs/copyright']

const prefix = resolve(process.execPath, '../..')
const condaRecords = join(prefix, 'conda-meta')

/** The directory of the bundle that this program runs from, if it does. */
export function ownBundle(): string | undefined {
  return prefix === resolve(PACKAGE_ROOT, '../node') ? resolve(prefix, '..') : undefined
}

/**
 * The copy finds its libraries by a relative RPATH, which conda's Node has already.
 * @throws NS_E_PLATFORM for a distribution's Node
 */
export function copyNode(dir: string, warn: (text: string) => void): void {
  if (ownBundle() !== undefined) return cpSync(prefix, dir, { recursive: true })
  const { libraries, atomic } = nodeLibraries()
  cpSync(process.execPath, join(dir, 'bin/node'))
  for (const path of libraries) cpSync(realpathSync(join(prefix, path)), join(dir, path))
  if (atomic !== undefined) addAtomic(dir, atomic, warn)
  if (existsSync(condaRecords)) return copyCondaLicenses(dir, ['bin/node', ...libraries])
  const license = LICENSES.map(path => join(prefix, path)).find(path => existsSync(path))
  if (license === undefined) warn("Node's LICENSE was not found beside it: add it before you publish the bundle")
  else cpSync(license, join(dir, 'LICENSE'))
}

/** LD_LIBRARY_PATH would not do: services and sandboxes start Node without it, and users' commands would inherit it. */
function addAtomic(dir: string, path: string, warn: (text: string) => void): void {
  cpSync(realpathSync(path), join(dir, 'lib', ATOMIC))
  const { error, status, stderr } = spawnSync('patchelf', ['--set-rpath', '$ORIGIN/../lib', join(dir, 'bin/node')])
  if (status !== 0)
    throw new NightshiftError(
      'NS_E_PLATFORM',
      `this Node needs ${ATOMIC}, and patchelf could not make it use the bundle's: ${error?.message ?? String(stderr)}`,
      { remedy: 'install patchelf, or run this with a Node from conda-forge' }
    )
  if (existsSync(ATOMIC_LICENSE)) cpSync(realpathSync(ATOMIC_LICENSE), join(dir, 'licenses/libatomic/copyright'))
  else warn(`the licence of ${ATOMIC} was not found: add it before you publish the bundle`)
}

/** What must go with Node: its own libraries, relative to its installation, and the system's libatomic. */
function nodeLibraries(): { readonly libraries: readonly string[]; readonly atomic: string | undefined } {
  const { stdout } = spawnSync('ldd', [process.execPath], { encoding: 'utf8' })
  const loaded = [...(stdout ?? '').matchAll(/(\S+) => (\S+)/g)].map(([, name = '', path = '']) => ({ name, path }))
  const own = loaded.filter(({ path }) => existsSync(condaRecords) && path.startsWith(`${prefix}/`))
  const others = loaded.filter(library => !own.includes(library) && !BASE_LIBRARY.test(library.name))
  const missing = others.filter(({ name }) => name !== ATOMIC)
  if (process.platform === 'linux' && missing.length === 0)
    return { libraries: own.map(({ path }) => relative(prefix, path)), atomic: others[0]?.path }
  const needed = missing.map(({ name }) => name).join(', ') || process.platform
  throw new NightshiftError('NS_E_PLATFORM', `this Node needs ${needed}, which other machines may lack`, {
    remedy: 'run this on Linux, with a Node from nodejs.org or conda-forge'
  })
}

interface CondaRecord {
  readonly name: string
  readonly files: readonly string[]
  readonly link: { readonly source: string }
}

/** Copies the licence texts and the description of each package that owns one of the files. */
function copyCondaLicenses(dir: string, copied: readonly string[]): void {
  for (const record of readdirSync(condaRecords).filter(name => name.endsWith('.json'))) {
    const { name, files, link } = JSON.parse(readFileSync(join(condaRecords, record), 'utf8')) as CondaRecord
    if (!copied.some(path => files.includes(path))) continue
    const target = join(dir, 'licenses', name)
    if (!existsSync(link.source))
      throw new NightshiftError('NS_E_PLATFORM', `the licence of ${name} has left conda's package cache`, {
        remedy: 'install Node again, or use one from nodejs.org'
      })
    for (const texts of ['info/index.json', 'info/licenses', 'share/licenses'].filter(it =>
      existsSync(join(link.source, it))
    ))
      cpSync(join(link.source, texts), join(target, texts), { recursive: true })
  }
}
