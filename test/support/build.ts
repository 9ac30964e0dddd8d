import { execFileSync } from 'node:child_process'
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'

/** The last file that a build writes. */
const BUILT = 'dist/licenses.txt'
/** Build inputs, excluding generated files. */
const SOURCE = /(?<!^protocol.(control|blob))\.ts$|\.(proto|tsx|css|html|py|pl|sh)$/

/** Rebuilds dist/ if it is stale, since many tests run the built CLI. */
export default function buildWhenChanged(): void {
  const built = statSync(BUILT, { throwIfNoEntry: false })?.mtimeMs ?? 0
  const files = readdirSync('src', { recursive: true, encoding: 'utf8' })
    .filter(name => SOURCE.test(name))
    .map(name => join('src', name))
  const scripts = ['build', 'dashboard', 'notices'].map(name => `scripts/${name}.mjs`)
  if (['package-lock.json', ...scripts, ...files].some(file => statSync(file).mtimeMs > built))
    execFileSync('npm', ['run', '--silent', 'build'], { stdio: 'inherit' })
}
