import { execFile } from 'node:child_process'
import { createHash } from 'node:crypto'
import { readFile, realpath, rename, writeFile } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { type BlockDirectory, readBlock } from './block-directory.ts'
import type { BlockKind } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import { removeTree } from '../../fs/remove-tree.ts'
import { PYTHON_PACKAGES_DIR } from '../../runtime/runner/python-harness.ts'
import { fileText } from '../../fs/read-file.ts'

const run = promisify(execFile)
const PIP_TIMEOUT_MS = 10 * 60_000

/** Manifest stored with the packages, so that later runs need no network and the contents can be audited. */
const RECORD = 'fetched.json'

interface Fetched {
  /** hash of requirements.txt and the Python version */
  readonly for: string
  readonly wheels: readonly { readonly name: string; readonly version: string; readonly sha256: string }[]
}

/**
 * Reads a block directory. For a `python-wasm` block, first vendors its requirements.txt from pip's configured index.
 * @param requireTrust called before pip runs
 * @throws NS_E_PACKAGES if fetching fails, and the errors of `readBlock`
 */
export async function readBlockWithPackages(
  named: string,
  kind: BlockKind | undefined,
  log: (text: string) => void,
  requireTrust: (dir: string) => Promise<void>
): Promise<BlockDirectory> {
  const found = await readBlock(named, kind)
  // trust applies to the directory actually read, which may differ from the given name
  const { dir } = found
  if (found.block.manifest.platform !== 'python-wasm') return found
  const requirements = await firstFile([join(dir, 'requirements.txt'), join(dir, 'app', 'requirements.txt')])
  if (requirements === undefined || !namesPackages(requirements.text)) return found
  const python = pythonVersion()
  const mark = createHash('sha256').update(`${python}\n${requirements.text}`).digest('hex')
  // resolve symlinks first: one through /proc/self may be harmless for us but point anywhere for pip
  const packagesDir = join(await realpath(join(dir, 'app')), PYTHON_PACKAGES_DIR)
  const before = await fileText(join(packagesDir, RECORD)).catch(() => undefined)
  if (before !== undefined && (JSON.parse(before) as Fetched).for === mark) return found
  await requireTrust(dir)
  log(`fetching the packages of ${requirements.path}`)
  const wheels = await install(requirements, packagesDir, python)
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
    .replaceAll(/\\\r?\n/g, ' ')
    .split(/\r?\n/)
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

/** Installs pure-Python wheels only. Note that pip still builds a dependency that a wheel specifies by URL. */
async function install(
  requirements: { readonly path: string; readonly text: string },
  packagesDir: string,
  python: string
): Promise<Fetched['wheels']> {
  const packages = packagesIn(requirements)
  const [fresh, report, list] = [`${packagesDir}.new`, `${packagesDir}.report`, `${packagesDir}.list`]
  const clear = async (): Promise<void> => {
    for (const path of [fresh, report, list]) await removeTree(path)
  }
  // an untrusted directory may contain symlinks with these names
  await clear()
  try {
    await writeFile(list, packages)
    await run(
      'python3',
      [
        ...['-m', 'pip', 'install', '--quiet', '--disable-pip-version-check', '--no-input', '--no-compile'],
        ...['--only-binary=:all:', '--implementation', 'py', '--abi', 'none', '--platform', 'any'],
        ...['--python-version', python, '--target', fresh, '--report', report, '-r', list]
      ],
      // Python would import modules from the current directory
      { cwd: '/', timeout: PIP_TIMEOUT_MS, maxBuffer: 16 * 1024 ** 2 }
    )
    const wheels = wheelsOf(JSON.parse(await readFile(report, 'utf8')) as PipReport)
    await removeTree(packagesDir)
    await rename(fresh, packagesDir)
    return wheels
  } catch (error) {
    throw notFetched(requirements.path, error as Error & { stderr?: string; code?: unknown })
  } finally {
    await clear()
  }
}

interface PipReport {
  readonly install: readonly {
    readonly metadata: { readonly name: string; readonly version: string }
    readonly download_info: { readonly archive_info?: { readonly hashes?: { readonly sha256?: string } } }
  }[]
}

function wheelsOf({ install }: PipReport): Fetched['wheels'] {
  return install
    .map(({ metadata: { name, version }, download_info: { archive_info: archive } }) => ({
      name,
      version,
      sha256: archive?.hashes?.sha256 ?? ''
    }))
    .sort((a, b) => (a.name < b.name ? -1 : 1))
}

function notFetched(requirements: string, error: Error & { stderr?: string; code?: unknown }): NightshiftError {
  const output = error.stderr ?? ''
  const missing = /No matching distribution found for (\S+)/.exec(output)?.[1]
  if (missing !== undefined)
    return new NightshiftError(
      'NS_E_PACKAGES',
      `${missing} of ${requirements} does not exist in plain Python, which is all that python-wasm runs`,
      {
        remedy:
          'set "platform" to "docker" with an image that has it, ' +
          'or to "host" to run with the Python of your own machines'
      }
    )
  const why =
    error.code === 'ENOENT' ? 'there is no python3 with pip here' : (output || error.message).trim().slice(-500)
  return new NightshiftError('NS_E_PACKAGES', `the packages of ${requirements} could not be fetched: ${why}`, {
    remedy:
      'install python3 with pip and check that it can reach its index; ' +
      `or put the packages into app/${PYTHON_PACKAGES_DIR} yourself`
  })
}

/** The version of Python that apps run in, e.g. `3.14`. */
function pythonVersion(): string {
  const lock = createRequire(import.meta.url)('pyodide/pyodide-lock.json') as { info: { python: string } }
  return lock.info.python.split('.').slice(0, 2).join('.')
}
