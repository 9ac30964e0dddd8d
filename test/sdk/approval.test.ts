import { chmod, readFile, stat, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { approveBuild } from '../../src/sdk/approval/approve.ts'
import { recordApproval, TRUSTED_PATHS_ENV } from '../../src/sdk/approval/store.ts'
import { UNATTENDED } from '../../src/sdk/frontend.ts'
import { prepareJob } from '../../src/sdk/jobs/prepare-job.ts'
import { folder } from '../support/folder.ts'

const REFUSED = { code: 'NS_E_ISOLATION' }
const manifest = (secrets: readonly string[]) => ({
  name: 'xy',
  version: '1.0',
  platform: 'docker',
  platform_config: { network: 'egress', container: 'a/b:1', secrets }
})
const template = (partitioner: string) => ({ id: 'x', app: 'xy', partitioner })

async function engine(): Promise<string> {
  const partitioner = { name: 'cut', version: '1.0', type: 'partitioner', platform: 'python-wasm' }
  return await folder({ 'manifest.json': partitioner, 'app/main.py': '' })
}

let app: string
let store: string

beforeEach(async () => {
  const config = await folder()
  store = join(config, 'trusted-folders.json')
  vi.stubEnv('NIGHTSHIFT_CONFIG', config)
  vi.stubEnv(TRUSTED_PATHS_ENV, '')
  app = await folder({
    'manifest.json': manifest(['one']),
    'template.json': template(await engine()),
    'app/main.py': ''
  })
})
afterEach(() => vi.unstubAllEnvs())

async function countPrompts(): Promise<number> {
  const confirm = vi.fn<() => Promise<boolean>>().mockResolvedValue(true)
  await prepareJob({ ...UNATTENDED, confirm }, { app })
  return confirm.mock.calls.length
}

it('prompts once for everything an app declares, and not again after a code edit', async () => {
  await expect(prepareJob(UNATTENDED, { app })).rejects.toMatchObject(REFUSED)
  expect(await countPrompts()).toBe(1)
  await writeFile(join(app, 'app/main.py'), 'print(1)')
  expect(await countPrompts()).toBe(0)
})

it('prompts again for a new secret, another outside directory or a build step', async () => {
  await countPrompts()
  await writeFile(join(app, 'manifest.json'), JSON.stringify(manifest(['one', 'two'])))
  expect(await countPrompts()).toBe(1)
  await writeFile(join(app, 'template.json'), JSON.stringify(template(await engine())))
  expect(await countPrompts()).toBe(1)
  await expect(approveBuild(UNATTENDED, app, 'image')).rejects.toMatchObject(REFUSED)
})

it('reads and writes full approvals in the released format', async () => {
  const { ino, birthtimeNs } = await stat(app, { bigint: true })
  const released = JSON.stringify({ [app]: `${ino}-${birthtimeNs}` })
  await writeFile(store, released)
  expect(await countPrompts()).toBe(0)
  await approveBuild(UNATTENDED, app, 'image')
  await recordApproval(app)
  expect(await readFile(store, 'utf8')).toBe(released)
})

it.each([0o2775, 0o777])('remembers an app that others may write to, also through a symlink (%#)', async mode => {
  await chmod(app, mode)
  await countPrompts()
  const alias = join(await folder(), 'current')
  await symlink(app, alias)
  await expect(prepareJob(UNATTENDED, { app: alias })).resolves.toBeDefined()
})

it('does not store the approval of a directory like /tmp', async () => {
  await chmod(app, 0o1777)
  await recordApproval(app)
  await approveBuild(UNATTENDED, app, 'image')
  await expect(readFile(store)).rejects.toMatchObject({ code: 'ENOENT' })
})
