import { mkdir, readdir, readFile, rename, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { removeTree } from '../../fs/remove-tree.ts'
import { NightshiftError } from '../../model/errors.ts'
import { PYTHON_PACKAGES_DIR } from '../../runtime/runner/python-harness.ts'
import { normalizedName, type PyodideDistribution } from './pyodide-distribution.ts'
import { runFile } from '../../util/run-file.ts'

const PIP_TIMEOUT_MS = 10 * 60_000
const UNSATISFIABLE = /No matching distribution found|ResolutionImpossible/

export interface Wheel {
  readonly name: string
  readonly version: string
  readonly sha256: string
}

type PipError = Error & { stderr?: string; code?: unknown }

/**
 * Replaces `packagesDir` with the wheels that sanitized requirements resolve to. Pyodide's distribution is contacted
 * only if pip's index cannot satisfy them. Note that pip still builds a dependency that a wheel specifies by URL.
 * @throws NS_E_PACKAGES
 */
export async function installWheels(
  requirements: { readonly path: string; readonly text: string },
  packagesDir: string,
  pyodide: PyodideDistribution,
  log: (text: string) => void
): Promise<readonly Wheel[]> {
  const [fresh, report, saved] = [`${packagesDir}.new`, `${packagesDir}.report`, `${packagesDir}.wheels`]
  const [list, links] = [`${packagesDir}.list`, `${packagesDir}.html`]
  const clear = async (): Promise<void> => {
    for (const path of [fresh, report, saved, list, links]) await removeTree(path)
  }
  const download = async (...args: readonly string[]): Promise<readonly string[]> => {
    await removeTree(saved)
    await pip('download', pyodide, ['--dest', saved, '-r', list, ...args])
    return await readdir(saved)
  }
  const downloadWithPyodide = async (): Promise<readonly string[]> => {
    log(`pip's index lacks a wheel for WebAssembly, so adding Pyodide's packages from ${pyodide.url}`)
    await writeFile(links, linksPage(pyodide))
    const added = new Set<string>()
    for (;;) {
      const files = await download('--find-links', links, ...added)
      const missing = missingDependencies(files, pyodide).filter(name => !added.has(name))
      if (missing.length === 0) return files
      for (const name of missing) added.add(name)
    }
  }
  // an untrusted directory may contain symlinks with these names
  await clear()
  try {
    await writeFile(list, requirements.text)
    const files = await download().catch(async (error: unknown) => {
      if (!UNSATISFIABLE.test((error as PipError).stderr ?? '')) throw error
      return await downloadWithPyodide()
    })
    // a step of its own, because "pip install" checks Requires-Python against the Python that runs pip
    const options = ['--no-index', '--no-deps', '--no-compile', '--ignore-requires-python']
    const paths = files.map(file => join(saved, file))
    await mkdir(fresh)
    if (paths.length > 0) await pip('install', pyodide, [...options, '--target', fresh, '--report', report, ...paths])
    const wheels = paths.length === 0 ? [] : wheelsOf(JSON.parse(await readFile(report, 'utf8')) as PipReport)
    await pruneNumpy(join(fresh, 'numpy'))
    await removeTree(packagesDir)
    await rename(fresh, packagesDir)
    return wheels
  } catch (error) {
    throw notFetched(requirements.path, error as PipError)
  } finally {
    await clear()
  }
}

async function pip(command: string, { python, platform }: PyodideDistribution, args: readonly string[]): Promise<void> {
  await runFile(
    'python3',
    [
      ...['-m', 'pip', command, '--quiet', '--disable-pip-version-check', '--no-input', '--only-binary=:all:'],
      ...['--implementation', 'cp', '--abi', `cp${python.replace('.', '')}`],
      ...['--platform', platform, '--python-version', python, ...args]
    ],
    // Python would import modules from the current directory
    { cwd: '/', timeout: PIP_TIMEOUT_MS, maxBuffer: 16 * 1024 ** 2 }
  )
}

/**
 * Removes numpy's tests and type stubs: two thirds of its files, which every task would be sent. Other packages read
 * such files at run time.
 */
async function pruneNumpy(dir: string): Promise<void> {
  for (const path of (await readdir(dir, { recursive: true }).catch(() => [])).sort())
    if (basename(path) === 'tests' || path.endsWith('.pyi')) await removeTree(join(dir, path))
}

/** A page for `--find-links`. pip checks each download against the hash in its link. */
function linksPage({ url, wheels }: PyodideDistribution): string {
  const anchors = [...wheels.values()].map(
    ({ file, sha256 }) => `<a href="${url.replaceAll('"', '%22')}${encodeURIComponent(file)}#sha256=${sha256}"></a>`
  )
  return ['<!DOCTYPE html>', ...anchors].join('\n')
}

/** Packages that the lock file requires for the downloaded wheels, and that pip did not download. */
function missingDependencies(files: readonly string[], { wheels }: PyodideDistribution): string[] {
  const byName = new Map(files.map(file => [normalizedName(file.slice(0, file.indexOf('-'))), file]))
  return [...byName].flatMap(([name, file]) => {
    const locked = wheels.get(name)
    return locked?.file === file ? locked.depends.filter(other => !byName.has(other)) : []
  })
}

interface PipReport {
  readonly install: readonly {
    readonly metadata: { readonly name: string; readonly version: string }
    readonly download_info: { readonly archive_info?: { readonly hashes?: { readonly sha256?: string } } }
  }[]
}

function wheelsOf({ install }: PipReport): readonly Wheel[] {
  return install
    .map(({ metadata: { name, version }, download_info: { archive_info: archive } }) => ({
      name,
      version,
      sha256: archive?.hashes?.sha256 ?? ''
    }))
    .sort((a, b) => (a.name < b.name ? -1 : 1))
}

function notFetched(requirements: string, error: PipError): NightshiftError {
  const output = error.stderr ?? ''
  const missing = /No matching distribution found for (\S+)/.exec(output)?.[1]
  if (missing !== undefined) {
    const versions = /\(from versions: (\d[^)]*)\)/.exec(output)?.[1]?.split(', ').slice(-5).join(', ')
    return new NightshiftError(
      'NS_E_PACKAGES',
      `${missing} of ${requirements} has no wheel for WebAssembly, in pip's index or among Pyodide's packages` +
        (versions === undefined ? '' : `; the newest versions that have one: ${versions}`),
      {
        remedy:
          (versions === undefined ? '' : 'allow one of those versions; or ') +
          'set "platform" to "docker" with an image that has it, ' +
          'or to "host" to run with the Python of your own machines'
      }
    )
  }
  const hasPython = error.code !== 'ENOENT'
  // pip's last error has the cause, after a warning for each try
  const why = hasPython
    ? (output || error.message)
        .split(/^ERROR: /m)
        .at(-1)
        ?.trim()
        .slice(0, 1000)
    : 'there is no python3'
  return new NightshiftError('NS_E_PACKAGES', `the packages of ${requirements} could not be fetched: ${why}`, {
    remedy:
      (hasPython
        ? "check that pip is installed, and reaches its index and Pyodide's (NIGHTSHIFT_PYODIDE_URL names a mirror)"
        : 'install python3 with pip') + `; or put the packages into app/${PYTHON_PACKAGES_DIR} yourself`
  })
}
