import { realpath, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { prepareJob } from '../../../src/sdk/jobs/prepare-job.ts'
import { folder } from '../../support/folder.ts'
import { captureStream, type } from '../../support/heard.ts'
import { TERMINAL } from '../../../src/cli/terminal.ts'

let stderr = ''

beforeEach(async () => {
  vi.stubEnv('NIGHTSHIFT_CONFIG', await folder())
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', '')
  stderr = ''
  captureStream('stderr', text => {
    stderr += text
  })
})
afterEach(() => {
  vi.restoreAllMocks()
  vi.unstubAllEnvs()
})

it('requires approval for a template that reaches an outside directory by symlink', async () => {
  const manifest = { name: 'xy', version: '1.0', platform: 'python-wasm' }
  const mine = await folder({ 'manifest.json': { ...manifest, type: 'partitioner' }, 'app/main.py': '' })
  const template = { id: 'x', app: 'xy', partitioner: './cut' }
  const app = await folder({ 'manifest.json': manifest, 'app/main.py': '', 'template.json': template })
  await symlink(mine, join(app, 'cut'))
  type('n\n')
  await expect(prepareJob(TERMINAL, { app })).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
  expect(stderr).toContain(`references the directory ${await realpath(mine)}`)
})

it('requires approval for a path relative to the working directory, but not for a built-in name', async () => {
  const manifest = { name: 'xy', version: '1.0', platform: 'python-wasm' }
  const home = await folder({
    'work/mine/manifest.json': manifest,
    'work/mine/app/main.py': '',
    'loaded/theirs.json': { id: 'x', app: 'work/mine' },
    'loaded/plain.json': { id: 'x', app: 'hello', partitioner: 'files' }
  })
  await symlink(await folder(), join(home, 'files'))
  const before = process.cwd()
  onTestFinished(() => process.chdir(before))
  process.chdir(home)
  await prepareJob(TERMINAL, { template: 'loaded/plain.json' })
  type('n\n')
  await expect(prepareJob(TERMINAL, { template: 'loaded/theirs.json' })).rejects.toMatchObject({
    code: 'NS_E_ISOLATION'
  })
})

it('requires approval for "." unless the template is in that directory', async () => {
  const template = { id: 'x', app: '.' }
  const manifest = { name: 'xy', version: '1.0', platform: 'python-wasm' }
  const mine = await folder({ 'manifest.json': manifest, 'app/main.py': '', 'own.json': template })
  const before = process.cwd()
  onTestFinished(() => process.chdir(before))
  process.chdir(mine)
  await prepareJob(TERMINAL, { template: 'own.json' })
  type('n\n')
  const theirs = join(await folder({ 'theirs.json': template }), 'theirs.json')
  await expect(prepareJob(TERMINAL, { template: theirs })).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
})
