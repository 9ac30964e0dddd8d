import { randomBytes } from 'node:crypto'
import { readFileSync, realpathSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { onTestFinished, vi } from 'vitest'
import type { BlobRef } from '../../../src/model/services.ts'
import { Downloads, type WantedFile } from '../../../src/commands/worker/downloads.ts'
import { FileCache } from '../../../src/commands/worker/file-cache.ts'
import { PeerContent } from '../../../src/network/peer-content/peer-content.ts'
import { SharedBlobs } from '../../../src/network/peer-content/shared-blobs.ts'
import { TrackerService } from '../../../src/node/tracker-service.ts'
import { type BlobPart, sendBlob, type Sender } from '../../../src/protocol/commands.ts'
import { ProjectFiles } from '../../../src/commands/service/project-files.ts'
import { ContentLocks } from '../../../src/storage/content-locks.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { startNode, tempDir, until } from '../support/nodes.ts'

const log = createLogger(process.env['NIGHTSHIFT_TEST_LOG'] ?? 'silent')

/** A tracker and the content side of its workers, over libp2p on loopback. */
export async function startSwarm({ hasTracker = true, timeoutScale = 20 } = {}) {
  // a timeout on a busy machine would add a copy from the coordinator
  vi.stubEnv('NIGHTSHIFT_PEER_TIMEOUT_SCALE', String(timeoutScale))
  onTestFinished(() => void vi.unstubAllEnvs())
  const cwd = realpathSync(await tempDir())
  const files = new ProjectFiles(cwd, [])
  const [own, leased] = [new Set<string>(), new Set<string>()]
  const authorize = (peer: string): boolean => leased.has(peer)
  const tracker = new TrackerService({
    isOwn: peer => own.has(peer),
    mayFetchBlob: authorize,
    filesOf: () => files,
    log
  })
  onTestFinished(() => tracker.close())
  const coordinator = await startNode({ role: 'coordinator', authorize, ...(hasTracker ? { tracker } : {}) })
  const { self } = coordinator.transport
  const sent = { blobs: 0, files: 0 }

  async function addWorker({ isOwn = true, hasLease = true, spareBytes = Infinity } = {}) {
    const peers: PeerContent = new PeerContent({ transport: () => node.transport, mayUpload: () => true, log })
    const node = await startNode({ peers: [coordinator.address], authorize: () => false, granted: peers.granted })
    if (isOwn) own.add(node.transport.self)
    if (hasLease) leased.add(node.transport.self)
    await until(() => node.ups.length > 0)
    const locks = new ContentLocks()
    const shared = new SharedBlobs({
      peers,
      locks,
      blobs: node.blobs,
      fromCoordinator: async (...request) => {
        sent.blobs++
        await node.transport.fetch(...request)
      },
      isShared: () => true,
      spareBytes: () => spareBytes,
      onUnused: () => undefined
    })
    const to: Sender<BlobPart> = {
      send: (part, options) => downloads.receive(part, options?.payload ?? new Uint8Array()),
      drained: () => Promise.resolve()
    }
    const request = (keys: readonly string[]): void => {
      sent.files += keys.length
      for (const key of keys) void sendBlob(to, key, files.read(key), () => false)
    }
    const cache = new FileCache(join(node.dataDir, 'cache'))
    const downloads = new Downloads(cache, request, {
      jobId: 'job',
      fetch: async (wanted, signal) => await peers.fetch(self, wanted, signal)
    })
    onTestFinished(() => [downloads, shared, peers].forEach(part => part.close()))
    return {
      ...node,
      peers,
      locks,
      cache,
      fetch: async (ref: BlobRef, signal = new AbortController().signal) =>
        await shared.fetch(self, ref, node.blobs, signal),
      /** Resolves with the paths whose copy differs from the original. */
      fetchFiles: async (wanted: readonly (WantedFile & { path: string })[]) => {
        const { paths } = await downloads.lease(wanted).files
        return wanted.flatMap(({ key, path }) =>
          readFileSync(path).equals(readFileSync(paths.get(key) ?? '')) ? [] : path
        )
      }
    }
  }

  return {
    sent,
    addWorker,
    addBlob: async () => await coordinator.blobs.put(randomBytes(1_100_000)),
    addFiles: (sizes: readonly number[]) => {
      sizes.forEach((size, i) => writeFileSync(join(cwd, String(i)), randomBytes(size)))
      return files.offerNamed(Object.keys(sizes), () => true).filter(entry => entry.kind === 'file')
    }
  }
}
