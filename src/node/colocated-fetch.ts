import type { BlobRef, BlobSink } from '../model/services.ts'
import type { Transport } from '../protocol/transport.ts'
import type { OpenBlobStore } from '../storage/blob-store.ts'
import type { ColocatedNode } from './own-cluster.ts'
import { blobDirectory } from '../util/paths.ts'

/**
 * Wraps `fetch` to hard-link blobs from colocated nodes, which skips copying, encryption and hashing. Either node may
 * delete its link or exit at any time. This is safe because the blob references came over that node's connection and
 * only this user can write to its directory.
 */
export function withColocatedFetch(
  fetch: Transport['fetch'],
  blobs: OpenBlobStore,
  nodes: readonly ColocatedNode[]
): Transport['fetch'] {
  if (nodes.length === 0) return fetch
  const blobDirs = new Map(nodes.map(({ peer, dataDir }) => [peer, blobDirectory(dataDir)]))
  return async (peer, ref, into, signal) => {
    const blobDir = blobDirs.get(peer)
    if (blobDir === undefined || into !== blobs) await fetch(peer, ref, into, signal)
    else if (!(await blobs.adopt(blobDir, ref))) await fetch(peer, ref, withLateLinking(blobs, blobDir, ref), signal)
  }
}

/**
 * Retries the hard link after the first piece arrives. A coordinator copies input lazily, but has the chunk as a file
 * by the time it starts sending.
 */
function withLateLinking(blobs: OpenBlobStore, blobDir: string, ref: BlobRef): BlobSink {
  return {
    has: async sha256 => await blobs.has(sha256),
    put: async (data, options) => {
      if (data instanceof Uint8Array) return await blobs.put(data, options)
      const pieces = data[Symbol.asyncIterator]()
      try {
        const first = await pieces.next()
        if (first.done !== true && (await blobs.adopt(blobDir, ref))) return ref
        return await blobs.put(
          (async function* () {
            for (let next = first; next.done !== true; next = await pieces.next()) yield next.value
          })(),
          options
        )
      } finally {
        // an abandoned transfer would otherwise leak one of the peer's few streams
        await pieces.return?.()
      }
    }
  }
}
