import { cpSync, existsSync, readFileSync } from 'node:fs'
import { mkdir, mkdtemp, rename, writeFile } from 'node:fs/promises'
import { basename, join, resolve } from 'node:path'
import { createRequire } from 'node:module'
import { removeTree } from '../../fs/remove-tree.ts'
import { BUNDLE_COMMAND, BUNDLE_HOME, bundleRelease } from '../../model/bundle.ts'
import { NightshiftError } from '../../model/errors.ts'
import { PACKAGE_ROOT, VERSION } from '../../util/program-files.ts'
import { copyNode } from './portable-node.ts'
import { runFile } from '../../util/run-file.ts'

const LAUNCHER = `#!/bin/sh
root=$(dirname "$(readlink -f "$0")")
exec "$root/node/bin/node" "$root/lib/dist/cli/main.js" "$@"
`

/** Every release gets the same path, so that a service finds the new one when it restarts. */
const INSTALLER = `#!/bin/sh
# Moves this bundle to ~/${BUNDLE_HOME}, in place of an earlier one, and deletes its archive.
set -eu
umask 022
from=$(dirname "$(readlink -f "$0")") to=$HOME/${BUNDLE_HOME}
# a bundle that does not run on this machine replaces nothing
"$from/nightshift" --version
mkdir -p "$(dirname "$to")" "$(dirname "$HOME/${BUNDLE_COMMAND}")"
[ "$from" -ef "$to" ] || { rm -rf "$to" "$from.tar.gz"; mv "$from" "$to"; }
ln -sfn "$to/nightshift" "$HOME/${BUNDLE_COMMAND}"
`

interface Manifest {
  readonly files?: readonly string[]
  readonly dependencies?: object
  readonly optionalDependencies?: object
}

function manifestOf(dir: string): Manifest {
  return JSON.parse(readFileSync(join(dir, 'package.json'), 'utf8')) as Manifest
}

/** Packs this installation and the Node that runs it. Returns the path of the archive. */
export async function makeBundle(dir: string, warn: (text: string) => void): Promise<string> {
  const name = `nightshift-${VERSION}-${process.platform}-${process.arch}`
  await mkdir(dir, { recursive: true })
  const staging = await mkdtemp(resolve(dir, '.nightshift-bundle-'))
  try {
    const root = join(staging, name)
    copyNode(join(root, 'node'), warn)
    // a pattern stands for its whole directory
    const files = manifestOf(PACKAGE_ROOT).files?.map(path => path.replace(/\/\*.*/, '')) ?? []
    for (const path of ['package.json', 'LICENSE', ...files]) copy(join(PACKAGE_ROOT, path), join(root, 'lib', path))
    for (const path of packagesOf(PACKAGE_ROOT)) copy(path, join(root, 'lib', placeOf(path)))
    await writeFile(join(root, 'nightshift'), LAUNCHER, { mode: 0o755 })
    await writeFile(join(root, 'install'), INSTALLER, { mode: 0o755 })
    // A service refuses a program that others can write to.
    await runFile('tar', ['-czf', 'archive', '--owner=0', '--group=0', '--mode=go=rX', name], { cwd: staging })
    await rename(join(staging, 'archive'), resolve(dir, `${name}.tar.gz`))
    return resolve(dir, `${name}.tar.gz`)
  } finally {
    await removeTree(staging)
  }
}

function copy(from: string, to: string): void {
  cpSync(from, to, { recursive: true, dereference: true, filter: path => basename(path) !== '__pycache__' })
}

/** The installed packages that the one in `dir` needs, directly or not. */
function packagesOf(dir: string, found = new Set<string>()): ReadonlySet<string> {
  const { dependencies, optionalDependencies } = manifestOf(dir)
  for (const name of Object.keys({ ...dependencies, ...optionalDependencies })) {
    const places = createRequire(join(dir, 'package.json')).resolve.paths(`${name}/`) ?? []
    const path = places.map(place => join(place, name)).find(it => existsSync(it))
    if (path !== undefined && !found.has(path)) packagesOf(path, found.add(path))
  }
  return found
}

/** A package's path in the bundle. Where Nightshift is a project's dependency, npm puts some beside it. */
function placeOf(path: string): string {
  return path.slice(path.indexOf('/node_modules/', path.startsWith(`${PACKAGE_ROOT}/`) ? PACKAGE_ROOT.length : 0))
}

export async function bundleNameIn(file: string): Promise<string> {
  const list = runFile('tar', ['-tzf', resolve(file), '--wildcards', '--no-wildcards-match-slash', '*/install'])
  const [name = ''] = (await list.catch(() => ({ stdout: '' }))).stdout.split('/')
  if (bundleRelease(name).version !== '') return name
  throw new NightshiftError('NS_E_INPUT_UNREADABLE', `${file} is not a bundle of Nightshift`, {
    remedy: '"nightshift bundle" makes one'
  })
}
