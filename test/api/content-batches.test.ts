import { hash } from 'node:crypto'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import { LIMITS } from '../../src/model/limits.ts'
import { SMALL_BLOB_BYTES } from '../../src/model/services.ts'
import { connect, findCoordinator } from '../../src/sdk/client/connect.ts'
import type { Nightshift } from '../../src/sdk/client/nightshift.ts'
import { BatchedDownloads } from '../../src/sdk/client/small-content.ts'
import { uploadFiles } from '../../src/sdk/client/uploads.ts'
import { streamOf } from '../../src/util/byte-queue.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'

const ROUTE = '/v1/computing/content'
let network: LocalNetwork
let ada: Nightshift
let bob: Nightshift

beforeAll(async () => {
  network = await localNetwork(0)
  const owner = await findCoordinator(join(network.dir, 'coordinator'))
  const member = async (id: string): Promise<Nightshift> => {
    await owner.post('/v1/auth/users', { id })
    const { apiKey } = await owner.post<{ apiKey: string }>('/v1/auth/api_key', { name: id, userId: id })
    return await connect({ url: network.coordinator.apiUrl, key: apiKey })
  }
  ada = await member('ada')
  bob = await member('bob')
})
afterAll(async () => await network.close())

const asFile = (content: Buffer, index = 0) => ({
  path: `${index}`,
  size: content.length,
  open: () => streamOf(content)
})

it('moves small, empty, equal and large files there and back, the small ones together', async () => {
  const sizes = [0, 1, 1, SMALL_BLOB_BYTES, SMALL_BLOB_BYTES + 1]
  const contents = [
    ...sizes.map(size => Buffer.alloc(size, 0xfe)),
    ...Array.from({ length: 2 * LIMITS.batchedFiles }, (_, index) => Buffer.alloc(SMALL_BLOB_BYTES, `${index},`))
  ]
  const [upload, download] = [vi.spyOn(ada, 'upload'), vi.spyOn(ada, 'download')]
  const refs = await uploadFiles(ada, contents.map(asFile))
  expect(refs.map(({ sha256 }) => sha256)).toEqual(contents.map(content => hash('sha256', content)))
  const source = new BatchedDownloads(ada, refs)
  for (const ref of refs.slice(1))
    expect(hash('sha256', Buffer.concat(await Array.fromAsync(await source.open(ref, 0))))).toBe(ref.sha256)
  expect([upload.mock.calls.length, download.mock.calls.length]).toEqual([1, 1])
})

it("neither reveals nor gives away another member's content", async () => {
  const [{ sha256 = '' } = {}] = await uploadFiles(ada, [asFile(Buffer.from('secret'))])
  expect(await ada.post(`${ROUTE}/missing`, { hashes: [sha256] })).toMatchObject({ missing: [] })
  expect(await bob.post(`${ROUTE}/missing`, { hashes: [sha256] })).toMatchObject({ missing: [sha256] })
  expect(await bob.get(`${ROUTE}/batch?hashes=${sha256}`)).toEqual({})
})

it('refuses a file that is too large for a batch', async () => {
  const data = [Buffer.alloc(SMALL_BLOB_BYTES + 1).toString('base64')]
  await expect(ada.post(`${ROUTE}/batch`, { data })).rejects.toMatchObject({ code: 'NS_E_TOO_LARGE' })
})
