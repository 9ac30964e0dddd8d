import { expect, it } from 'vitest'
import { readBlock } from '../../../src/data/blocks/block-directory.ts'
import { openBlockSandbox } from '../../../src/sdk/local/block-sandbox.ts'
import { folder } from '../../support/folder.ts'
import { TERMINAL } from '../../../src/cli/terminal.ts'

it('traps SIGTSTP during an app test, so that the app cannot run unsupervised', async () => {
  const manifest = { name: 'a', version: '1.0', type: 'app', platform: 'host' }
  const app = await readBlock(await folder({ 'manifest.json': manifest, 'app/main.sh': '' }))
  const before = process.listenerCount('SIGTSTP')
  const options = { allowWasm: false, timeoutS: 1, memoryMiB: 64, allowProcessIsolation: true }
  const sandbox = await openBlockSandbox(TERMINAL, app, options)
  const meanwhile = process.listenerCount('SIGTSTP')
  await sandbox.close()
  expect([meanwhile, process.listenerCount('SIGTSTP')]).toEqual([before + 1, before])
})
