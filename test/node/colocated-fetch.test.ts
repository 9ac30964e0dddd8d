import { randomBytes } from 'node:crypto'
import { expect, it } from 'vitest'
import { BLOB_STREAMS_PER_PEER } from '../../src/network/blob-server.ts'
import { withColocatedFetch } from '../../src/node/colocated-fetch.ts'
import { openBlobStore } from '../../src/storage/blob-store.ts'
import { deadline } from '../../src/util/deadline.ts'
import { startPair, tempDir } from '../network/support/nodes.ts'

it('fetches from a co-located node after many aborted transfers', async () => {
  const { a, b } = await startPair()
  const blobs = await openBlobStore(await tempDir())
  try {
    let recall = new AbortController()
    const ref = await a.blobs.put(randomBytes(2 ** 20))
    // Simulates a file system without hard links, and a recall during the first write.
    const put = blobs.put.bind(blobs)
    blobs.put = async (data, options) => {
      recall.abort()
      return await put(data, options)
    }
    const fetch = withColocatedFetch(b.transport.fetch, blobs, [{ peer: a.transport.self, dataDir: a.dataDir }])
    for (let i = 0; i < BLOB_STREAMS_PER_PEER; i++) {
      recall = new AbortController()
      await expect(fetch(a.transport.self, ref, blobs, recall.signal)).rejects.toMatchObject({ code: 'NS_E_ABORTED' })
    }
    await fetch(a.transport.self, ref, blobs, deadline(60_000))
    expect(await blobs.has(ref.sha256)).toBe(true)
  } finally {
    await blobs.close()
  }
})
