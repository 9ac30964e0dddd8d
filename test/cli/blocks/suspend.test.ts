import { mkdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { CommandFolder, endOf, waitForStderr } from '../../support/command.ts'

it('refuses SIGTSTP during an app test, so that the app cannot run unsupervised', async () => {
  const home = await CommandFolder.make()
  onTestFinished(async () => await home.remove())
  await mkdir(join(home.dir, 'a/app'), { recursive: true })
  const manifest = { name: 'a', version: '1.0', platform: 'host', entrypoint: 'main.sh' }
  await writeFile(join(home.dir, 'a/manifest.json'), JSON.stringify(manifest))
  await writeFile(join(home.dir, 'a/app/main.sh'), 'echo app-is-running >&2; sleep 600')
  const test = home.start(['app', 'test', 'a'])
  const ended = endOf(test)
  await waitForStderr(test, 'app-is-running')
  test.kill('SIGTSTP')
  await waitForStderr(test, 'cannot suspend')
  test.kill('SIGINT')
  expect((await ended).code).toBe(3)
})
