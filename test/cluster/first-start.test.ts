import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { startFirstMachine } from '../../src/cluster/own-machine.ts'
import { dataDirectory } from '../../src/util/paths.ts'
import { folder } from '../support/folder.ts'

it('a failed first start does not block the next attempt', async () => {
  vi.stubEnv('NIGHTSHIFT_DATA', await folder())
  onTestFinished(() => void vi.unstubAllEnvs())
  // An unwritable log makes startup fail.
  await mkdir(join(dataDirectory('coordinator'), 'node.log'), { recursive: true, mode: 0o700 })
  for (let time = 0; time < 2; time++) await expect(startFirstMachine()).rejects.toThrow('node.log')
})
