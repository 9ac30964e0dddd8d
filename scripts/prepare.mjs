// npm's "prepare" step: builds dist/ after `npm ci`, before `npm pack`, and during an install from a git URL.
import { execFileSync } from 'node:child_process'
import { existsSync } from 'node:fs'

const { env } = process
/** npm sets this for the nested `npm install` in its temporary clone. It runs "prepare" again to pack that clone. */
const isNestedInstall = env._PACOTE_NO_PREPARE_ !== undefined
const isGlobal = env.npm_config_global === 'true' || env.npm_config_location === 'global'

if (process.platform === 'win32') fail('Nightshift does not run on native Windows. Install it inside WSL2.')
// npm would leave a symlink to the temporary clone, delete the clone, and report success
if (isNestedInstall && isGlobal && env.npm_config_install_links !== 'true')
  fail('npm cannot install this package globally from git without --install-links. Add that option and run it again.')

// a global install does not fetch the build tools
if (!existsSync('node_modules/rolldown')) npm('ci', '--include=dev', '--ignore-scripts', '--no-audit', '--no-fund')
// the temporary clone does not change between the two runs
if (!(/[\\/]git-clone[^\\/]*$/.test(process.cwd()) && existsSync('dist/index.d.ts'))) {
  npm('run', '--silent', 'build')
  await import('./types.mjs')
}

/** @param {string[]} args */
function npm(...args) {
  // stdout belongs to the outer command, as in "npm pack --json"
  execFileSync('npm', [...args, '--global=false', '--location=project', '--prefix', '.'], { stdio: ['ignore', 2, 2] })
}

/** @param {string} message */
function fail(message) {
  console.error(message)
  process.exit(1)
}
