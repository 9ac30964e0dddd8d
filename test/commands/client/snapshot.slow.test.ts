import { truncateSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import { findCoordinator } from '../../../src/sdk/client/connect.ts'
import type { Nightshift } from '../../../src/sdk/client/nightshift.ts'
import { MAX_SNAPSHOT_BYTES } from '../../../src/commands/client/view.ts'
import { folder } from '../../support/folder.ts'
import type { LocalNetwork } from '../../support/network.ts'
import { ownNetwork } from '../../support/own-network.ts'
import { treeOf } from '../../support/tree.ts'

let network: LocalNetwork
let client: Nightshift
beforeAll(async () => {
  vi.stubEnv('NIGHTSHIFT_COMMAND_VIEW', 'snapshot')
  vi.stubEnv('NIGHTSHIFT_SHARE', 'snapshot')
  network = await ownNetwork()
  vi.stubEnv('NIGHTSHIFT_DATA', join(network.dir, 'data'))
  client = await findCoordinator(join(network.dir, 'coordinator'))
})
afterAll(async () => {
  vi.unstubAllEnvs()
  await network.close()
})

it('sends the project and what a command names, but no ignored files or other inputs', async () => {
  const names = ['lib/a.py', 'in/1', 'in/2', 'out/old', 'ref.bin', 'other.bin', '.env', 'venv/pyvenv.cfg']
  const cwd = await folder({ ...Object.fromEntries(names.map(name => [name, ''])), '.gitignore': 'out/\n*.bin' })
  const command = ': {} ref.bin; echo $(find -mindepth 1 | cut -c3- | LC_ALL=C sort)'
  const { results } = await client.map({ cwd, command, files: ['in/*'] })
  expect(results.map(({ stdout }) => stdout)).toEqual([1, 2].map(i => `in in/${i} lib lib/a.py out ref.bin\n`))
})

it('leaves the machine out unless the job shares a snapshot', async () => {
  const request = { cwd: await folder(), command: 'echo', values: [1], env: { NIGHTSHIFT_SHARE: '' } }
  const refusal = { code: 'NS_E_NOT_PLACED', message: expect.stringContaining('--share snapshot') }
  await expect(client.map(request)).rejects.toMatchObject(refusal)
})

it('loses no write of sequential commands, named or not', async () => {
  const script = { 'log.sh': 'printf $1 >>unnamed' }
  const cwd = await folder(script)
  await client.map({ cwd, command: 'printf {} >>all; sh log.sh {}', values: [1, 2, 3], jobs: 1, overwrite: true })
  expect(treeOf(cwd)).toEqual({ ...script, all: '123', unnamed: '123' })
})

it.each([
  ['>', { 'run.log': '1', 'run.log.old': 'history' }],
  ['>>', { 'run.log': 'history1' }]
])('keeps a file that a command wrote with %s without having been sent it', async (operator, logs) => {
  const files = { 'log.sh': `printf $1 ${operator}run.log`, '.gitignore': '*.log' }
  const cwd = await folder({ ...files, 'run.log': 'history' })
  await client.map({ cwd, command: 'sh log.sh', values: [1], overwrite: true })
  expect(treeOf(cwd)).toEqual({ ...files, ...logs })
})

it('refuses an oversized project, and names the remedy', async () => {
  const cwd = await folder({ big: '' })
  truncateSync(join(cwd, 'big'), MAX_SNAPSHOT_BYTES + 1)
  await expect(client.map({ cwd, command: 'echo', values: [1] })).rejects.toThrow('.nightshiftignore')
})
