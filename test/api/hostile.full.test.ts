import { once } from 'node:events'
import { createServer } from 'node:http'
import { type AddressInfo, connect } from 'node:net'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { readEndpoint } from '../../src/api/endpoint.ts'
import { openConnections } from '../../src/network/network-guard.ts'
import { openRemoteStore } from '../../src/data/sources/remote-stores.ts'
import { localNetwork } from '../support/network.ts'

/** A coordinator with two members and a request helper. */
async function coordinatorWithTwoUsers() {
  const network = await localNetwork(0)
  onTestFinished(async () => {
    await network.close()
  })
  const ask = async (path: string, token: string, body: object): Promise<Response> =>
    await fetch(`${network.coordinator.apiUrl}/v1${path}`, {
      method: 'POST',
      headers: { 'content-type': 'application/json', authorization: token },
      body: JSON.stringify(body)
    })
  const owner = (await readEndpoint(join(network.dir, 'coordinator')))?.token ?? ''
  const keyOf = async (id: string): Promise<string> => {
    await ask('/auth/users', owner, { id })
    return ((await (await ask('/auth/api_key', owner, { name: id, userId: id })).json()) as { apiKey: string }).apiKey
  }
  return { network, ask, eve: await keyOf('eve'), zoe: await keyOf('zoe') }
}

it('one key cannot fill the memory of the coordinator with jobs', async () => {
  const { ask, eve, zoe } = await coordinatorWithTwoUsers()
  const long = { app: 'a', params: { app: { text: 'a'.repeat(3 * 2 ** 20) } } }
  const statuses: number[] = []
  for (let i = 0; i < 43; i++) statuses.push((await ask('/computing/jobs', eve, long)).status)
  expect(statuses).toEqual([...Array<number>(42).fill(200), 413])
  expect((await ask('/computing/jobs', zoe, { app: 'a' })).status).toBe(200)
})

it('one key cannot take all connections to the API', async () => {
  const { network, ask, eve, zoe } = await coordinatorWithTwoUsers()
  const port = Number(new URL(network.coordinator.apiUrl).port)
  const taken = Array.from({ length: 520 }, () =>
    connect(port, '127.0.0.1')
      .on('error', () => undefined)
      .resume()
  )
  for (const socket of taken)
    socket.write(`GET /v1/computing/live HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: ${eve}\r\n\r\n`)
  await vi.waitFor(() => expect(taken.filter(socket => socket.destroyed).length).toBeGreaterThan(200), 60_000)
  for (let i = 0; i < 5; i++) expect((await ask('/computing/jobs/runningTasks', zoe, {})).status).toBe(200)
  for (const socket of taken) socket.destroy()
})

it('rejects a bucket listing of endless empty pages', async () => {
  let pages = 0
  const bucket = createServer((_, response) => {
    // Terminates even if the coordinator has no limit.
    const next = pages++ < 3000 ? '<NextContinuationToken>again</NextContinuationToken>' : ''
    response.end(`<ListBucketResult>${next}</ListBucketResult>`)
  }).listen(0, '127.0.0.1')
  const connections = openConnections(true)
  onTestFinished(async () => {
    await connections.close()
    bucket.close()
  })
  await once(bucket, 'listening')
  const endpoint = `http://127.0.0.1:${(bucket.address() as AddressInfo).port}`
  const store = await openRemoteStore({ kind: 's3', bucket: 'b', path: '', region: 'r', endpoint }, connections)
  await expect(store.list(new AbortController().signal)).rejects.toMatchObject({ code: 'NS_E_TOO_LARGE' })
  expect(pages).toBeLessThan(2000)
})
