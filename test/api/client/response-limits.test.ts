import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { Readable } from 'node:stream'
import { expect, it, onTestFinished } from 'vitest'
import { Nightshift } from '../../../src/sdk/client/nightshift.ts'
import { mockCoordinator } from '../../support/mock-coordinator.ts'

/** A client of a fake remote coordinator that sends the same response to every request. */
async function clientReceiving(start: string, piece: string, times: number, end = ''): Promise<Nightshift> {
  const server = mockCoordinator((_, response) => {
    Readable.from([start, ...Array<string>(times).fill(piece), end]).pipe(response)
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  onTestFinished(() => {
    server.closeAllConnections()
    server.close()
  })
  return new Nightshift({ url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, token: 'token' })
}

async function count(items: AsyncIterable<unknown>): Promise<number> {
  let found = 0
  for await (const _ of items) found++
  return found
}

const TOO_LARGE = { code: 'NS_E_TOO_LARGE' }
/** 20 MiB of these take 400 MiB when parsed. */
const OBJECTS = '{},'.repeat(35_000)
const NUMBERS = '0,'.repeat(50_000)

it.each<[string, string, (client: Nightshift) => Promise<unknown>]>([
  ['a response', '', async client => await client.post('/v1/computing/jobs')],
  ['a line', '', async client => await count(client.lines('/v1/computing/jobs/j-a/logs'))],
  ['an event', 'data: ', async client => await count(client.events('j-a'))],
  ['an event after an unclosed quote', ': "\rdata: ', async client => await count(client.events('j-a'))]
])('rejects %s that would exhaust memory, before parsing it', async (_, start, ask) => {
  await expect(
    ask(await clientReceiving(`${start}{"\\"":"\\\\","a":[`, OBJECTS, 200, '{}]}\n\n'))
  ).rejects.toMatchObject(TOO_LARGE)
})

it('rejects endless pagination', async () => {
  const client = await clientReceiving(`{"pagination":{"hasNext":true},"data":[],"a":[`, NUMBERS, 10, '0]}')
  await expect(client.jobs.list()).rejects.toMatchObject(TOO_LARGE)
  await expect(client.blocks.list('apps')).rejects.toMatchObject(TOO_LARGE)
})

it('does not count JSON punctuation inside strings as values', async () => {
  const client = await clientReceiving('{"a":"\\"', OBJECTS, 200, '"}')
  await expect(client.get('/v1/dev/templates')).resolves.toHaveProperty('a')
})

it('accepts any number of streamed lines and events', async () => {
  const item = `{"a":[${NUMBERS}0]}\n\n`
  expect(await count((await clientReceiving('', item, 100)).lines('/v1/computing/jobs/j-a/logs'))).toBe(100)
  expect(await count((await clientReceiving('', `data: ${item}`, 100)).events('j-a'))).toBe(100)
})
