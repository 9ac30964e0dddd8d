import { hostname } from 'node:os'
import { BASE_CREDIT, lenderCredit } from '../ledger/payment-channel.ts'
import { type Hardware, machineName } from '../model/machine.ts'
import type { Store } from '../model/services.ts'
import { type Identity, loadIdentity } from '../network/identity.ts'
import { nodeSigner } from '../protocol/signing.ts'
import { NO_CONTAINERS } from '../runtime/containers/owner-settings.ts'
import { readHardware } from '../runtime/hardware/hardware.ts'
import type { RunnerIsolation } from '../runtime/sandbox/isolation.ts'
import type { OpenBlobStore } from '../storage/blob-store.ts'
import { neededContent } from '../worker/attempt-lifecycle.ts'
import { loadWorker } from '../worker/restore.ts'
import type { WorkerConfig, WorkerState } from '../worker/state.ts'
import { claimDataDir, openNodeBlobs, openNodeStore, requireNoCoordinator } from './data-dir.ts'
import { clampToHardware, ownNumericClass } from './machine-watch.ts'
import { type LoadedSettings, readOwnerSettings } from './owner-watch.ts'
import type { NodeStart } from './resource-stack.ts'
import { NOTHING_OFFERED } from './worker-offer.ts'
import { isolationFor, type WorkerOptions } from './worker-options.ts'
import { pick } from '../util/pick.ts'

/** Mirror snapshot threshold, kept low because a worker has little state and a small disk quota. */
const SNAPSHOT_BYTES = 4 * 1024 * 1024

/** What a worker reads from its machine and its data directory. Its other components are built on this. */
export interface WorkerData extends NodeStart<WorkerOptions> {
  /** undefined if only containers may run */
  readonly isolation: RunnerIsolation | undefined
  readonly identity: Identity
  readonly store: Store
  readonly blobs: OpenBlobStore
  readonly hardware: Hardware
  readonly slots: number
  readonly cores: number
  readonly state: WorkerState
  readonly settings: LoadedSettings | undefined
}

export async function openWorkerData(start: NodeStart<WorkerOptions>): Promise<WorkerData> {
  const { options, opened } = start
  const { signal } = start.closing
  const { dataDir, log, ownerSettings } = options
  const isolation = await isolationFor(options)
  await claimDataDir(dataDir)
  const identity = await loadIdentity(dataDir)
  const storeOptions = { snapshotBytes: SNAPSHOT_BYTES, signal }
  const store = opened.add('store', await openNodeStore(dataDir, identity, log, storeOptions))
  await requireNoCoordinator(store, dataDir)
  const blobs = opened.add('blobs', await openNodeBlobs(dataDir, log, signal))
  const hardware = await readHardware(dataDir)
  const config = await configFor(options, hardware, isolation)
  const state = await loadWorker(store, nodeSigner(identity.peerId, identity.privateKey.raw), config, NOTHING_OFFERED)
  // drop cached apps and the input of tasks that died with the previous process
  await blobs.keepOnly(neededContent(state))
  // The next start would drop them too, but after `lend remove` there may be none.
  if (options.lentTo !== undefined)
    opened.onClose('cached content', async () => await blobs.keepOnly(neededContent(state)))
  const settings = ownerSettings === undefined ? undefined : await readOwnerSettings(dataDir, ownerSettings)
  if (settings !== undefined) state.owner.rules = settings.rules
  const { slots, cores } = config
  return { ...start, isolation, identity, store, blobs, hardware, slots, cores, state, settings }
}

async function configFor(
  options: WorkerOptions,
  hardware: Hardware,
  isolation: RunnerIsolation | undefined
): Promise<WorkerConfig> {
  const { cores, memoryMiB } = clampToHardware(pick(options, ['cores', 'memoryMiB']), hardware)
  if (cores < (options.cores ?? 0) || memoryMiB < (options.memoryMiB ?? 0))
    options.log.warn({ cores, memoryMiB }, 'the configured limits exceed this machine: offering what it has')
  // a joined or lent machine has a slot for each core, and its owner's CPU limit decides how many are used
  const share = options.ownCluster === undefined && options.lentTo === undefined ? 0.5 : 1
  const slots = options.slots ?? Math.max(1, Math.floor(hardware.cores * share))
  return {
    slots,
    priceLevel: options.priceLevel ?? 1000,
    price: options.price,
    images: (options.containers ?? NO_CONTAINERS).names,
    isolation: isolation ?? 'process',
    operator: options.operator ?? '',
    name: machineName(options.name ?? hostname()),
    ...options.publicNames,
    own: new Set(options.own),
    lentTo: options.lentTo,
    ephemeral: options.ephemeral,
    hardware,
    numericClass: await ownNumericClass(hardware),
    memoryMiB,
    cores,
    creditLimit: options.creditLimit ?? (options.lentTo === undefined ? BASE_CREDIT : lenderCredit(slots))
  }
}
