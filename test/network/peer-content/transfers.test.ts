import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer } from 'node:net'
import { pipeline } from 'node:stream'
import { expect, it, onTestFinished, vi } from 'vitest'
import { PeerUploads } from '../../../src/network/peer-content/uploads.ts'
import { until } from '../support/nodes.ts'
import { startSwarm } from './swarm.ts'

const SIZES = [1_100_000, ...Array.from({ length: 60 }, (_, i) => 1 + 700 * i)]

it('sends blobs and files once to workers that ask at the same moment', async () => {
  const { addWorker, addBlob, addFiles, sent } = await startSwarm()
  const workers = await Promise.all([addWorker(), addWorker(), addWorker(), addWorker()])
  const [blob, files] = [await addBlob(), addFiles(SIZES)]
  await Promise.all(
    workers.map(async ({ fetch, fetchFiles, blobs, locks }) => {
      expect(await fetchFiles(files)).toEqual([])
      await fetch(blob)
      expect([await blobs.has(blob.sha256), locks.isLocked(blob.sha256)]).toEqual([true, true])
    })
  )
  expect(sent).toEqual({ blobs: 1, files: SIZES.length })
})

it('falls back from a corrupt blob, and does not ask that peer again', async () => {
  const { addWorker, addBlob, sent } = await startSwarm()
  const [holder, receiver] = [await addWorker(), await addWorker()]
  const served = vi.spyOn(holder.blobs, 'content')
  for (const blob of [await addBlob(), await addBlob()]) {
    await holder.fetch(blob)
    holder.blobs.plant(blob.sha256, randomBytes(blob.size))
    await receiver.fetch(blob)
  }
  expect([served.mock.calls.length, sent.blobs]).toEqual([1, 4])
})

it.each(['copy', 'original'])('delivers the right files after the %s was overwritten', async which => {
  const { addWorker, addFiles } = await startSwarm()
  const [holder, receiver, files] = [await addWorker(), await addWorker(), addFiles(SIZES)]
  await holder.fetchFiles(files)
  for (const { key, path, size = 0 } of files)
    writeFileSync(which === 'copy' ? (holder.cache.find(key)?.path ?? '') : path, randomBytes(size))
  expect(await receiver.fetchFiles(files)).toEqual([])
})

it('falls back when the copy was evicted, or its holder dies during the transfer', async () => {
  const { addWorker, addBlob, sent } = await startSwarm()
  const [holder, receiver, evicted, kept] = [await addWorker(), await addWorker(), await addBlob(), await addBlob()]
  for (const blob of [evicted, kept]) await holder.fetch(blob)
  await holder.blobs.delete(evicted.sha256)
  await receiver.fetch(evicted)
  const served = vi.spyOn(holder.blobs, 'content').mockReturnValue(new Promise(() => undefined))
  const fetching = receiver.fetch(kept)
  await until(() => served.mock.calls.length > 0)
  await holder.transport.close()
  await fetching
  expect(sent.blobs).toBe(4)
})

it('serves only the granted content, to that peer, while its transfer lasts', async () => {
  const { addWorker, addBlob, sent } = await startSwarm()
  const [holder, receiver, untrusted] = [await addWorker(), await addWorker(), await addWorker({ isOwn: false })]
  const [blob, other] = [await addBlob(), await addBlob()]
  const expectDenied = async ({ transport, blobs }: typeof holder, ref = blob): Promise<void> => {
    await transport.peerLinks.connect(holder.transport.self, [holder.address])
    const fetching = transport.fetch(holder.transport.self, ref, blobs, new AbortController().signal)
    await expect(fetching).rejects.toMatchObject({ code: 'NS_E_UNAUTHORIZED' })
  }
  for (const ref of [blob, other]) await holder.fetch(ref)
  await untrusted.fetch(other)
  expect(sent.blobs).toBe(3)
  await expect((await addWorker({ hasLease: false })).fetch(blob)).rejects.toMatchObject({ code: 'NS_E_UNAUTHORIZED' })

  const served = vi.spyOn(holder.blobs, 'content').mockReturnValueOnce(new Promise(() => undefined))
  const cancel = new AbortController()
  const fetching = receiver.fetch(blob, cancel.signal)
  await until(() => served.mock.calls.length > 0)
  await expectDenied(untrusted)
  await expectDenied(receiver, other)
  cancel.abort()
  await expect(fetching).rejects.toMatchObject({ code: 'NS_E_ABORTED' })
  await until(() => holder.peers.granted(receiver.transport.self, blob.sha256) === undefined)
  await expectDenied(receiver)
})

it('dials a holder again that dropped the first handshake', async () => {
  const { addWorker } = await startSwarm()
  const [holder, receiver] = [await addWorker(), await addWorker()]
  const port = Number(/\/tcp\/(\d+)/.exec(holder.address)?.[1])
  let dials = 0
  const proxy = createServer(socket => {
    if (++dials === 1) socket.destroy()
    else pipeline(socket, connect(port, '127.0.0.1'), socket, () => undefined)
  })
  onTestFinished(() => void proxy.close())
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  const address = `/ip4/127.0.0.1/tcp/${(proxy.address() as AddressInfo).port}`
  await receiver.transport.peerLinks.connect(holder.transport.self, [address])
  expect(dials).toBeGreaterThan(1)
})

it('declines a grant for content that it did not fetch for that coordinator', async () => {
  const uploads = new PeerUploads()
  expect(await uploads.grant({ type: 'grant', grant: 1, id: 'x', sha256: 'x', peer: 'p' })).toBe(false)
  expect(uploads.find('p', 'x')).toBeUndefined()
})

it('works with a coordinator that has no tracker', async () => {
  const { addWorker, addBlob, addFiles, sent } = await startSwarm({ hasTracker: false })
  const worker = await addWorker()
  await worker.fetch(await addBlob())
  expect(await worker.fetchFiles(addFiles(SIZES))).toEqual([])
  expect(sent).toEqual({ blobs: 1, files: SIZES.length })
})

it('keeps only the newest blobs for others when disk space is short', async () => {
  const { addWorker, addBlob } = await startSwarm()
  const [older, newer] = [await addBlob(), await addBlob()]
  const { fetch, locks } = await addWorker({ spareBytes: newer.size })
  for (const blob of [older, newer]) await fetch(blob)
  await until(() => !locks.isLocked(older.sha256))
  expect(locks.isLocked(newer.sha256)).toBe(true)
})
