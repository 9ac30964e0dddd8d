import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { mkdir, readFile, realpath, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { lock } from 'proper-lockfile'

export const exec = promisify(execFile)
export const ROOT = fileURLToPath(new URL('../..', import.meta.url))

/** Not below node_modules, where a release's build would take its own source for a package. */
const RELEASE_CACHE = join(ROOT, '.cache/releases')
/** Releases list them, but build and run without them. */
const UNUSED_PACKAGES = ['@types/markdown-it', '@seriousme/openapi-schema-validator']
const BUILT = '.built'

/** Every release, oldest first. */
export const RELEASES = [
  { version: '0.1', commit: '7e27023', format: 1 },
  { version: '0.2', commit: '2ca80cbd', format: 2 },
  { version: '0.3', commit: '1d3daaf0', format: 3 },
  { version: '0.4', commit: 'c6b7012e', format: 3 },
  { version: '0.5', commit: '3d3c0707', format: 3 },
  { version: '0.6', commit: '995228f67', format: 3 },
  { version: '0.7', commit: '656ceb36e', format: 3 }
] as const

export const LAST_RELEASE = RELEASES[RELEASES.length - 1] as (typeof RELEASES)[number]

export const mainOf = (installation: string): string => join(installation, 'dist/cli/main.js')

/** The directory of a release, built from git history once per checkout. */
export async function builtRelease(commit: string): Promise<string> {
  await mkdir(RELEASE_CACHE, { recursive: true })
  const dir = join(await realpath(RELEASE_CACHE), commit)
  const unlock = await lock(dir, { realpath: false, stale: 120_000, retries: { forever: true, maxTimeout: 1000 } })
  try {
    if (existsSync(join(dir, BUILT))) return dir
    await rm(dir, { recursive: true, force: true })
    await buildRelease(commit, dir)
    await writeFile(join(dir, BUILT), '')
    return dir
  } finally {
    await unlock()
  }
}

async function buildRelease(commit: string, dir: string): Promise<void> {
  await mkdir(dir)
  await exec('sh', ['-c', 'git archive "$0" | tar -x --no-same-permissions -C "$1"', commit, dir], { cwd: ROOT })
  const cwd = await installationWithPackagesOf(commit)
  if (cwd !== undefined) {
    await mkdir(join(dir, 'node_modules'))
    await exec('sh', ['-c', 'cp -al node_modules/* node_modules/.bin "$0"', join(dir, 'node_modules')], { cwd })
  } else await exec('npm', ['ci', '--ignore-scripts', '--include=dev', '--prefer-offline', '--no-audit'], { cwd: dir })
  await exec('npm', ['run', 'build'], { cwd: dir })
}

/** The checkout, or else a later release, that has all direct dependencies of this release. */
async function installationWithPackagesOf(commit: string): Promise<string | undefined> {
  const lockfileOf = async (at: string): Promise<string> =>
    (await exec('git', ['show', `${at}:package-lock.json`], { cwd: ROOT, maxBuffer: 2 ** 26 })).stdout
  const needed = directDependencies(await lockfileOf(commit))
  const suffices = (lockfile: string): boolean => needed.isSubsetOf(directDependencies(lockfile))
  if (suffices(await readFile(join(ROOT, 'package-lock.json'), 'utf8'))) return ROOT
  for (const later of RELEASES.toReversed()) {
    if (later.commit === commit) break
    if (suffices(await lockfileOf(later.commit))) return await builtRelease(later.commit)
  }
  return undefined
}

function directDependencies(lockfile: string): Set<string> {
  const { packages } = JSON.parse(lockfile)
  const ranges: object = { ...packages[''].dependencies, ...packages[''].devDependencies }
  const names = Object.keys(ranges).filter(name => !UNUSED_PACKAGES.includes(name))
  return new Set(names.map(name => `${name}@${packages[`node_modules/${name}`].version}`))
}

/** Keeps a command away from the directories of the user who runs the tests. */
export function environmentIn(home: string): NodeJS.ProcessEnv {
  return {
    ...process.env,
    DOCKER_HOST: 'none',
    NIGHTSHIFT_DATA: home,
    NIGHTSHIFT_CONFIG: join(home, 'config'),
    NIGHTSHIFT_CLUSTER: join(home, 'cluster')
  }
}

/** Runs a command line of an installation in `cwd` and returns its JSON. Words are separated by spaces. */
export function cliOf(installation: string, cwd: string): (line: string) => Promise<any> {
  return async line => {
    const args = [mainOf(installation), ...line.split(' '), '--output', 'json']
    const { stdout } = await exec(process.execPath, args, { cwd, env: environmentIn(join(cwd, 'home')) }).catch(
      (error: Error & { stdout: string }) => {
        throw new Error(error.message + error.stdout)
      }
    )
    return stdout === '' ? undefined : (JSON.parse(stdout) as unknown)
  }
}
