import { join } from 'node:path'
import type { BlobRef, BlobStore } from '../model/services.ts'
import type { Transport } from '../protocol/transport.ts'
import type { OpenBlobStore } from '../storage/blob-store.ts'
import type { Beside } from './own-cluster.ts'

/**
 * Fetches content as `fetch` does, except from nodes beside this one: their files get a second name here, so that
 * nothing is copied, encrypted or hashed again. Each node may delete its name, or be gone, at any time. The leases and
 * results that name this content came over the connection with that node, and only this user can write to its folder.
 */
export function fetchBeside(
  fetch: Transport['fetch'],
  blobs: OpenBlobStore,
  nodes: readonly Beside[]
): Transport['fetch'] {
  if (nodes.length === 0) return fetch
  const folders = new Map(nodes.map(({ peer, dataDir }) => [peer, join(dataDir, 'blobs')]))
  return async (peer, ref, into, signal) => {
    const folder = folders.get(peer)
    if (folder === undefined || into !== blobs) await fetch(peer, ref, into, signal)
    else if (!(await blobs.adopt(folder, ref))) await fetch(peer, ref, adoptingLate(blobs, folder, ref), signal)
  }
}

/**
 * A coordinator copies the input of a job while its first chunks run already. When it sends the first piece of a chunk,
 * it has the chunk as a file, and the rest need not be sent.
 */
function adoptingLate(blobs: OpenBlobStore, folder: string, ref: BlobRef): Pick<BlobStore, 'has' | 'put'> {
  return {
    has: async sha256 => await blobs.has(sha256),
    put: async (data, options) => {
      if (data instanceof Uint8Array) return await blobs.put(data, options)
      const pieces = data[Symbol.asyncIterator]()
      try {
        const first = await pieces.next()
        if (first.done !== true && (await blobs.adopt(folder, ref))) return ref
        return await blobs.put(
          (async function* () {
            for (let next = first; next.done !== true; next = await pieces.next()) yield next.value
          })(),
          options
        )
      } finally {
        // else a transfer that was given up would keep its stream for good, and a peer has only a few
        await pieces.return?.()
      }
    }
  }
}
