import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { ImageCredentials } from '../../src/coordinator/io/image-credentials.ts'
import { folder } from '../support/folder.ts'
import { Bench } from './support.ts'

const login = (username: string) => ({ username, token: 'secret' })

it('isolates and bounds registry credentials per user', async () => {
  const logins = new ImageCredentials(join(await folder(), 'logins.json'), 2)
  await logins.set('tool', login('owner'))
  await logins.set('tool', login('eve'), 'eve')
  expect((await logins.get('tool', 'local'))?.username).toBe('owner')
  expect((await logins.get('tool', 'zoe'))?.username).toBe('owner')
  expect((await logins.get('tool', 'eve'))?.username).toBe('eve')
  for (const block of ['a', 'b', 'c']) await logins.set(block, login('eve'), 'eve')
  const left = await Promise.all(['tool', 'a', 'b', 'c'].map(async block => await logins.get(block, 'eve')))
  expect(left.map(found => found?.username)).toEqual(['owner', undefined, 'eve', 'eve'])
})

it("blocks SSRF through a member's image reference", async () => {
  let asked = 0
  const server = createServer(socket => {
    asked++
    socket.destroy()
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const bench = await Bench.open()
  onTestFinished(async () => {
    server.close()
    await bench.close()
  })
  // An obfuscated loopback address.
  const name = `127.1:${(server.address() as AddressInfo).port}/app:1`
  const signal = new AbortController().signal
  const pull = async (isForGuest: boolean) => await bench.io.images.ensure(name, { isForGuest, signal })
  await expect(pull(true)).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
  expect(asked).toBe(0)
  await expect(pull(false)).rejects.toMatchObject({ code: 'NS_E_UNREACHABLE' })
  expect(asked).toBe(1)
})

it('strips unknown fields from stored registry credentials', async () => {
  const logins = new ImageCredentials(join(await folder(), 'logins.json'))
  const long = { ...login('eve'), notes: 'a'.repeat(1000) }
  await logins.set('tool', long, 'eve')
  expect(await logins.get('tool', 'eve')).toEqual(login('eve'))
})
