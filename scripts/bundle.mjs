// Packs the program, its run-time packages and the Node that runs this script into one archive, and prints its path.
// Usage: npm run bundle [-- DIRECTORY]
import { execFileSync, spawnSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, dirname, join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'

const LAUNCHER = `#!/bin/sh
root=$(dirname "$(readlink -f "$0")")
exec "$root/node/bin/node" "$root/lib/dist/cli/main.js" "$@"
`
/** The libraries that every distribution has. */
const BASE_LIBRARY = /^(lib(c|m|dl|rt|pthread|gcc_s|stdc\+\+|atomic)\.|.*ld-linux)/

const root = fileURLToPath(new URL('..', import.meta.url))
const readJson = file => JSON.parse(readFileSync(join(root, file), 'utf8'))
const { version, files } = readJson('package.json')
const name = `nightshift-${version}-${process.platform}-${process.arch}`
const archive = resolve(process.argv[2] ?? '.', `${name}.tar.gz`)

requirePortableNode()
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
  cpSync(process.execPath, join(dir, 'node/bin/node'))
  const license = ['LICENSE', 'share/doc/node/LICENSE', 'share/doc/nodejs/LICENSE', 'share/doc/nodejs/copyright']
    .map(path => resolve(process.execPath, '../..', path))
    .find(path => existsSync(path))
  if (license === undefined)
    console.error("Node's LICENSE was not found beside it: add it before you publish the bundle")
  else cpSync(license, join(dir, 'node/LICENSE'))
  writeFileSync(join(dir, 'nightshift'), LAUNCHER, { mode: 0o755 })
}

/** Debian's and conda's Node load libraries that other machines lack. */
function requirePortableNode() {
  const { stdout } = spawnSync('ldd', [process.execPath], { encoding: 'utf8' })
  const needed = [...(stdout ?? '').matchAll(/(\S+) =>/g)]
    .map(([, file]) => file)
    .filter(file => !BASE_LIBRARY.test(file))
  if (process.platform === 'linux' && needed.length === 0) return
  console.error(
    `A bundle needs a self-contained Node for Linux, as from nodejs.org. This one needs ${needed.join(', ') || process.platform}.`
  )
  process.exit(1)
}
