import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import { findCoordinator } from '../../src/sdk/client/connect.ts'
import type { Nightshift } from '../../src/sdk/client/nightshift.ts'
import { readBlock } from '../../src/data/blocks/block-directory.ts'
import { UNATTENDED } from '../../src/sdk/frontend.ts'
import { pullBlock } from '../../src/sdk/pull-block.ts'
import { folder } from '../support/folder.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'
import { pushPython } from '../support/push.ts'
import { grantedTo, TRUSTED_PATHS_ENV } from '../../src/sdk/approval/store.ts'

const FILES = { 'pkg/__init__.py': '', 'pkg/größe 1.txt': 'a\r\n\0', '.config': 'x' }

let network: LocalNetwork
let client: Nightshift
const pull = async (tag: string, out: string) =>
  await pullBlock(client, tag, { noun: 'engine', out, frontend: UNATTENDED })

beforeAll(async () => {
  network = await localNetwork(0)
  client = await findCoordinator(join(network.dir, 'coordinator'))
  await pushPython(network.api, 'assembler', 'pass', { register: true, files: FILES, paramsSchema: { type: 'object' } })
  await pushPython(network.api, 'app', 'pass', { register: true })
})
afterAll(async () => await network.close())

it('writes a valid block that is not trusted yet', async () => {
  const { dir, tag } = await pull('test-assembler', join(await folder(), 'new/copy'))
  expect(tag).toBe('test-assembler@1.0')
  for (const [path, text] of Object.entries(FILES)) expect(await readFile(join(dir, 'app', path), 'utf8')).toBe(text)
  expect((await readBlock(dir, 'assembler')).block.paramsSchema).toEqual({ type: 'object' })
  vi.stubEnv(TRUSTED_PATHS_ENV, '')
  expect(await grantedTo(dir)).toEqual([])
})

it.each([
  ['test-assembler', '.', 'NS_E_USAGE'],
  ['passthrough', 'new', 'NS_E_USAGE'],
  ['test-app', 'new', 'NS_E_BLOCK_UNKNOWN'],
  ['test-assembler@2', 'new', 'NS_E_BLOCK_UNKNOWN']
])('refuses to pull %s into %s', async (tag, out, code) => {
  const dir = await folder({ mine: 'x' })
  await expect(pull(tag, join(dir, out))).rejects.toMatchObject({ code })
  expect(await readdir(dir)).toEqual(['mine'])
})

it('leaves nothing of a corrupt download', async () => {
  const dir = await folder()
  vi.spyOn(client, 'download').mockResolvedValueOnce(Readable.from([Buffer.from('fail')]))
  await expect(pull('test-assembler', join(dir, 'copy'))).rejects.toMatchObject({ code: 'NS_E_BLOB_CORRUPT' })
  expect(await readdir(dir)).toEqual([])
})
