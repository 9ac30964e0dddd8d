import { createHash } from 'node:crypto'
import { globSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import type { Nightshift, RunRequest } from '../../src/index.ts'
import { LIMITS } from '../../src/model/limits.ts'
import { connect, findCoordinator } from '../../src/sdk/client/connect.ts'
import { CommandFolder } from '../support/command.ts'
import { folder } from '../support/folder.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'
import { pushPython } from '../support/push.ts'

let network: LocalNetwork
let owner: Nightshift
let ada: Nightshift
let key = ''
let app = ''
beforeAll(async () => {
  network = await localNetwork(1)
  owner = await findCoordinator(join(network.dir, 'coordinator'))
  await owner.post('/v1/auth/users', { id: 'ada' })
  key = (await owner.post<{ apiKey: string }>('/v1/auth/api_key', { name: 'a', userId: 'ada' })).apiKey
  await owner.post('/v1/wallet/topup', { amount: '10', userId: 'ada' })
  ada = await connect({ url: network.coordinator.apiUrl, key })
  app = await pushPython(network.api, 'app', 'pass')
})
afterAll(async () => await network.close())

/** An administrator sees all content. */
const isStored = async (text: string): Promise<boolean> =>
  await owner.hasContent(createHash('sha256').update(text).digest('hex'))

async function loggedInMachine(): Promise<CommandFolder> {
  const machine = await CommandFolder.make()
  onTestFinished(async () => await machine.remove())
  expect((await machine.run(['login', network.coordinator.apiUrl], key)).code).toBe(0)
  return machine
}

it.each<[string, Partial<RunRequest>, string]>([
  ['an unknown app', { app: 'missing' }, 'NS_E_BLOCK_UNKNOWN'],
  ['a wrong parameter', { partitioner: 'lines', params: { partitioner: { count: 'many' } } }, 'NS_E_PARAMS_INVALID'],
  ['a budget above the balance', { config: { budget: '500' } }, 'NS_E_FUNDS'],
  ['a misspelt setting', { config: { turst: 'private' } as RunRequest['config'] }, 'NS_E_CONFIG']
])('uploads no input for a job with %s', async (input, request, code) => {
  await expect(ada.run({ app, input: Buffer.from(input), ...request })).rejects.toMatchObject({ code })
  expect(await isStored(input)).toBe(false)
})

it("uploads neither the app nor the input of a member's job for the machines' own programs", async () => {
  const manifest = { name: 'tool', version: '1.0', platform: 'host', entrypoint: 'main.sh' }
  const dir = await folder({ 'manifest.json': manifest, 'app/main.sh': 'echo private script' })
  const request = { app: dir, input: Buffer.from('private input') }
  await expect(ada.run(request)).rejects.toMatchObject({ code: 'NS_E_FORBIDDEN' })
  expect([await isStored('echo private script'), await isStored('private input')]).toEqual([false, false])
})

it('uploads nothing for a map that is refused', async () => {
  const machine = await loggedInMachine()
  writeFileSync(join(machine.dir, 'd.txt'), 'private words')
  const stored = () => globSync('**/*', { cwd: join(network.dir, 'coordinator/blobs') }).sort()
  const files = stored()
  expect((await machine.run(['map', 'wc', '-w', ':::', 'd.txt'])).stderr).toContain('NS_E_FORBIDDEN')
  expect(stored()).toEqual(files)
})

it('uploads no file of a directory that has too many for one addition', async () => {
  const machine = await loggedInMachine()
  const { id } = await ada.open({ name: 'many', app })
  mkdirSync(join(machine.dir, 'many'))
  for (let i = 0; i <= LIMITS.addedChunks; i++) writeFileSync(join(machine.dir, 'many', String(i)), `file ${i}`)
  expect((await machine.run(['job', 'add', id, 'many'])).stderr).toContain('NS_E_TOO_LARGE')
  expect(await isStored('file 0')).toBe(false)
})

it('uploads the input of a job that is accepted', async () => {
  await ada.run({ app, input: Buffer.from('accepted') })
  expect(await isStored('accepted')).toBe(true)
})
