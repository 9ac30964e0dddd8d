import { hash } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { expect, it, onTestFinished } from 'vitest'
import { type Grant, TransferDelegate } from '../../src/network/signed-transfers.ts'
import { type BucketTransferOptions, BucketTransfers } from '../../src/node/bucket-transfers.ts'
import { Lease } from '../../src/protocol/control.ts'
import { createLogger } from '../../src/util/logger.ts'
import { memoryBlobs } from '../network/support/memory-blobs.ts'
import { startNode, until } from '../network/support/nodes.ts'

const BYTES = Buffer.from('the content of an object')
const REF = { sha256: hash('sha256', BYTES), size: BYTES.length }
const { signal } = new AbortController()

/** A worker that has `BYTES`, its coordinator, and a server that answers every GET with `served`. */
async function setUp(options: Partial<BucketTransferOptions> = {}, served = BYTES) {
  const received: string[] = []
  const server = createServer((request, response) => {
    void buffer(request).then(body => {
      received.push(`${request.method} ${body.toString()}`)
      response.end(request.method === 'GET' ? served : undefined)
    })
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/key`
  const grant: Grant = { url, headers: { 'content-length': `${REF.size}` }, isOwners: true }
  const [log, blobs, yes] = [createLogger('silent'), memoryBlobs(), () => true]
  await blobs.put(BYTES)
  const rules = { isOwn: yes, isAllowed: yes, takesWork: yes, isRevealedTo: yes, ...options }
  const transfers = new BucketTransfers({ blobs, log, routers: () => [], ...rules })
  onTestFinished(async () => {
    await transfers.close()
    server.close()
  })
  const delegate = new TransferDelegate(log, async () => grant)
  const coordinator = await startNode({ role: 'coordinator', buckets: delegate })
  const worker = await startNode({ peers: [coordinator.address], buckets: transfers })
  await until(() => worker.ups.length === 1 && coordinator.ups.length === 1)
  const [peer, self] = [coordinator.transport.self, worker.transport.self]
  delegate.setCapable(self, true)
  return {
    received,
    transfers,
    isAvailable: () => delegate.isAvailable(self),
    ask: async (content: { sha256?: string; size: number }) =>
      await delegate.transfer(self, content, async () => grant, signal),
    fetch: async (into = memoryBlobs()) => {
      const input = { sha256: Buffer.from(REF.sha256, 'hex'), size: REF.size, inline: new Uint8Array() }
      transfers.noteLeases({ peer, messages: [{ lease: Lease.decode(Lease.encode({ input, isInBucket: true })) }] })
      return await transfers.fetch(peer, REF, into, signal)
    }
  }
}

it('hashes, uploads and downloads for its own coordinator, and counts the traffic', async () => {
  const { ask, fetch, received, transfers } = await setUp()
  expect([await ask({ size: REF.size }), await ask(REF), await fetch()]).toEqual([REF.sha256, REF.sha256, true])
  expect(received).toEqual(['GET ', `PUT ${BYTES.toString()}`, 'GET '])
  expect(transfers.trafficBytes).toBe(3 * REF.size)
})

it.each<readonly [string, Partial<BucketTransferOptions>, { sha256?: string; size: number }]>([
  ['a hash for a stranger', { isOwn: () => false }, { size: REF.size }],
  ['a hash while it is paused', { takesWork: () => false }, { size: REF.size }],
  ["an upload to a stranger's private address", { isOwn: () => false }, REF],
  ['an upload of content that it has not revealed', { isRevealedTo: () => false }, REF],
  ['an upload of another size', {}, { ...REF, size: 1 }],
  ["an upload against the owner's rules", { isAllowed: () => false }, REF]
])('refuses %s, and is not asked again for a while', async (_, options, content) => {
  const { ask, received, isAvailable } = await setUp(options)
  expect([await ask(content), received, isAvailable()]).toEqual([undefined, [], false])
})

it.each(['THE content of an object', 'a longer content than that of the lease'])(
  'stores no input that differs from its lease',
  async served => {
    const { fetch, received } = await setUp({}, Buffer.from(served))
    const into = memoryBlobs()
    expect([await fetch(into), await fetch(into), await into.has(REF.sha256)]).toEqual([false, false, false])
    expect(received, 'the second goes straight to the coordinator').toHaveLength(1)
  }
)
