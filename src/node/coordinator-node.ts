import { join } from 'node:path'
import { CoordinatorAccess } from '../coordinator/access/coordinator-access.ts'
import { finishCoordinatorTurn, handleCoordinatorEvent } from '../coordinator/coordinator.ts'
import type { CoordinatorEvent } from '../coordinator/events.ts'
import { attachExtension, type LoadExtension } from '../coordinator/extension.ts'
import { BlockRegistry } from '../coordinator/io/block-registry.ts'
import type { CoordinatorIo } from '../coordinator/io/coordinator-io.ts'
import { EffectRunner } from '../coordinator/io/effect-runner.ts'
import { imageBlobStore, jobsWithInput } from '../coordinator/io/content/job-content.ts'
import { JobContentLocks } from '../coordinator/io/content/job-locks.ts'
import { ImageCredentials } from '../coordinator/io/image-credentials.ts'
import { JobListeners, JobLogs } from '../coordinator/io/job-logs.ts'
import { RevealInbox } from '../coordinator/io/reveal-inbox.ts'
import { imagesInUse } from '../coordinator/io/job-images.ts'
import { SANDBOX_RUNS } from '../coordinator/io/run-block.ts'
import { preloadPrograms } from '../coordinator/io/run-engine.ts'
import { contentOfLeases, secretsOfLeases } from '../coordinator/io/content/served-content.ts'
import { StepProgress } from '../coordinator/io/step-progress.ts'
import { superseded } from '../billing/coordinator/takeover.ts'
import { loadCoordinator, openingTransfer } from '../coordinator/restore.ts'
import { LEASE_TTL_MS } from '../coordinator/scheduling/live-leases.ts'
import { DAY_MS } from '../model/units.ts'
import { isOwnOrAllowlisted } from '../verification/trust.ts'
import { Turn } from '../coordinator/turn.ts'
import { createContainerExecutor, NO_CONTAINERS } from '../runtime/containers/owner-settings.ts'
import { passesSelfTest } from '../runtime/containers/engine-watch.ts'
import { RouterAddresses } from '../data/sources/router-addresses.ts'
import { closeExecutors, openExecutors } from '../runtime/executors.ts'
import { UserCaches } from '../runtime/user-caches.ts'
import { detectIsolation } from '../runtime/sandbox/isolation.ts'
import { readHardware } from '../runtime/hardware/hardware.ts'
import { ImageLibrary } from '../runtime/images/library.ts'
import { parseByc } from '../model/bytechip.ts'
import { errorView } from '../model/errors.ts'
import { imageArchitecture } from '../model/machine.ts'
import type { Executor } from '../model/task.ts'
import type { ApiHandler } from '../network/api-stream.ts'
import { loadIdentity } from '../network/identity.ts'
import { readNetworkKey } from '../network/network-key.ts'
import { openTransport } from '../network/transport.ts'
import { nodeSigner } from '../protocol/signing.ts'
import { CommandService } from '../server/service/commands/command-service.ts'
import { Pools } from '../server/service/pools/pools.ts'
import { openService, openServiceParts, type Service } from '../server/service/service.ts'
import { archiveDirs, openJournalArchive } from '../storage/journal-archive.ts'
import { DiskReserve } from '../fs/disk-reserve.ts'
import { lentDirectory } from '../util/paths.ts'
import { Snapshots } from './backup/snapshots.ts'
import { BorrowedContent } from './borrowed-content.ts'
import {
  claimDataDir,
  openNodeBlobs,
  openNodeStore,
  requireOwnContent,
  withCorruptionHandler,
  invalidLedgerError
} from './data-dir.ts'
import { baseTransportOptions, type CommonNodeOptions } from './node-options.ts'
import { systemClock, systemRandom } from './system-services.ts'
import { EventLoop, type TurnHook } from './event-loop.ts'
import type { OwnCluster } from './own-cluster.ts'
import { withColocatedFetch } from './colocated-fetch.ts'
import { LedgerMaintenance } from './ledger-maintenance.ts'
import { ownNumericClass, ToolsWatch } from './machine-watch.ts'
import { ResourceStack } from './resource-stack.ts'
import { SelfTests } from './self-tests.ts'
import { GpuPool } from '../runtime/gpus/pool.ts'
import { TrackerService } from './peer-content/tracker-service.ts'

const TICK_MS = 250
const DISK_POLL_MS = 2000
/** How often peer-observed addresses are checked for a new public address of the router. */
const ROUTER_POLL_MS = 2000
/** Log messages for the startup stages. */
export const STARTUP_STAGES = {
  store: 'database and mirror agree',
  ledger: 'ledger and jobs are read',
  machine: 'what this machine can run is known'
} as const
const DEFAULT_BUDGET = '100'
const DEFAULT_OPENING = '1000'
/** Fraction of this machine's memory that a block may use. */
const MEMORY_SHARE = 0.9

export interface CoordinatorOptions extends CommonNodeOptions {
  /** the user's initial ByteChips, issued once per data directory; default 1000 */
  readonly openingBalance?: string
  /** peers whose results are accepted without verification */
  readonly trusted: readonly string[]
  /** additional own workers; not persisted */
  readonly own?: readonly string[]
  /** membership in the owner's cluster; default: accept any worker */
  readonly ownCluster?: OwnCluster
  /** secret of a join token to accept */
  readonly joinSecret?: Uint8Array
  /** retention of finished jobs and their output; default 0 (forever) */
  readonly keepJobsDays?: number
  /**
   * takeover: books workers' receipts missing from this ledger and supersedes all earlier incarnations; default false
   */
  readonly adoptReceipts?: boolean
  /** run apps locally for verification even without a sandbox; default false */
  readonly allowProcessIsolation?: boolean
  /** the same for the owner's jobs only; default false */
  readonly unsandboxedForOwner?: boolean
  /** allow data sources at private addresses (disables the SSRF guard); default false */
  readonly allowInnerSources?: boolean
  /** serves the HTTP API over libp2p; default: not offered */
  readonly peerApi?: ApiHandler
  /** for test clusters */
  readonly onTurn?: TurnHook
}

interface CoordinatorNode {
  readonly peerId: string
  readonly addresses: readonly string[]
  readonly service: Service
  /** Resolves with the cause of a fatal error. */
  readonly failed: Promise<Error>
  readonly close: () => Promise<void>
}

/**
 * Builds and starts a coordinator, without its API.
 * @throws NS_E_DATA_LOCKED if another node uses the data directory
 * @throws NS_E_DATA_CORRUPT if the database or ledger fails verification
 */
export async function startCoordinator(options: CoordinatorOptions, extend?: LoadExtension): Promise<CoordinatorNode> {
  const { dataDir, log } = options
  const containerOptions = options.containers ?? NO_CONTAINERS
  const opened = new ResourceStack(log)
  try {
    await claimDataDir(dataDir)
    const identity = await loadIdentity(dataDir)
    preloadPrograms()
    // probe the machine while the ledger loads; a failure surfaces at the await below
    const probeAbort = new AbortController()
    const selfTests = new SelfTests()
    const machine = probeMachine(options, selfTests, probeAbort.signal)
    opened.onClose('executors', async () => {
      probeAbort.abort()
      const found = await machine.catch(() => undefined)
      if (found !== undefined) await closeExecutors(found.sandboxes)
    })
    machine.catch(() => undefined)
    const closing = new AbortController()
    const { signal } = closing
    const database = opened.add('store', await openNodeStore(dataDir, identity, log, { signal }))
    log.debug({}, STARTUP_STAGES.store)
    const stored = opened.add('blobs', await openNodeBlobs(dataDir, log, signal))
    await requireOwnContent(database, stored, dataDir)
    const snapshots = await Snapshots.open(dataDir, database, stored)
    const logs = opened.add(
      'logs',
      new JobLogs(join(dataDir, 'logs'), err => log.error({ err }, 'a job log could not be written'))
    )
    const boot = {
      signer: nodeSigner(identity.peerId, identity.privateKey.raw),
      bootId: Buffer.from(systemRandom.bytes(16)).toString('hex'),
      chance: systemRandom.fraction
    }
    const config = {
      trusted: new Set(options.trusted),
      own: options.own ?? [],
      ownOnly: options.ownCluster?.ownOnly === true,
      isPrivate: options.reach?.networkKey !== undefined,
      user: 'local',
      defaultBudget: parseByc(DEFAULT_BUDGET),
      leaseTtlMs: LEASE_TTL_MS,
      keepJobsMs: (options.keepJobsDays ?? 0) * DAY_MS,
      // both are filled in before the first event
      platforms: [] as readonly string[],
      numericClass: '',
      adoptReceipts: options.adoptReceipts === true
    }
    const state = await loadCoordinator(database, boot, config, systemClock.now()).catch((error: unknown) => {
      throw invalidLedgerError(error, dataDir)
    })
    attachExtension(state, await extend?.(state, database))
    log.debug({ entries: state.ledger.head.seq, jobs: state.jobs.size }, STARTUP_STAGES.ledger)
    const opening = parseByc(options.openingBalance ?? DEFAULT_OPENING)
    const isOpened = await openingTransfer(database, state, opening, systemClock.now())
    if (!isOpened && options.openingBalance !== undefined)
      log.warn(
        {},
        'the opening balance has no effect after the first start: "nightshift wallet topup AMOUNT" adds money'
      )
    const { hardware, sandboxes } = await machine
    const caches = opened.add('user caches', await UserCaches.open(dataDir, log))
    const containers = createContainerExecutor(containerOptions, {
      dataDir,
      node: identity.peerId,
      slots: SANDBOX_RUNS,
      cores: hardware.cores,
      coresPerSlot: hardware.cores,
      gpus: new GpuPool(hardware.gpus),
      gpusNeedEngine: containerOptions.ofOthers === true,
      log
    })
    opened.add('containers', containers)
    const containersWork =
      containerOptions.enabled && (await passesSelfTest(containers, log, new AbortController().signal))
    const executors = new Map<string, Executor>([
      ...sandboxes,
      ...(containersWork ? [[containers.platform, containers] as const] : [])
    ])
    const memoryMiB = Math.floor(hardware.memoryMiB * MEMORY_SHARE)
    const { gpus } = hardware
    Object.assign(config, { platforms: [...executors.keys()], gpus, memoryMiB, containers: containers.features })
    selfTests.onChange = () => (config.platforms = selfTests.usable(executors.keys()))
    config.numericClass = await ownNumericClass(hardware)
    log.debug({ platforms: config.platforms }, STARTUP_STAGES.machine)

    const { promise: failed, resolve: fail } = Promise.withResolvers<Error>()
    const post = (event: CoordinatorEvent): void => loop.post(event)
    const store = withCorruptionHandler(database, error => loop.fail(error))
    const blobs = opened.add(
      'borrowed content',
      await BorrowedContent.open(stored, {
        store,
        dir: lentDirectory(dataDir),
        onLost: (sha256, error) => {
          for (const id of jobsWithInput(state, sha256))
            post({ kind: 'step-failed', jobId: id, error: errorView(error) })
        }
      })
    )
    const networkKey =
      options.reach?.networkKey === undefined ? undefined : await readNetworkKey(options.reach.networkKey)
    const routers: RouterAddresses = new RouterAddresses(() => transport.seenAt())
    const serviceOptions = {
      dataDir,
      store,
      clock: systemClock,
      random: systemRandom,
      allowInnerSources: options.allowInnerSources === true,
      routers: () => routers.found,
      log,
      ...(networkKey === undefined ? {} : { networkKey })
    }
    const parts = await openServiceParts(serviceOptions)
    opened.add('connections', parts.connections)
    const secrets: CoordinatorIo['secrets'] = async (user, ids) => await parts.secrets.variables(user, ids)
    const archive = await openJournalArchive(archiveDirs(dataDir), message => log.warn({}, message))
    const ready: { service?: Service } = {}
    const authorize = contentOfLeases(state)
    const tracker = new TrackerService({
      isOwn: peer => state.ownMachines.has(peer) && !state.dismissed.has(peer),
      mayFetchBlob: authorize,
      filesOf: (peer, jobId) => ready.service?.commands.filesOf(peer, jobId),
      log
    })
    opened.add('tracker', tracker)
    // peers can connect from here on, so do not await anything until the event loop exists
    const transport = opened.add(
      'network',
      await openTransport({
        ...baseTransportOptions('coordinator', options, () => ready.service?.invitations.name),
        api: options.peerApi,
        blobs,
        isAllowlisted: peer => isOwnOrAllowlisted(state, peer),
        isKnown: peer =>
          isOwnOrAllowlisted(state, peer) ||
          (state.workers.get(peer)?.inFlight.size ?? 0) > 0 ||
          (state.reputations.get(peer)?.passes ?? 0) > 0,
        isHeldUp: (): boolean => loop.isHeldUp,
        authorize,
        tracker,
        joins: () => ready.service?.joinTokens,
        secretsFor: secretsOfLeases(state, { clock: systemClock, secrets }),
        events: {
          onPeerUp: (peer, hello, network) =>
            post({ kind: 'peer-up', peer, role: hello.role, ...(network === undefined ? {} : { network }) }),
          onPeerDown: peer => post({ kind: 'peer-down', peer }),
          onFrame: async frame => {
            receiver.receive(frame)
            await loop.waitForCapacity(frame.bytes)
          }
        }
      })
    )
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
    // Jobs resume before the command service is open.
    const commandsOpened = Promise.withResolvers<CommandService>()
    const io: CoordinatorIo = {
      state,
      store,
      reserve,
      archive,
      blobs,
      transport: { ...transport, fetch: withColocatedFetch(transport.fetch, blobs, options.beside ?? []) },
      executors,
      caches,
      unsandboxedForOwner: options.allowProcessIsolation !== true,
      memoryMiB,
      images,
      blocks: new BlockRegistry(store, blobs, credentials, reserve),
      credentials,
      logs,
      changes,
      steps: new StepProgress(systemClock, changes),
      openPlace: async (job, location) => await parts.places.open(job, location),
      committedFiles: async id => await (await commandsOpened.promise).history.results.asInput(id),
      secrets,
      hasAllContent: user => user === config.user || ready.service?.people.isAdmin(user) === true,
      referencedBlocks: () => ready.service?.orders.referencedBlocks(),
      locks,
      clock: systemClock,
      random: systemRandom,
      log,
      post,
      request: async event => await loop.request(event),
      flushed: async () => await loop.flushed(),
      caughtUp: async () => await loop.caughtUp()
    }
    const receiver = new RevealInbox(io)
    const effectRunner = opened.add('steps', new EffectRunner(io))
    const loop = opened.add(
      'loop',
      new EventLoop<CoordinatorEvent, Turn>({
        core: {
          begin: now => new Turn(state, now),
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
    blobs.copyParts()
    const host = sandboxes.get('host')
    if (host !== undefined)
      opened.add('tools watch', new ToolsWatch(host, log, tools => loop.post({ kind: 'tools', tools })))
    const ticker = setInterval(() => loop.postPeriodic({ kind: 'tick' }), TICK_MS)
    const diskWatch = setInterval(() => {
      const reportDisk = (isFull: boolean): void => {
        if (isFull !== (state.isFull ?? false)) loop.postPeriodic({ kind: 'disk', isFull })
        if (isFull === (io.isFull ?? false)) return
        io.isFull = isFull
        for (const job of state.openJobs) changes.notify(job.record.id)
      }
      reserve.isUsed().then(reportDisk, () => undefined)
    }, DISK_POLL_MS)
    const routerWatch = setInterval(() => {
      routers.look().catch((err: unknown) => log.warn({ err }, "the router's public address could not be tested"))
    }, ROUTER_POLL_MS)
    opened.onClose('tickers', () => [ticker, diskWatch, routerWatch].forEach(clearInterval))
    const openingCommands = CommandService.open(io, dataDir, transport.dialCommands)
    commandsOpened.resolve(openingCommands)
    commandsOpened.promise.catch(() => undefined)
    const commands = opened.add('commands', await openingCommands)
    const access = new CoordinatorAccess(io, peer => commands.history.workOf(peer))
    const service = await openService(serviceOptions, parts, access, commands)
    opened.add('webhooks', service.webhooks)
    opened.add('pipelines', service.pipelines)
    // before joins are served, since a worker exits if its token is unknown
    if (options.joinSecret !== undefined) await service.joinTokens.register('deployment', options.joinSecret)
    const pools = opened.add('pools', await Pools.open(io, dataDir, commands, service.joinTokens))
    ready.service = { ...service, pools, takeSnapshot: async () => await snapshots.take() }
    return {
      peerId: identity.peerId,
      addresses: transport.addresses(),
      service: ready.service,
      failed,
      close: async () => {
        closing.abort()
        await opened.close()
      }
    }
  } catch (error) {
    await opened.close()
    throw error
  }
}

/** Detects the hardware and opens the sandboxes that pass their self-test. */
async function probeMachine(
  { dataDir, allowProcessIsolation, unsandboxedForOwner, log }: CoordinatorOptions,
  { record: onSelfTest }: SelfTests,
  signal: AbortSignal
) {
  const [isolation, hardware] = await Promise.all([detectIsolation(), readHardware(dataDir)])
  if (isolation === 'process' && allowProcessIsolation !== true && unsandboxedForOwner !== true) {
    log.warn(
      {},
      'this coordinator runs no apps to check results, because nothing would isolate them: ' +
        'see "nightshift doctor", or add --allow-process-isolation when you trust every app as yourself'
    )
    return { hardware, sandboxes: new Map<string, Executor>() }
  }
  const gpus = new GpuPool(hardware.gpus)
  // each run may use all cores
  const [slots, cores] = [SANDBOX_RUNS, SANDBOX_RUNS * hardware.cores]
  return {
    hardware,
    sandboxes: await openExecutors({ isolation, slots, cores, gpus, ready: 0, dataDir, signal, onSelfTest, log })
  }
}
