// Copies the Node that runs this script, so that it works on other Linux machines.
import { spawnSync } from 'node:child_process'
import { cpSync, existsSync, readdirSync, readFileSync, realpathSync } from 'node:fs'
import { join, relative, resolve } from 'node:path'

/** The libraries that every distribution has. */
const BASE_LIBRARY = /^(lib(c|m|dl|rt|pthread|gcc_s|stdc\+\+|atomic)\.|.*ld-linux)/
const LICENSES = ['LICENSE', 'share/doc/node/LICENSE', 'share/doc/nodejs/LICENSE', 'share/doc/nodejs/copyright']

const prefix = resolve(process.execPath, '../..')
const condaRecords = join(prefix, 'conda-meta')
const isConda = existsSync(condaRecords)

/**
 * The libraries that must go with Node, relative to its installation. Node from nodejs.org has none, and conda's finds
 * its own by a relative RPATH. A distribution's Node is refused, which ends the process.
 * @returns {string[]}
 */
export function nodeLibraries() {
  const { stdout } = spawnSync('ldd', [process.execPath], { encoding: 'utf8' })
  const loaded = [...(stdout ?? '').matchAll(/(\S+) => (\S+)/g)].map(([, name, path]) => ({ name, path }))
  const own = loaded.filter(({ path }) => isConda && path.startsWith(`${prefix}/`))
  const missing = loaded.filter(library => !own.includes(library) && !BASE_LIBRARY.test(library.name))
  if (process.platform === 'linux' && missing.length === 0) return own.map(({ path }) => relative(prefix, path))
  const needed = missing.map(({ name }) => name).join(', ') || process.platform
  console.error(`A bundle needs a Node for Linux from nodejs.org or conda-forge. This one needs ${needed}.`)
  process.exit(1)
}

/**
 * @param {string} dir
 * @param {string[]} libraries
 */
export function copyNode(dir, libraries) {
  cpSync(process.execPath, join(dir, 'bin/node'))
  for (const path of libraries) cpSync(realpathSync(join(prefix, path)), join(dir, path))
  if (isConda) {
    copyCondaLicenses(dir, ['bin/node', ...libraries])
    return
  }
  const license = LICENSES.map(path => join(prefix, path)).find(path => existsSync(path))
  if (license === undefined)
    console.error("Node's LICENSE was not found beside it: add it before you publish the bundle")
  else cpSync(license, join(dir, 'LICENSE'))
}

/**
 * Copies the licence texts and the description of each package that owns one of the files.
 * @param {string} dir
 * @param {string[]} copied
 */
function copyCondaLicenses(dir, copied) {
  for (const record of readdirSync(condaRecords).filter(name => name.endsWith('.json'))) {
    const { name, files, link } = JSON.parse(readFileSync(join(condaRecords, record), 'utf8'))
    if (!copied.some(path => files.includes(path))) continue
    const target = join(dir, 'licenses', name)
    // It names the version and the licence. If the package cache was emptied, this fails, and no text goes missing.
    cpSync(join(link.source, 'info/index.json'), join(target, 'index.json'))
    for (const texts of ['info/licenses', 'share/licenses'].map(path => join(link.source, path)))
      if (existsSync(texts)) cpSync(texts, target, { recursive: true })
  }
}
