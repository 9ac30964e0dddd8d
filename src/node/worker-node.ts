import { hostname } from 'node:os'
import { join } from 'node:path'
import { isNew } from '../billing/worker/accounts.ts'
import { createContainerExecutor, NO_CONTAINERS, withinDisk } from '../runtime/containers/owner-settings.ts'
import { EngineWatch, passesSelfTest } from '../runtime/containers/engine-watch.ts'
import { closeExecutors, openExecutors } from '../runtime/executors.ts'
import { UserCaches } from '../runtime/user-caches.ts'
import { readHardware } from '../runtime/hardware/hardware.ts'
import { BASE_CREDIT } from '../billing/ledger/payment-channel.ts'
import { coordinatorName } from '../model/invitation.ts'
import { machineName } from '../model/machine.ts'
import type { Executor } from '../model/task.ts'
import { loadIdentity } from '../network/identity.ts'
import { BandwidthMeter } from '../network/bandwidth-meter.ts'
import { openTransport } from '../network/transport.ts'
import { nodeSigner } from '../protocol/signing.ts'
import type { Transport } from '../protocol/transport.ts'
import { ContentLocks } from '../storage/content-locks.ts'
import { ContentProvenance } from '../storage/content-provenance.ts'
import { deadline } from '../util/deadline.ts'
import { neededContent } from '../worker/attempt-lifecycle.ts'
import { viewAuctions } from '../worker/auction-history.ts'
import { LeaseInbox, WorkerEffectRunner } from '../worker/effect-runner.ts'
import { boundsOf } from '../worker/leases.ts'
import { Admission } from '../worker/owner/admission.ts'
import { hasNoTrafficLeft, offeredSlots } from '../worker/owner/allowance.ts'
import { imageDenied, runShareOf } from '../worker/owner/restrictions.ts'
import { coordinatorAccounts, daysOfWork, workerStatus } from '../worker/reports.ts'
import { loadWorker } from '../worker/restore.ts'
import { type LoadWorkerExtension, type Offered, type WorkerEvent, WorkerTurn } from '../worker/state.ts'
import { TaskRunner } from '../worker/task-runner.ts'
import { finishWorkerTurn, handleWorkerEvent, isQuiet } from '../worker/worker.ts'
import { CommandWorker } from './commands/command-worker.ts'
import { claimDataDir, openNodeBlobs, openNodeStore, requireNoCoordinator } from './data-dir.ts'
import { baseTransportOptions } from './node-options.ts'
import { systemClock, systemRandom } from './system-services.ts'
import { watchStopWarning } from './ephemeral/stop-warning.ts'
import { EventLoop } from './event-loop.ts'
import { clampToHardware, MachineWatch, ownNumericClass, readMeasured, ToolsWatch } from './machine-watch.ts'
import { PeerContent } from './peer-content/peer-content.ts'
import { taskFetcher } from './task-fetcher.ts'
import { ownerFile, OwnerWatch, readOwnerSettings } from './owner-watch.ts'
import { ResourceStack } from './resource-stack.ts'
import { SelfTests } from './self-tests.ts'
import { WalletFile } from './wallet-file.ts'
import { WorkHistory } from './work-history.ts'
import { NOTHING_OFFERED, offeredBy } from './worker-offer.ts'
import { DRAIN_MS, isolationFor, type WorkerOptions } from './worker-options.ts'
import { GpuPool } from '../runtime/gpus/pool.ts'
import { coordinatorPolicy } from '../worker/coordinator-policy.ts'
import { handOver } from './worker-handover.ts'
import { isCheckpointFor } from '../worker/checkpoints.ts'
import type { WorkerNode } from './worker-handle.ts'
import { checkpointGraceMs } from '../model/checkpoint.ts'

const TICK_MS = 250
/**
 * An idle worker handles only every Nth tick. Time-based changes, such as a schedule window opening, still apply
 * within a second.
 */
const IDLE_TICK_DIVISOR = 4
/** Mirror snapshot threshold, kept low because a worker has little state and a small disk quota. */
const SNAPSHOT_BYTES = 4 * 1024 * 1024

/**
 * Builds and starts a worker.
 * @throws NS_E_DATA_LOCKED, NS_E_DATA_CORRUPT, or NS_E_ISOLATION if untrusted apps cannot be sandboxed
 */
export async function startWorker(options: WorkerOptions, extend?: LoadWorkerExtension): Promise<WorkerNode> {
  const { dataDir, log } = options
  const containerOptions = options.containers ?? NO_CONTAINERS
  const opened = new ResourceStack(log)
  try {
    const isolation = await isolationFor(options)
    await claimDataDir(dataDir)
    const identity = await loadIdentity(dataDir)
    const closing = new AbortController()
    const { signal } = closing
    const store = opened.add(
      'store',
      await openNodeStore(dataDir, identity, log, { snapshotBytes: SNAPSHOT_BYTES, signal })
    )
    await requireNoCoordinator(store, dataDir)
    const blobs = opened.add('blobs', await openNodeBlobs(dataDir, log, signal))
    const hardware = await readHardware(dataDir)
    const slots =
      options.slots ?? Math.max(1, Math.floor(hardware.cores * (options.ownCluster === undefined ? 0.5 : 1)))
    const wanted = {
      ...(options.cores === undefined ? {} : { cores: options.cores }),
      ...(options.memoryMiB === undefined ? {} : { memoryMiB: options.memoryMiB })
    }
    const { cores, memoryMiB } = clampToHardware(wanted, hardware)
    if (cores < (options.cores ?? 0) || memoryMiB < (options.memoryMiB ?? 0))
      log.warn({ cores, memoryMiB }, 'the configured limits exceed this machine: offering what it has')
    const state = await loadWorker(
      store,
      nodeSigner(identity.peerId, identity.privateKey.raw),
      {
        slots,
        priceLevel: options.priceLevel ?? 1000,
        price: options.price,
        images: containerOptions.names,
        isolation: isolation ?? 'process',
        operator: options.operator ?? '',
        name: machineName(options.name ?? hostname()),
        own: new Set(options.own),
        lentTo: options.lentTo,
        ephemeral: options.ephemeral,
        hardware,
        numericClass: await ownNumericClass(hardware),
        memoryMiB,
        cores,
        creditLimit: options.creditLimit ?? BASE_CREDIT
      },
      NOTHING_OFFERED
    )
    state.extension = await extend?.(state, store)
    // drop cached apps and the input of tasks that died with the previous process
    await blobs.keepOnly(neededContent(state))
    const settings =
      options.ownerSettings === undefined ? undefined : await readOwnerSettings(dataDir, options.ownerSettings)
    if (settings !== undefined) state.owner.rules = settings.rules
    // read at each app's launch, so that setting changes apply
    const niceness = (): number => state.owner.rules?.nice ?? 0
    if (isolation === undefined)
      log.warn({}, 'this machine runs container apps only, because it has no sandbox: see "nightshift doctor"')
    const caches = opened.add('user caches', await UserCaches.open(dataDir, log, () => state.owner.rules?.diskGib))
    const gpus = new GpuPool(hardware.gpus)
    const selfTests = new SelfTests()
    const sandboxes =
      isolation === undefined
        ? new Map<string, Executor>()
        : (options.sandboxes ??
          (await openExecutors({
            isolation,
            slots,
            lentSlots: () => offeredSlots(state.owner.allowance),
            niceness,
            cores: cores < 1 ? 1 : cores,
            gpus,
            scratchDir: join(dataDir, 'host'),
            dataDir,
            onSelfTest: selfTests.record,
            log
          })))
    if (options.sandboxes === undefined) opened.onClose('executors', async () => await closeExecutors(sandboxes))
    // assigned later: the self-test runs before the transport opens
    let seenAt: Transport['seenAt'] = () => []
    const containers = createContainerExecutor(
      withinDisk(containerOptions, () => state.owner.rules),
      {
        dataDir,
        node: identity.peerId,
        slots,
        // below one core, tasks are limited by time slicing, as in the other sandboxes
        cores: cores < 1 ? slots : cores,
        gpus,
        niceness,
        imageNames: () => state.owner.rules?.images,
        isOnlyForOthers: (options.own ?? []).length === 0 && options.reach?.networkKey === undefined,
        seenAt: () => seenAt(),
        log
      }
    )
    opened.add('containers', containers)
    let containersWork = containerOptions.enabled && (await passesSelfTest(containers, log, signal, selfTests.record))
    const executors = new Map<string, Executor>([...sandboxes, [containers.platform, containers]])
    const offered = (): Offered =>
      offeredBy(
        selfTests.usable(sandboxes.keys()),
        containersWork && containers,
        isolation,
        options,
        containers.failure
      )
    state.offered = offered()

    const { promise: failed, resolve: fail } = Promise.withResolvers<Error>()
    const history = opened.add('history', await WorkHistory.open(dataDir, log))
    const post = history.observing(state, event => loop.post(event))
    const given = new ContentProvenance()
    const locks = new ContentLocks()
    const inbox = new LeaseInbox({ state, blobs, locks, given, log, post })
    const meter = new BandwidthMeter(systemClock, (await readMeasured(dataDir)).bandwidth)
    const admission = new Admission(slots, { ...state.owner.allowance, runShare: runShareOf(state) })
    admission.gpuCount = () => gpus.devices().length
    const peers = new PeerContent({ transport: () => transport, mayUpload: () => !hasNoTrafficLeft(state), log })
    opened.add('peer content', peers)
    const beforeResult =
      options.ephemeral?.signalReachesTasks === true
        ? opened.add('signals', watchStopWarning()).beforeResult
        : undefined
    const commands = opened.add(
      'commands',
      await CommandWorker.open({ dataDir, isolation, state, admission, gpus, peers, log, beforeResult })
    )
    const transport: Transport = opened.add(
      'network',
      await openTransport({
        ...baseTransportOptions('worker', options),
        blobs,
        commands,
        granted: peers.granted,
        isAllowlisted: peer => state.config.own?.has(peer) === true,
        isKnown: peer => !isNew(state, peer),
        isHeldUp: (): boolean => loop.isHeldUp,
        hasNoTrafficLeft: () => hasNoTrafficLeft(state),
        authorize: (peer, sha256) =>
          (state.attempts.isRevealedTo(peer, sha256) || isCheckpointFor(state, peer, sha256)) &&
          (state.config.own?.has(peer) === true || !hasNoTrafficLeft(state)),
        events: {
          onPeerUp: (peer, hello, host, shared) => {
            if (hello.name !== undefined) state.advertisedNames.set(peer, coordinatorName(hello.name))
            const network = host ?? shared
            post({ kind: 'peer-up', peer, role: hello.role, ...(network === undefined ? {} : { network }) })
          },
          onPeerDown: peer => post({ kind: 'peer-down', peer }),
          onFrame: async frame => {
            inbox.receive(frame)
            await loop.waitForCapacity(frame.bytes)
          }
        }
      })
    )
    seenAt = transport.seenAt
    const hook = options.hook?.(slots) ?? {}
    const onUnused = (content: readonly string[]): void => post({ kind: 'unused', content })
    const fetcher = taskFetcher({ state, transport, peers, blobs, locks, meter, onUnused }, options.beside)
    opened.add('shared blobs', fetcher)
    const runner = new TaskRunner({
      blobs,
      locks,
      given,
      transport: { ...transport, fetch: fetcher.fetch },
      executors,
      caches,
      random: systemRandom,
      log,
      hook,
      bounds: () => boundsOf(state),
      admission,
      gpus,
      unwanted: image => imageDenied(state, image),
      policyOf: coordinator => coordinatorPolicy(state, coordinator),
      onWait: (key, wait) => post({ kind: 'content-wait', key, wait }),
      onPause: (key, isPaused) => post({ kind: 'task-paused', key, isPaused }),
      checkpoints: { post, graceMs: checkpointGraceMs(options), afterExit: beforeResult },
      onUnused
    })
    const effectRunner = opened.add(
      'tasks',
      new WorkerEffectRunner({
        blobs,
        locks,
        transport,
        runner,
        admission,
        executors,
        hook,
        log,
        beforeResult,
        isNeeded: (sha256, size) => state.attempts.isReferenced(sha256, size),
        post
      })
    )
    const loop = opened.add(
      'loop',
      new EventLoop<WorkerEvent, WorkerTurn>({
        core: {
          begin: now => new WorkerTurn(state, now),
          handle: handleWorkerEvent,
          finish: finishWorkerTurn,
          runEffects: async turn => {
            commands.updateOffers()
            if (options.onBusy && (state.attempts.unfinished.size > 0 || commands.pollBusy())) options.onBusy()
            await effectRunner.runEffects(turn)
          },
          ...(hook.onTurn === undefined ? {} : { onTurn: hook.onTurn })
        },
        store,
        now: systemClock.now,
        log,
        onFatal: fail
      })
    )
    selfTests.onChange = () => loop.post({ kind: 'offered', offered: offered() })
    opened.add('wallet file', new WalletFile(dataDir, state, log))
    if (settings !== undefined) {
      opened.add(
        'owner watch',
        await OwnerWatch.start({
          dataDir,
          settings,
          traffic: () => transport.traffic() + containers.trafficBytes,
          containersBytes: () => containers.diskBytes + caches.bytes,
          containersCpuMs: () => containers.cpuMs,
          log,
          post: news => {
            if (news.seen === undefined) loop.post({ kind: 'owner', news })
            else loop.postPeriodic({ kind: 'owner', news })
            // an untrusted peer's unused apps could fill the quota so that no task runs to evict them
            runner.evictUnusedBundles()
          }
        })
      )
    }
    opened.add(
      'machine watch',
      await MachineWatch.start({
        dataDir,
        hardware,
        wanted,
        skipBenchmark: options.skipBenchmark,
        log,
        bandwidth: () => meter.bytesPerSecond,
        post: machine => loop.post({ kind: 'machine', machine }),
        onGpus: found => {
          gpus.replace(found)
          selfTests.onChange()
        }
      })
    )
    const host = sandboxes.get('host')
    // only the owner's apps can require installed programs
    if (host !== undefined && (options.own ?? []).length > 0)
      opened.add(
        'tools watch',
        new ToolsWatch(host, log, found => loop.post({ kind: 'machine', machine: { tools: found } }))
      )
    let skipped = 0
    const ticker = setInterval(() => {
      if (isQuiet(state) && ++skipped < IDLE_TICK_DIVISOR) return
      skipped = 0
      loop.postPeriodic({ kind: 'tick' })
    }, TICK_MS)
    opened.onClose('ticker', () => clearInterval(ticker))
    if (containerOptions.enabled) {
      opened.add(
        'engine watch',
        new EngineWatch(containers, containersWork, log, working => {
          containersWork = working
          if (containersWork) selfTests.record('docker', undefined)
          selfTests.onChange()
        })
      )
    }
    return {
      peerId: identity.peerId,
      addresses: transport.addresses,
      reachability: transport.reachability,
      platforms: state.offered.platforms,
      failedSelfTests: () => selfTests.failures(),
      isolation: isolation ?? 'container',
      slots,
      failed,
      setOwnerCommand: async command => await loop.request({ kind: 'owner', news: { command } }),
      drain: async () => await loop.request({ kind: 'drain' }),
      status: () => workerStatus(state, systemClock.now(), commands.running()),
      coordinatorAccounts: () => coordinatorAccounts(state, systemClock.now()),
      daysOfWork: () => daysOfWork(state),
      history: () => history.jobs(),
      ...(options.ownerSettings === undefined ? {} : { ownerFile: ownerFile(dataDir, options.ownerSettings) }),
      auctions: () => viewAuctions(state),
      introductions: transport.introductions,
      unreached: transport.unreached,
      frames: () => transport.frames(),
      running: () =>
        [...state.attempts.values()].filter(attempt => attempt.state === 'RUNNING').length + commands.running().length,
      close: async ({ drain, drainMs = DRAIN_MS, hurry = new AbortController().signal }) => {
        closing.abort()
        try {
          if (!drain) return
          await loop.request({ kind: 'drain', stops: true })
          await Promise.all([effectRunner, commands].map(async tasks => await tasks.idle(deadline(drainMs, hurry))))
          await handOver(state, options, async () => await loop.request({ kind: 'tick' }), hurry)
        } finally {
          await opened.close()
        }
      }
    }
  } catch (error) {
    await opened.close()
    throw error
  }
}
