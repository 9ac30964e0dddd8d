import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { startFirstMachine } from '../../src/cluster/own-machine.ts'
import { dataFolder } from '../../src/util/paths.ts'
import { folder } from '../support/folder.ts'

it('a first start that has failed, as on a full disk, is not in the way of the next', async () => {
  vi.stubEnv('NIGHTSHIFT_DATA', await folder())
  onTestFinished(() => void vi.unstubAllEnvs())
  // no node starts without its log
  await mkdir(join(dataFolder('coordinator'), 'node.log'), { recursive: true, mode: 0o700 })
  for (let time = 0; time < 2; time++) await expect(startFirstMachine()).rejects.toThrow('node.log')
})
