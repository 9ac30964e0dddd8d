import { spawnSync } from 'node:child_process'
import { expect, it, onTestFinished, vi } from 'vitest'
import { startEmbeddedWorker } from '../../src/embed/start.ts'
import { folder } from '../support/folder.ts'

it('refuses a command on an older Node', () => {
  const pretend = `data:text/javascript,Object.defineProperty(process.versions, 'node', { value: '24.14.1' })`
  const { status, stderr } = spawnSync(process.execPath, ['--import', pretend, 'dist/cli/main.js', 'version'], {
    encoding: 'utf8'
  })
  expect([status, stderr]).toEqual([1, expect.stringMatching(/^error NS_E_PLATFORM: .*\n.*Node 26/)])
})

it('refuses an embedded node on an older Node', async () => {
  const dataDir = await folder()
  const versions = vi.spyOn(process, 'versions', 'get').mockReturnValue({ ...process.versions, node: '24.14.1' })
  onTestFinished(() => versions.mockRestore())
  await expect(startEmbeddedWorker({ dataDir })).rejects.toMatchObject({ code: 'NS_E_PLATFORM' })
})
