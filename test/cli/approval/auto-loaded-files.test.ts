import { existsSync } from 'node:fs'
import { rename, rm, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { autoLoadedIn } from '../../../src/sdk/auto-loaded.ts'
import { fileSha256 } from '../../../src/fs/file-hash.ts'
import { PACKAGE_ROOT } from '../../../src/util/program-files.ts'
import { folder } from '../../support/folder.ts'
import { captureStream, type } from '../../support/heard.ts'
import { recordApproval } from '../../../src/sdk/approval/store.ts'
import { approveBuild } from '../../../src/sdk/approval/approve.ts'
import { TERMINAL } from '../../../src/cli/terminal.ts'
import { copyResult } from '../../../src/sdk/results/result-directory.ts'

let project: string

beforeEach(async () => {
  project = await folder({
    'mine/template.json': { id: 'mine', app: 'mine', partitioner: './cut' },
    'mine/cut/manifest.json': {},
    'named/manifest.json': {},
    'named/apps/one/app/main.py': '',
    'named/apps/one/manifest.json': {},
    'named/tools/image.json': { python: 'deps.in' },
    'named/tools/deps.in': '',
    'made/image.json': { python: 'deps.in', script: { run: 'tools/convert.py', python: '../shared.txt' } },
    'made/deps.in': '-r deps/base.txt\n--find-links=wheels',
    'made/deps/base.txt': '-c pins.txt\n-r ../deps.in',
    'made/tools/convert.py': 'import json',
    'shared.txt': '',
    'other/manifest.json': {},
    'nightly.json': {},
    'worker/identity.key': '',
    'lab/cluster.json': {},
    'lab/network.key': ''
  })
  vi.stubEnv('NIGHTSHIFT_CONFIG', join(project, 'config'))
  vi.stubEnv('NIGHTSHIFT_DATA', join(project, 'data'))
  vi.stubEnv('NIGHTSHIFT_CLUSTER', join(project, 'cluster'))
  vi.stubEnv('NIGHTSHIFT_CACHE', join(project, 'cache'))
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', join(project, 'named'))
  for (const name of ['mine', 'made', 'nightly.json']) await recordApproval(join(project, name))
  captureStream('stderr', () => undefined)
})
afterEach(() => {
  vi.restoreAllMocks()
  vi.unstubAllEnvs()
})

async function saveResultFile(path: string): Promise<void> {
  await copyResult(TERMINAL, await folder({ [path]: 'x' }), [{ path, size: 1, sha256: '0' }], project)
}

it.each([
  'mine/requirements.txt',
  'mine/app/requirements.txt',
  'mine/json.py',
  'mine/schema.json',
  'mine/cut/image.json',
  'made/deps.in',
  'made/deps/base.txt',
  'made/deps/pins.txt',
  'made/wheels/numpy-9-py3-none-any.whl',
  'made/tools/convert.py',
  'made/tools/json.pyc',
  'made/tools/json/__init__.py',
  'shared.txt',
  'named/image.json',
  'named/apps/one/requirements.txt',
  'named/tools/deps.in',
  'nightly.json',
  'worker/owner.json',
  'worker/state/CURRENT',
  'lab/worker-4/owner.json',
  'data/worker/owner.json',
  'data/coordinator/api.json',
  'cluster/coordinator/api.json',
  'config/api.json',
  'cache/examples/x/image.json'
])('rejects a result that writes the auto-loaded file %s', async path => {
  await expect(saveResultFile(path)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
})

it.each([
  'MINE/requirements.txt',
  'mine/requirementſ.txt',
  'mine/manifeﬆ.json',
  'mine./image.json.',
  'made/DEPS.in',
  'made/Wheels/numpy-9-py3-none-any.whl',
  'made/Tools/json.pyc',
  'NAMED/image.json',
  'Data/worker/owner.json',
  'GIT~1/config'
])('rejects %s, an alias of an auto-loaded file on macOS or Windows', async path => {
  await expect(saveResultFile(path)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
})

it.each(['job.json', 'made/image.json'])('protects %s from an earlier result once the user approves it', async path => {
  project = await folder()
  await saveResultFile(path)
  await recordApproval(join(project, path.split('/')[0] ?? ''))
  await expect(saveResultFile(path)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
})

it('protects the program and its examples in a checkout', async () => {
  const isAutoLoaded = await autoLoadedIn(PACKAGE_ROOT)
  const paths = ['dist/cli/main.js', 'examples/new/image.json', 'result/total.json']
  expect(await Promise.all(paths.map(isAutoLoaded))).toEqual([true, true, false])
})

it('protects a future data directory behind a symlink', async () => {
  const link = join(await folder(), 'home')
  await symlink(project, link)
  vi.stubEnv('NIGHTSHIFT_DATA', join(link, 'data'))
  await expect(saveResultFile('data/worker/owner.json')).rejects.toMatchObject({ code: 'NS_E_USAGE' })
})

it.each(['app/main.py', 'src/main.py', 'settings/live.json'])(
  'protects %s when a trusted directory symlinks its code and recipe',
  async path => {
    project = await folder({ 'src/main.py': '', 'settings/live.json': {} })
    await symlink('src', join(project, 'app'))
    await symlink('settings/live.json', join(project, 'image.json'))
    await recordApproval(project)
    await expect(saveResultFile(path)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
    await saveResultFile('settings/total.json')
  }
)

it('protects a trusted directory even if the result contains all its files', async () => {
  const app = await folder({ 'manifest.json': {} })
  await recordApproval(app)
  const made = await folder({ 'manifest.json': {}, 'image.json': {} })
  const sha256 = await fileSha256(join(app, 'manifest.json'))
  const files = ['manifest.json', 'image.json'].map(path => ({ path, size: 2, sha256 }))
  await expect(copyResult(TERMINAL, made, files, app)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
})

it.each([
  'mine/total.json',
  'IMG_20~1.png',
  'mine/result/manifest.json',
  'other/requirements.txt',
  'data/total.json',
  'made/deps/total.txt',
  'named/result/a.py'
])('allows a result to write %s', async path => {
  await saveResultFile(path)
  expect(existsSync(join(project, path))).toBe(true)
})

it('an approval survives edits, but not replacement of the directory', async () => {
  const files = { 'template.json': { id: 'x', app: 'x', partitioner: './cut' }, 'cut/requirements.txt': '' }
  const [app, theirs] = [await folder(files), await folder(files)]
  const ask = async (part: string, answer: string): Promise<void> => {
    type(`${answer}\n`)
    await approveBuild(TERMINAL, join(app, part), 'packages')
  }
  await ask('.', 'y')
  await writeFile(join(app, 'requirements.txt'), '')
  await ask('.', 'n')
  await rm(app, { recursive: true })
  await rename(theirs, app)
  for (const part of ['.', 'cut']) await expect(ask(part, 'n')).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
  await ask('.', 'y')
  await ask('cut', 'n')
})
