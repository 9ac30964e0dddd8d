import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { connect } from '../../../src/index.ts'
import { PROTOCOL_VERSION } from '../../../src/model/versions.ts'

async function coordinatorOf(protocol: number) {
  const requests: string[] = []
  const server = createServer(({ url = '' }, response) => {
    requests.push(url)
    response.end(JSON.stringify({ protocol }))
  }).listen(0, '127.0.0.1')
  onTestFinished(() => server.close().closeAllConnections())
  await once(server, 'listening')
  return {
    requests,
    client: await connect({ url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, key: 'k' })
  }
}

it.each([PROTOCOL_VERSION - 1, PROTOCOL_VERSION + 1])(
  'sends nothing to a coordinator of version %i',
  async protocol => {
    const { client, requests } = await coordinatorOf(protocol)
    await expect(client.post('/v1/computing/jobs', {})).rejects.toMatchObject({ code: 'NS_E_VERSION' })
    expect(requests).toEqual(['/v1/computing/version'])
  }
)

it('asks once', async () => {
  const { client, requests } = await coordinatorOf(PROTOCOL_VERSION)
  await client.get('/first')
  await client.within(new AbortController().signal).get('/second')
  expect(requests).toEqual(['/v1/computing/version', '/first', '/second'])
})
