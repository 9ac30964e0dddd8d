import { dirname, join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { loadIdentity } from '../network/identity.ts'
import { startWorker } from '../node/worker-node.ts'
import { ensurePrivateDirectory } from '../fs/private-directory.ts'
import { serveCoordinator, type ServedCoordinator, type ServedCoordinatorOptions } from './coordinator.ts'
import { pick } from '../util/pick.ts'

const CONNECT_MS = 10_000
const POLL_MS = 5

/**
 * A coordinator and its only worker in one process, for a cluster that lasts one command. Most of a node's start is
 * loading the program, which then happens once. The worker has no HTTP API; its data lies beside the coordinator's.
 */
export async function serveStandalone(options: ServedCoordinatorOptions, slots: number): Promise<ServedCoordinator> {
  const dataDir = join(dirname(options.dataDir), 'worker-1')
  await ensurePrivateDirectory(dataDir)
  const { peerId } = await loadIdentity(dataDir)
  const coordinator = await serveCoordinator({ ...options, own: [peerId], beside: [{ peer: peerId, dataDir }] })
  try {
    const worker = await startWorker({
      ...pick(options, ['listen', 'mdns', 'profile', 'reach', 'containers', 'log']),
      allowProcessIsolation: options.allowProcessIsolation ?? false,
      dataDir,
      slots,
      peers: coordinator.addresses,
      own: [coordinator.peerId],
      beside: [{ peer: coordinator.peerId, dataDir: options.dataDir }],
      sandboxes: options.isForCommands === true ? new Map() : undefined,
      skipBenchmark: true
    })
    // a job that came earlier would report that no machine is connected
    const end = Date.now() + CONNECT_MS
    while (coordinator.slots() === 0 && Date.now() < end) await delay(POLL_MS)
    return {
      ...coordinator,
      failed: Promise.race([coordinator.failed, worker.failed]),
      close: async () => await worker.close({ drain: false }).finally(coordinator.close)
    }
  } catch (error) {
    await coordinator.close()
    throw error
  }
}
