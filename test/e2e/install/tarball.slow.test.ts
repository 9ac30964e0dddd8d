import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { mkdir, mkdtemp, readdir, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { delimiter, join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { cacheDirectory } from '../../../src/util/paths.ts'
import { whyNoNetworks } from '../../support/netns.ts'
import { packageFile } from '../../support/package.ts'
import { followTutorial } from './tutorial.ts'

const run = promisify(execFile)
/** The only programs on PATH: no compiler, make or Python. */
const PROGRAMS = ['node', 'npm', 'env', 'sh', 'ldd', 'bwrap', 'setpriv']
const COMPILER = resolve('node_modules/typescript-native/bin/tsc')
const TYPES = resolve('node_modules/@types')
const CLIENT = `import { connect } from 'nightshift'
const nightshift = await connect()
await nightshift.jobs.submit({ app: 'hello' })
// @ts-expect-error
await nightshift.jobs.submit({ app: 1 })`
const hasNetworks = (await whyNoNetworks()) === undefined
let folder: string
let installed: string
let env: NodeJS.ProcessEnv
let installWarnings: string

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'nightshift-install-'))
  const release = await packageFile(folder)
  const programs = await onlyPrograms(join(folder, 'programs'))
  env = {
    HOME: folder,
    PATH: [join(folder, 'prefix/bin'), programs].join(delimiter),
    NIGHTSHIFT_CACHE: cacheDirectory(),
    DOCKER_HOST: 'none'
  }
  const install = `npm install --global --ignore-scripts --offline --no-fund --prefix prefix ${release}`
  installWarnings = (await run('sh', ['-c', install], { cwd: folder, env })).stderr
  installed = join(folder, 'prefix/lib/node_modules/nightshift')
})
afterAll(async () => {
  await rm(folder, { recursive: true, force: true })
})

it('a release tarball installs offline without a compiler, runs a job and ships client types', async () => {
  expect(installWarnings).toBe('')
  const files = await readdir(installed)
  expect(files.sort()).toEqual([
    'CHANGELOG.md',
    'LICENSE',
    'README.md',
    'dist',
    'docs',
    'examples',
    'node_modules',
    'package.json',
    'python'
  ])

  await writeFile(join(folder, 'input.txt'), 'a\nb\n')
  const script = `set -e
nightshift --version
nightshift app new hello
nightshift job run --app hello --partitioner lines --input input.txt --out result --local-cluster 1`
  const { stdout } = await run('sh', ['-c', script], { cwd: folder, env })
  const { version } = JSON.parse(await readFile('package.json', 'utf8')) as { version: string }
  expect(stdout.split('\n')[0]).toMatch(new RegExp(`^${version}\\+[\\da-f]{8,}$`))
  expect(await readdir(join(folder, 'result'))).not.toEqual([])

  await writeFile(join(folder, 'prefix/lib/client.mts'), CLIENT)
  const options = ['--noEmit', '--strict', '--module', 'nodenext', '--types', 'node', '--typeRoots', TYPES]
  await run('node', [COMPILER, ...options, 'prefix/lib/client.mts'], { cwd: folder })
})

it.runIf(hasNetworks)('the tutorial prints what it shows, without root', { timeout: 1_200_000 }, async () => {
  await followTutorial(installed)
})

async function onlyPrograms(folder: string): Promise<string> {
  await mkdir(folder)
  const folders = (process.env['PATH'] ?? '').split(delimiter)
  for (const name of PROGRAMS) {
    const found = folders.map(path => join(path, name)).find(path => existsSync(path))
    if (found !== undefined) await symlink(found, join(folder, name))
  }
  return folder
}
