// Packs the program, its run-time packages and the Node that runs this script into one archive, and prints its path.
// Usage: npm run bundle [-- DIRECTORY]
import { execFileSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, dirname, join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { copyNode, nodeLibraries } from './portable-node.mjs'

const LAUNCHER = `#!/bin/sh
root=$(dirname "$(readlink -f "$0")")
exec "$root/node/bin/node" "$root/lib/dist/cli/main.js" "$@"
`

const root = fileURLToPath(new URL('..', import.meta.url))
const readJson = file => JSON.parse(readFileSync(join(root, file), 'utf8'))
const { version, files } = readJson('package.json')
const name = `nightshift-${version}-${process.platform}-${process.arch}`
const archive = resolve(process.argv[2] ?? '.', `${name}.tar.gz`)

const libraries = nodeLibraries()
// A build keeps the parts of earlier builds.
for (const stale of ['dist/parts', 'dist/code-cache']) rmSync(join(root, stale), { recursive: true, force: true })
execFileSync('npm', ['run', '--silent', 'build'], { cwd: root, stdio: ['ignore', 2, 2] })
const staging = mkdtempSync(join(tmpdir(), 'nightshift-bundle-'))
try {
  stage(join(staging, name))
  mkdirSync(dirname(archive), { recursive: true })
  // A service refuses a program that others can write to.
  execFileSync('tar', ['-czf', archive, '--owner=0', '--group=0', '--mode=go=rX', '-C', staging, name])
  console.log(archive)
} finally {
  rmSync(staging, { recursive: true, force: true })
}

/** @param {string} dir */
function stage(dir) {
  const packages = Object.entries(readJson('package-lock.json').packages)
    .filter(([path, { dev, optional }]) => path !== '' && !dev && (!optional || existsSync(join(root, path))))
    .map(([path]) => path)
  const filter = path => basename(path) !== '__pycache__'
  for (const path of ['package.json', 'LICENSE', ...files, ...packages])
    cpSync(join(root, path), join(dir, 'lib', path), { recursive: true, dereference: true, filter })
  copyNode(join(dir, 'node'), libraries)
  writeFileSync(join(dir, 'nightshift'), LAUNCHER, { mode: 0o755 })
}
