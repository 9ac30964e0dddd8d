import { createHash } from 'node:crypto'
import { realpath, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type BlockDirectory, readBlock } from './block-directory.ts'
import type { BlockKind } from '../../model/block.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { PYTHON_PACKAGES_DIR } from '../../runtime/runner/python-harness.ts'
import { fileText } from '../../fs/read-file.ts'
import { type PyodideDistribution, pyodideDistribution } from './pyodide-distribution.ts'
import { compilePackages } from './python-bytecode.ts'
import { installWheels, type Wheel } from './install-wheels.ts'

/** Manifest stored with the packages, so that later runs need no network and the contents can be audited. */
const RECORD = 'fetched.json'

interface Fetched {
  /** hash of requirements.txt and the Python version */
  readonly for: string
  readonly wheels: readonly Wheel[]
}

/**
 * Reads a block directory. For a `python-wasm` block, first vendors its requirements.txt.
 * @param requireTrust called before pip runs
 * @throws NS_E_PACKAGES if fetching fails, and the errors of `readBlock`
 */
export async function readBlockWithPackages(
  named: string,
  kind: BlockKind | undefined,
  log: (text: string) => void,
  requireTrust: (dir: string) => Promise<void>,
  distribution: () => PyodideDistribution = pyodideDistribution
): Promise<BlockDirectory> {
  const found = await readBlock(named, kind)
  // trust applies to the directory actually read, which may differ from the given name
  const { dir } = found
  if (found.block.manifest.platform !== 'python-wasm') return found
  const requirements = await firstFile([join(dir, 'requirements.txt'), join(dir, 'app', 'requirements.txt')])
  if (requirements === undefined || !namesPackages(requirements.text)) return found
  const pyodide = distribution()
  const mark = createHash('sha256').update(`${pyodide.python}\n${requirements.text}`).digest('hex')
  // resolve symlinks first: one through /proc/self may be harmless for us but point anywhere for pip
  const packagesDir = join(await realpath(join(dir, 'app')), PYTHON_PACKAGES_DIR)
  const before = await fileText(join(packagesDir, RECORD)).catch(() => undefined)
  if (before !== undefined && (JSON.parse(before) as Fetched).for === mark) return found
  await requireTrust(dir)
  log(`fetching the packages of ${requirements.path}`)
  const wanted = { path: requirements.path, text: packagesIn(requirements) }
  const wheels = await installWheels(wanted, packagesDir, pyodide, log)
  log('compiling them, so that tasks start faster')
  const failure = await compilePackages(packagesDir).catch(errorMessage)
  if (failure !== undefined) log(`warning: each task will compile them itself: ${failure}`)
  await writeFile(join(packagesDir, RECORD), JSON.stringify({ for: mark, wheels } satisfies Fetched, undefined, 2))
  return await readBlock(dir, kind)
}

/** Matches per line to avoid ReDoS: a single pattern takes minutes on a file of empty lines. */
function namesPackages(requirements: string): boolean {
  return requirements.split(/[\r\n]+/).some(line => /^\s*[^#\s]/.test(line))
}

async function firstFile(paths: readonly string[]): Promise<{ path: string; text: string } | undefined> {
  for (const path of paths) {
    const text = await fileText(path).catch(() => undefined)
    if (text !== undefined) return { path, text }
  }
  return undefined
}

/** `name[extra] == 1.0; python_version > "3"` */
const PACKAGE = /^[a-z\d][\w.-]*[ \t]*(\[[\w., \t-]*\][ \t]*)?([<>=!~(;][\w.,*+!<>=~ \t()'";-]*)?$/i
const HASH = /[ \t]+--hash=\w+:[\da-f]+/g

/**
 * Sanitizes a possibly untrusted requirements file. A URL, path or option could make pip build a package, which runs
 * arbitrary code.
 * @throws NS_E_PACKAGES for anything but names, versions and hashes
 */
function packagesIn({ path, text }: { readonly path: string; readonly text: string }): string {
  const lines = text
    .replace(/^\uFEFF/, '')
    .replaceAll(/\r\n?/g, '\n')
    .replaceAll('\\\n', ' ')
    .split('\n')
    .map(line => line.replace(/(^|[ \t])#.*$/, '').trim())
  for (const line of lines) {
    const name = line.replaceAll(HASH, '')
    if (name === '' || (PACKAGE.test(name) && !/[ \t]-/.test(name))) continue
    throw new NightshiftError(
      'NS_E_PACKAGES',
      `${path} names ${JSON.stringify(line)}, which is not a package from an index`,
      { remedy: 'write names and versions only, such as "tabulate==0.9.0"; other packages belong in an image' }
    )
  }
  return `${lines.join('\n')}\n`
}
