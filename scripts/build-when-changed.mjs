// Builds dist/ unless it is newer than everything that a build reads. With "--proto" it only generates the message
// types, which is all that unit tests need. With "--types" it only bundles the declarations of the current build.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { lock } from 'proper-lockfile'

const GENERATED = /^src.protocol(.generated.*)?$/

/** @param {string} path */
function changedAt(path) {
  return statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0
}

/**
 * @param {string} script of package.json
 * @param {string} output the last file that it writes
 * @param {string[]} inputs
 */
async function runIfStale(script, output, inputs) {
  const builtAt = changedAt(output)
  if (!inputs.some(path => changedAt(path) > builtAt)) return
  const [code] = await once(spawn('npm', ['run', '--silent', script], { stdio: 'inherit' }), 'exit')
  process.exitCode = code ?? 1
}

// several test files may ask at once
const unlock = await lock('node_modules/.build', {
  realpath: false,
  stale: 30_000,
  retries: { forever: true, maxTimeout: 1000 }
})
if (process.argv.includes('--proto')) {
  await runIfStale('proto', 'src/protocol/generated/blob.js', ['src/protocol/control.proto', 'src/protocol/blob.proto'])
} else if (process.argv.includes('--types')) {
  await runIfStale('build:types', 'dist/index.d.ts', ['dist/licenses.txt', 'scripts/types.mjs'])
} else {
  // directories count too, since only they show that a file was removed
  const sources = readdirSync('src', { recursive: true, encoding: 'utf8' }).map(name => join('src', name))
  const scripts = ['scripts/build.mjs', ...readdirSync('scripts/build').map(name => join('scripts/build', name))]
  const inputs = ['package.json', 'package-lock.json', ...scripts, ...sources.filter(path => !GENERATED.test(path))]
  await runIfStale('build', 'dist/licenses.txt', inputs)
}
await unlock()
