import { existsSync } from 'node:fs'
import { chmod, chown, mkdir, rmdir } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { requireTrustInPackages } from '../../src/cli/consent.ts'
import { trustFolder } from '../../src/sdk/trusted-folders.ts'
import { withHeldFolder } from '../../src/fs/other-users.ts'
import { addWriter } from '../support/access-list.ts'
import { folder } from '../support/folder.ts'
import { hear, type } from '../support/heard.ts'

let [project, app, config, told] = ['', '', '', '']

beforeEach(async () => {
  ;[project, config, told] = [await folder(), await folder(), '']
  app = join(project, 'app')
  await mkdir(app)
  vi.stubEnv('NIGHTSHIFT_CONFIG', config)
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', '')
  hear('stderr', text => (told += text))
})
afterEach(() => {
  vi.restoreAllMocks()
  vi.unstubAllEnvs()
})

async function ask(answer: string): Promise<void> {
  type(`${answer}\n`)
  await requireTrustInPackages(app)
}

it.runIf(process.getuid?.() === 0)('an earlier yes does not count where a group can swap the app', async () => {
  await ask('y')
  await chown(project, 0, 65534)
  await ask('n')
  await chmod(project, 0o2775)
  await expect(ask('n')).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
  expect(told).toContain('other users can change it')
})

it.each([0o777, 0o1777])('nor where all can add files to it', async mode => {
  await ask('y')
  await chmod(app, mode)
  await expect(ask('n')).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
})

it.for(['.', '..'])('nor where an access list lets another user write to %s', async (name, { skip }) => {
  await chmod(join(app, name), 0o775)
  await ask('y')
  await ask('n')
  if (!addWriter(join(app, name))) skip()
  await expect(ask('n')).rejects.toMatchObject({ code: 'NS_E_ISOLATION' })
})

it('an error in a folder that is held has the name of the folder', async () => {
  await expect(withHeldFolder(join(app, 'missing'), rmdir)).rejects.toThrow(join(app, 'missing'))
})

it('a yes there counts for the rest of its command, and is not kept', async () => {
  await chmod(project, 0o777)
  await trustFolder(app)
  await ask('y')
  await ask('n')
  expect(existsSync(join(config, 'trusted-folders.json'))).toBe(false)
})

it('a script can still name such a folder', async () => {
  await chmod(project, 0o777)
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', project)
  await ask('n')
})
