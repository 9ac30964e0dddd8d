import { execFile } from 'node:child_process'
import { mkdir, readFile, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'

export const exec = promisify(execFile)
export const ROOT = fileURLToPath(new URL('../..', import.meta.url))

/** Every release, oldest first. */
export const RELEASES = [
  { commit: '7e27023', format: 1 },
  { commit: '2ca80cbd', format: 2 }
] as const

export const mainOf = (installation: string): string => join(installation, 'dist/cli/main.js')

/** Builds a release from git history in `dir`. It borrows our node_modules while its direct dependencies are there. */
export async function buildRelease(commit: string, dir: string): Promise<string> {
  await mkdir(dir, { recursive: true })
  await exec('git', ['archive', '--output', `${dir}.tar`, commit], { cwd: ROOT })
  await exec('tar', ['-xf', `${dir}.tar`, '--no-same-permissions', '-C', dir])
  const installed = new Set(await directDependencies(ROOT))
  if ((await directDependencies(dir)).every(name => installed.has(name)))
    await symlink(join(ROOT, 'node_modules'), join(dir, 'node_modules'))
  else await exec('npm', ['ci', '--ignore-scripts', '--include=dev', '--prefer-offline', '--no-audit'], { cwd: dir })
  await exec('npm', ['run', 'build'], { cwd: dir })
  return dir
}

async function directDependencies(dir: string): Promise<string[]> {
  const { packages } = JSON.parse(await readFile(join(dir, 'package-lock.json'), 'utf8'))
  const ranges: object = { ...packages[''].dependencies, ...packages[''].devDependencies }
  return Object.keys(ranges).map(name => `${name}@${packages[`node_modules/${name}`].version}`)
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
