import { existsSync } from 'node:fs'
import { cp, mkdir, readdir, rm, symlink } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { builtProgram } from '../../../util/program-files.ts'
import type { BuildControl } from './debian.ts'
import { BuildPython } from './python.ts'
import type { PythonChoice } from './python-version.ts'

// Any release of CPython, from conda-forge. py-rattler, the conda project's library, resolves and installs it.

/** Part of the cache keys: increment it when this file produces a different tree. */
export const CONDA_LAYOUT_VERSION = 1

const RATTLER = 'py-rattler==0.30.2'
/** Its place in an image. */
const PREFIX = 'opt/python'
const COMMANDS = ['usr/local/bin/python', 'usr/local/bin/python3', 'usr/bin/python', 'usr/bin/python3']
/** What apps do not need, or what differs between two builds. */
const UNNEEDED = ['conda-meta', 'man', ...['doc', 'info', 'man', 'terminfo'].map(name => `share/${name}`)]
const PACKAGING_COMMANDS = ['pip', 'pip3', 'wheel']
const HOST_CERTIFICATES = '/etc/ssl/certs/ca-certificates.crt'

interface InstallOptions extends BuildControl {
  /** runs the installer */
  readonly debian: BuildPython
  /** a private directory on the same file system */
  readonly work: string
}

/**
 * Installs Python with pip into `dir`, which may then be moved.
 * @throws NS_E_IMAGE
 */
export async function installCondaPython(
  { version = '', source }: PythonChoice,
  dir: string,
  { debian, work, signal, report }: InstallOptions
): Promise<void> {
  const what = `getting Python ${version} from conda-forge`
  report(what)
  const packages = join(work, 'installer')
  await debian.installPackages(['--only-binary', ':all:', RATTLER], packages, { signal, what })
  await debian.run([builtProgram('static/conda-install.py'), version, dir, `/${PREFIX}`, join(work, 'downloads')], {
    signal,
    packages,
    what: `${what} (chosen by ${source})`,
    remedy:
      'set "python_version" in image.json to a release that conda-forge has, or to "debian"; ' +
      'for a mirror, set CONDA_CHANNEL_ALIAS'
  })
}

export function openCondaPython({ version = '', source }: PythonChoice, dir: string): BuildPython {
  // Its own certificates are at their place in the image, and would lack those of a company's proxy.
  const useHost = process.env['SSL_CERT_FILE'] === undefined && existsSync(HOST_CERTIFICATES)
  return new BuildPython({
    name: `Python ${version} (chosen by ${source})`,
    command: [join(dir, 'bin/python3')],
    env: { PYTHONHOME: dir, ...(useHost ? { SSL_CERT_FILE: HOST_CERTIFICATES } : {}) },
    site: join(PREFIX, libraryOf(version), 'site-packages'),
    executable: `/${PREFIX}/bin/python3`
  })
}

/** Copies the Python in `dir` into a root filesystem, without pip. */
export async function placeCondaPython(
  choice: PythonChoice,
  dir: string,
  root: string,
  control: BuildControl
): Promise<void> {
  const prefix = join(root, PREFIX)
  const library = libraryOf(choice.version ?? '')
  const unneeded = [...UNNEEDED, ...PACKAGING_COMMANDS.map(name => `bin/${name}`)].map(path => join(dir, path))
  const filter = (path: string): boolean => !unneeded.includes(path) && !path.endsWith('/__pycache__')
  await cp(dir, prefix, { recursive: true, verbatimSymlinks: true, filter })
  const site = join(prefix, library, 'site-packages')
  for (const name of await readdir(site)) await rm(join(site, name), { recursive: true })
  for (const command of COMMANDS) {
    await mkdir(dirname(join(root, command)), { recursive: true })
    await symlink(`/${PREFIX}/bin/python3`, join(root, command))
  }
  await openCondaPython(choice, dir).compile(root, control, join(PREFIX, library))
}

function libraryOf(version: string): string {
  return `lib/python${version.split('.', 2).join('.')}`
}
