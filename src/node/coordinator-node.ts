import { join } from 'node:path'
import { superseded } from '../coordinator/billing/takeover.ts'
import { CoordinatorAccess } from '../coordinator/access/coordinator-access.ts'
import { finishCoordinatorTurn, handleCoordinatorEvent } from '../coordinator/coordinator.ts'
import type { CoordinatorEvent } from '../coordinator/events.ts'
import { BlockRegistry } from '../coordinator/io/block-registry.ts'
import { imageBlobStore, jobsWithInput } from '../coordinator/io/content/job-content.ts'
import { JobContentLocks } from '../coordinator/io/content/job-locks.ts'
import { contentOfLeases, secretsOfLeases } from '../coordinator/io/content/served-content.ts'
import type { CoordinatorIo } from '../coordinator/io/coordinator-io.ts'
import { maxReferenceRuns } from '../coordinator/verification/local-checks.ts'
import { SANDBOX_IDLE_MS } from '../runtime/idle-timeout-executor.ts'
import { WarmPool } from '../runtime/warm/warm-pool.ts'
import { EffectRunner } from '../coordinator/io/effect-runner.ts'
import { ImageCredentials } from '../coordinator/io/image-credentials.ts'
import { imagesInUse, listedImagesOf } from '../coordinator/io/job-images.ts'
import { JobListeners } from '../coordinator/io/job-logs.ts'
import { JobStorages } from '../coordinator/io/buckets/job-storages.ts'
import { RevealInbox } from '../coordinator/io/reveal-inbox.ts'
import { StepProgress } from '../coordinator/io/step-progress.ts'
import { Turn } from '../coordinator/turn.ts'
import { TransferDelegate } from '../network/signed-transfers.ts'
import { RouterAddresses } from '../network/router-addresses.ts'
import { DiskReserve } from '../fs/disk-reserve.ts'
import { errorView } from '../model/errors.ts'
import { imageArchitecture } from '../model/machine.ts'
import { readNetworkKey } from '../network/network-key.ts'
import { openTransport, type TransportOptions } from '../network/transport.ts'
import type { Transport } from '../protocol/transport.ts'
import { NO_CONTAINERS } from '../runtime/containers/owner-settings.ts'
import { ImageLibrary } from '../runtime/images/library.ts'
import { CommandService } from '../commands/service/command-service.ts'
import { Pools } from '../service/pools/pools.ts'
import { openService, openServiceParts } from '../service/service.ts'
import { archiveDirs, openJournalArchive } from '../storage/journal-archive.ts'
import { lentDirectory } from '../util/paths.ts'
import { isOwnOrAllowlisted } from '../coordinator/verification/trust.ts'
import { BorrowedContent } from './borrowed-content.ts'
import { withColocatedFetch } from './colocated-fetch.ts'
import { type CoordinatorData, openCoordinatorData } from './coordinator-data.ts'
import type { CoordinatorOptions } from './coordinator-options.ts'
import { withCorruptionHandler } from './data-dir.ts'
import { EventLoop } from './event-loop.ts'
import { LedgerMaintenance } from './ledger-maintenance.ts'
import { ToolsWatch } from './machine-watch.ts'
import { baseTransportOptions } from './node-options.ts'
import { TrackerService } from './tracker-service.ts'
import { buildNode } from './resource-stack.ts'
import { systemClock, systemRandom } from './system-services.ts'
import { commandJobSource } from '../commands/service/job-source.ts'
import type { NodeService } from './node-service.ts'
import { RESERVE_BYTES } from '../fs/disk-reserve.ts'
import { KeepAwake } from './keep-awake.ts'
import { JobWaits } from '../coordinator/io/job-waits.ts'
import type { Finding } from '../model/findings.ts'
import { PROBLEM_CHECK_MS, ProblemList } from '../service/problems/problems.ts'
import { AssetLibrary } from '../coordinator/io/assets/asset-library.ts'
import { LayerPieces } from '../storage/pieces/layer-pieces.ts'
import { ServedPieces } from '../coordinator/io/assets/served-pieces.ts'
import { jobFinal } from '../model/states.ts'
import { TREE_STORES_DIR } from '../storage/pieces/tree-store.ts'

const TICK_MS = 250
const DISK_POLL_MS = 2000
/** How often peer-observed addresses are checked for a new public address of the router. */
const ROUTER_POLL_MS = 2000

interface CoordinatorNode {
  readonly peerId: string
  readonly addresses: readonly string[]
  readonly service: NodeService
  /** Resolves with the cause of a fatal error. */
  readonly failed: Promise<Error>
  readonly close: () => Promise<void>
}

/**
 * Builds and starts a coordinator, without its API. Its components close in the reverse order.
 * @throws NS_E_DATA_LOCKED if another node uses the data directory
 * @throws NS_E_DATA_CORRUPT if the database or ledger fails verification
 */
export async function startCoordinator(options: CoordinatorOptions): Promise<CoordinatorNode> {
  return await buildNode(options, async start => {
    const data = await openCoordinatorData(start)
    const { opened, identity, closing, failed } = data
    const later: Later = {
      transport: () => transport,
      io: () => io,
      loop: () => loop,
      receiver: () => receiver,
      commands: Promise.withResolvers()
    }
    const storage = await openStorage(data, later)
    // peers can connect from here on, so do not await anything until the event loop exists
    const open = options.openTransport ?? openTransport
    const transport: Transport = opened.add('network', await open(transportOptions(data, storage, later)))
    const io: CoordinatorIo = ioOf(data, storage, later)
    const receiver: RevealInbox = new RevealInbox(io)
    const loop: CoordinatorLoop = startLoop(data, io)
    storage.blobs.copyParts()
    startWatches(data, io, storage.routers, loop)
    later.service = await openServices(data, storage, io, later)
    return {
      peerId: identity.peerId,
      addresses: transport.addresses(),
      service: later.service,
      failed,
      close: async () => {
        closing.abort()
        await opened.close()
      }
    }
  })
}

type CoordinatorLoop = EventLoop<CoordinatorEvent, Turn>
type Storage = Awaited<ReturnType<typeof openStorage>>

/** How a component reaches those that start after it. */
interface Later {
  readonly transport: () => Transport
  readonly io: () => CoordinatorIo
  readonly loop: () => CoordinatorLoop
  readonly receiver: () => RevealInbox
  /** jobs resume before the command service is open */
  readonly commands: PromiseWithResolvers<CommandService>
  /** unset until everything has started */
  service?: NodeService
}

/** Opens the content, the journal archive, and the service's secrets and data sources. */
async function openStorage({ options, opened, state, database, stored, calendar }: CoordinatorData, later: Later) {
  const { dataDir, log } = options
  const store = withCorruptionHandler(database, error => later.loop().fail(error))
  const blobs = opened.add(
    'borrowed content',
    await BorrowedContent.open(stored, {
      store,
      dir: lentDirectory(dataDir),
      onLost: (sha256, error) => {
        for (const id of jobsWithInput(state, sha256))
          later.loop().post({ kind: 'step-failed', jobId: id, error: errorView(error) })
      }
    })
  )
  const networkKey =
    options.reach?.networkKey === undefined ? undefined : await readNetworkKey(options.reach.networkKey)
  const routers = new RouterAddresses(() => later.transport().seenAt())
  const serviceOptions = {
    dataDir,
    store,
    // keys, invitations and the like expire at a date
    clock: { now: calendar.date, calendar },
    random: systemRandom,
    allowInnerSources: options.allowInnerSources === true,
    routers: () => routers.found,
    colocatedWorker: options.ownCluster?.beside?.peer,
    certificate: options.certificate,
    log,
    ...(networkKey === undefined ? {} : { networkKey })
  }
  const parts = await openServiceParts(serviceOptions)
  opened.add('connections', parts.connections)
  const secrets: CoordinatorIo['secrets'] = async (user, ids) => await parts.secrets.variables(user, ids)
  const archive = await openJournalArchive(archiveDirs(dataDir), message => log.warn({}, message))
  const transfers = new TransferDelegate(
    log,
    async (worker, sha256) => await later.io().storage.leased(worker, sha256)?.grant()
  )
  const treesDir = join(dataDir, TREE_STORES_DIR)
  const assets = new AssetLibrary(treesDir, store, serviceOptions.clock)
  const layers = new LayerPieces(treesDir, blobs, serviceOptions.clock)
  await Promise.all([assets.load(), layers.load()])
  // a restored backup lacks them
  for (const { record } of state.jobs.values())
    for (const image of jobFinal(record) ? [] : listedImagesOf(record.spec))
      await layers.withListings(image).catch((err: unknown) => log.warn({ err }, "a job's image cannot be read"))
  return { store, blobs, routers, serviceOptions, parts, secrets, archive, transfers, assets, layers }
}

function transportOptions(
  data: CoordinatorData,
  { blobs, secrets, transfers }: Storage,
  later: Later
): TransportOptions {
  const { options, opened, state } = data
  const { log } = options
  const post = (event: CoordinatorEvent): void => later.loop().post(event)
  const authorize = contentOfLeases(state)
  const pieces = new ServedPieces(later.io)
  const tracker = new TrackerService({
    isOwn: peer => state.ownMachines.has(peer) && !state.dismissed.has(peer),
    mayFetchBlob: (peer, sha256) => authorize(peer, sha256) || pieces.mayFetch(peer, sha256),
    filesOf: (peer, jobId) => later.service?.commands.filesOf(peer, jobId),
    log
  })
  opened.add('tracker', tracker)
  const base = baseTransportOptions('coordinator', options, () => later.service?.invitations.name)
  return {
    ...base,
    hello: () => ({ ...base.hello(), bundle: later.service?.page.bundle() }),
    api: options.peerApi,
    web: options.web,
    blobs,
    isAllowlisted: peer => isOwnOrAllowlisted(state, peer),
    isKnown: peer =>
      isOwnOrAllowlisted(state, peer) ||
      (state.workers.get(peer)?.inFlight.size ?? 0) > 0 ||
      (state.reputations.get(peer)?.passes ?? 0) > 0,
    isHeldUp: () => later.loop().isHeldUp,
    authorize,
    granted: (peer, sha256) => later.io().storage.leased(peer, sha256) ?? pieces.find(peer, sha256),
    buckets: transfers,
    tracker,
    joins: () => later.service?.joinTokens,
    secretsFor: secretsOfLeases(state, { clock: systemClock, secrets }),
    events: {
      onPeerUp: (peer, hello, network) => {
        transfers.setCapable(peer, hello.signedRequests === true)
        post({ kind: 'peer-up', peer, role: hello.role, network })
      },
      onPeerDown: peer => {
        transfers.setCapable(peer, false)
        post({ kind: 'peer-down', peer })
      },
      onFrame: async frame => {
        later.receiver().receive(frame)
        await later.loop().waitForCapacity(frame.bytes)
      }
    }
  }
}

function ioOf(data: CoordinatorData, storage: Storage, later: Later): CoordinatorIo {
  const { store, blobs, archive, parts, secrets, transfers } = storage
  const { options, state, containers, executors, caches, memoryMiB, logs } = data
  const { dataDir, log, containers: containerOptions = NO_CONTAINERS } = options
  const transport = later.transport()
  const locks = new JobContentLocks(systemClock)
  const images = new ImageLibrary({
    blobs: imageBlobStore(blobs, { store, clock: systemClock, locks }),
    store,
    local: async reference => await containers.localImage(reference),
    architecture: imageArchitecture(),
    maxBytes: containerOptions.rules.maxBytes,
    quotaBytes: containerOptions.rules.quotaBytes,
    needed: () => imagesInUse(state),
    now: systemClock.now,
    log: message => log.info({}, message),
    allowsPrivate: options.allowInnerSources === true
  })
  const credentials = new ImageCredentials(join(dataDir, 'image-credentials.json'))
  const changes = new JobListeners()
  const reserve = new DiskReserve(dataDir)
  const waits = new JobWaits({ state, clock: systemClock, reserve, post: event => later.loop().post(event) })
  const pool = new WarmPool({
    slots: maxReferenceRuns(state.config.cores ?? 1),
    memoryMiB: () => memoryMiB,
    // a job's checks can be far apart
    idleMs: SANDBOX_IDLE_MS,
    isWanted: ({ env }) => !state.unfinishedJobs.values().some(({ record }) => record.id === env['JOB_ID'])
  })
  data.opened.add('warm processes', pool)
  const io: Omit<CoordinatorIo, 'storage'> = {
    state,
    store,
    reserve,
    waits,
    archive,
    blobs,
    transport: { ...transport, fetch: withColocatedFetch(transport.fetch, blobs, options.beside ?? []) },
    transfers,
    executors,
    pool,
    caches,
    unsandboxedForOwner: options.allowProcessIsolation !== true,
    memoryMiB,
    images,
    assets: storage.assets,
    layers: storage.layers,
    lentDir: lentDirectory(dataDir),
    openLocation: async (user, location) => await parts.places.open({ id: '', user }, location),
    blocks: new BlockRegistry(store, blobs, credentials, reserve),
    credentials,
    logs,
    changes,
    steps: new StepProgress(systemClock, changes),
    openPlace: async (job, location) => waits.watching(job.id, await parts.places.open(job, location)),
    committedFiles: async id => await (await later.commands.promise).history.results.asInput(id),
    secrets,
    hasAllContent: user => user === state.config.user || later.service?.people.isAdmin(user) === true,
    referencedBlocks: () => later.service?.orders.referencedBlocks(),
    locks,
    limiters: new Map(),
    clock: { now: systemClock.now, calendar: data.calendar },
    random: systemRandom,
    log,
    post: event => later.loop().post(event),
    request: async event => await later.loop().request(event),
    flushed: async () => await later.loop().flushed(),
    caughtUp: async () => await later.loop().caughtUp()
  }
  return { ...io, storage: new JobStorages(io) }
}

function startLoop({ options, opened, fail, calendar }: CoordinatorData, io: CoordinatorIo): CoordinatorLoop {
  const { state, store, archive, log } = io
  const effectRunner = opened.add('steps', new EffectRunner(io))
  const loop = opened.add(
    'loop',
    new EventLoop<CoordinatorEvent, Turn>({
      core: {
        begin: now => new Turn(state, now, calendar),
        handle: handleCoordinatorEvent,
        finish: finishCoordinatorTurn,
        runEffects: async turn => {
          await effectRunner.run(turn)
          const newer = turn.effects.find(effect => effect.kind === 'superseded')
          if (newer !== undefined) fail(superseded(state.incarnation, newer))
          if (turn.effects.some(effect => effect.kind === 'checkpointed')) rounds.start()
        },
        ...(options.onTurn === undefined ? {} : { onTurn: options.onTurn })
      },
      store,
      now: systemClock.now,
      log,
      onFatal: fail
    })
  )
  const rounds = opened.add(
    'ledger rounds',
    new LedgerMaintenance({ state, store, archive, request: io.request }, log, error => loop.fail(error))
  )
  loop.post({ kind: 'start' })
  return loop
}

/** Starts what the coordinator observes by itself: its programs, the time, its disk and its router. */
function startWatches(
  { opened, executors }: CoordinatorData,
  io: CoordinatorIo,
  routers: RouterAddresses,
  loop: CoordinatorLoop
): void {
  const { state, reserve, changes, log } = io
  const host = executors.get('host')
  if (host !== undefined)
    opened.add('tools watch', new ToolsWatch(host, log, tools => loop.post({ kind: 'tools', tools })))
  opened.every('ticker', TICK_MS, () => loop.postPeriodic({ kind: 'tick' }))
  const reportDisk = (spareBytes: number): void => {
    // before the disk counts as full, so that no job has to wait for it
    const bytes = RESERVE_BYTES - spareBytes
    if (bytes > 0) loop.postPeriodic({ kind: 'free-space', bytes })
    const isFull = spareBytes < 0
    if (isFull !== (state.isFull ?? false)) loop.postPeriodic({ kind: 'disk', isFull })
    if (isFull === (io.isFull ?? false)) return
    io.isFull = isFull
    for (const job of state.unfinishedJobs) changes.notify(job.record.id)
  }
  opened.every('disk watch', DISK_POLL_MS, () => void reserve.spareBytes().then(reportDisk, () => undefined))
  opened.every('router watch', ROUTER_POLL_MS, () => {
    routers.look().catch((err: unknown) => log.warn({ err }, "the router's public address could not be tested"))
  })
}

async function openServices(
  { options, opened, snapshots }: CoordinatorData,
  { serviceOptions, parts }: Storage,
  io: CoordinatorIo,
  later: Later
): Promise<NodeService> {
  const { dataDir } = options
  later.commands.resolve(CommandService.open(io, dataDir, later.transport().dialCommands))
  const commands = opened.add('commands', await later.commands.promise)
  const hasWork = (): boolean =>
    [...io.state.unfinishedJobs].some(({ record }) => record.pausedAt === undefined) ||
    commands.jobMachines().some(({ isBusy }) => isBusy)
  opened.add('sleep inhibitor', new KeepAwake('The coordinator runs jobs', hasWork))
  const access = new CoordinatorAccess(io, peer => commands.history.workOf(peer))
  const service = await openService(serviceOptions, parts, access, commandJobSource(commands))
  opened.add('webhooks', service.webhooks)
  opened.add('pipelines', service.pipelines)
  // before joins are served, since a worker exits if its token is unknown
  if (options.joinSecret !== undefined) await service.joinTokens.register('deployment', options.joinSecret)
  const pools = opened.add('pools', await Pools.open(io, dataDir, commands, service.joinTokens))
  const onChecked = (found: readonly Finding[]): void => service.webhooks.noteProblems(found)
  const problems = new ProblemList({ ...options, ...service, clock: io.clock, onChecked })
  await problems.check()
  opened.every('problem watch', PROBLEM_CHECK_MS, () => void problems.check())
  return { ...service, commands, pools, problems, takeSnapshot: async () => await snapshots.take() }
}
