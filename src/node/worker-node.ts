import { setTimeout as delay } from 'node:timers/promises'
import { isNew } from '../worker/billing/accounts.ts'
import { checkpointGraceMs } from '../model/checkpoint.ts'
import { coordinatorName } from '../model/invitation.ts'
import { BandwidthMeter } from '../network/bandwidth-meter.ts'
import { openTransport, type TransportOptions } from '../network/transport.ts'
import type { Transport } from '../protocol/transport.ts'
import { UserCaches } from '../runtime/user-caches.ts'
import { ContentLocks } from '../storage/content-locks.ts'
import { ContentProvenance } from '../storage/content-provenance.ts'
import { deadline } from '../util/deadline.ts'
import { VERSION } from '../util/program-files.ts'
import type { LeasedTask } from '../worker/attempts.ts'
import { viewAuctions } from '../worker/auction-history.ts'
import { isCheckpointFor } from '../worker/checkpoints.ts'
import { coordinatorPolicy } from '../worker/coordinator-policy.ts'
import { LeaseInbox, WorkerEffectRunner } from '../worker/effect-runner.ts'
import { boundsOf } from '../worker/leases.ts'
import { Admission } from '../worker/owner/admission.ts'
import { hasNoTrafficLeft } from '../worker/owner/allowance.ts'
import { imageDenied, runShareOf } from '../worker/owner/restrictions.ts'
import { Previews } from '../worker/previews.ts'
import { runPriceScript } from '../worker/price-script.ts'
import { coordinatorAccounts, daysOfWork, workerStatus } from '../worker/reports.ts'
import { type WorkerEvent, WorkerTurn, type TaskResult } from '../worker/state.ts'
import { TaskRunner } from '../worker/task-runner.ts'
import { UpgradeNotices } from '../worker/upgrades.ts'
import { finishWorkerTurn, handleWorkerEvent } from '../worker/worker.ts'
import { CommandWorker } from '../commands/worker/command-worker.ts'
import { BucketTransfers } from './bucket-transfers.ts'
import { watchStopWarning } from './ephemeral/stop-warning.ts'
import { EventLoop } from './event-loop.ts'
import { LendingUpdates } from './lending-updates.ts'
import { readMeasured } from './machine-watch.ts'
import { baseTransportOptions } from './node-options.ts'
import { ownerFile } from './owner-watch.ts'
import { PeerContent } from '../network/peer-content/peer-content.ts'
import { buildNode } from './resource-stack.ts'
import { systemClock, systemRandom } from './system-services.ts'
import { taskFetcher } from './task-fetcher.ts'
import { WalletFile } from './wallet-file.ts'
import { WorkHistory } from './work-history.ts'
import { openWorkerData, type WorkerData } from './worker-data.ts'
import type { WorkerNode } from './worker-handle.ts'
import { handOver } from './worker-handover.ts'
import { DRAIN_MS, type WorkerOptions } from './worker-options.ts'
import { WorkerPlatforms } from './worker-platforms.ts'
import { startWorkerWatches, type WorkerLoop } from './worker-watches.ts'
import { KeepAwake } from './keep-awake.ts'
import type { OwnerCommand } from '../worker/owner/allowance.ts'
import { NodeCalendar } from './node-calendar.ts'
import { PROTOCOL_VERSION } from '../model/versions.ts'
import { TRUST_NOTICE } from '../model/bundle.ts'
import { openTreeCache } from './large-files/open.ts'
import { WorkerFiles } from './large-files/worker-files.ts'

/** At shutdown every process gets SIGTERM, and a task may get it before its worker. */
const SIGNAL_LAG_MS = 300

/**
 * Builds and starts a worker. Its components close in the reverse order.
 * @throws NS_E_DATA_LOCKED, NS_E_DATA_CORRUPT, or NS_E_ISOLATION if untrusted apps cannot be sandboxed
 */
export async function startWorker(options: WorkerOptions): Promise<WorkerNode> {
  return await buildNode(options, async start => {
    const data = await openWorkerData(start)
    const { opened, state } = data
    const { dataDir, log } = options
    const caches = opened.add('user caches', await UserCaches.open(dataDir, log, () => state.owner.rules?.diskGib))
    const platforms = await WorkerPlatforms.open(data)
    state.offered = platforms.offered()
    const history = opened.add('history', await WorkHistory.open(dataDir, log))
    const post = history.observing(state, event => loop.post(event))
    const shared = await openShared(data, { caches, platforms, post, transport: () => transport })
    // peers can connect from here on, so do not await anything until the event loop exists
    const transport: Transport = opened.add('network', await openTransport(transportOptions(data, shared, () => loop)))
    platforms.seenAt = transport.seenAt
    const tasks = startTasks(data, shared, transport)
    const loop: WorkerLoop = startLoop(data, shared, tasks)
    platforms.selfTests.onChange = () => loop.post({ kind: 'offered', offered: platforms.offered() })
    opened.add('wallet file', new WalletFile(dataDir, state, log))
    opened.add('sleep inhibitor', keepAwake(data, shared))
    await startWorkerWatches(data, { ...shared, ...tasks, transport, loop })
    shared.trees.startTrimming()
    return handleOf(data, { ...shared, ...tasks, transport, loop, history })
  })
}

type Shared = Awaited<ReturnType<typeof openShared>>
type Tasks = ReturnType<typeof startTasks>

interface Foundation {
  readonly caches: UserCaches
  readonly platforms: WorkerPlatforms
  readonly post: (event: WorkerEvent) => void
  readonly transport: () => Transport
}

/** Opens what the network and the tasks both use, including the worker of command jobs. */
async function openShared(data: WorkerData, { caches, platforms, post, transport }: Foundation) {
  const { options, opened, isolation, state, blobs, slots } = data
  const { dataDir, log } = options
  const { gpus } = platforms
  const calendar = opened.add('calendar', new NodeCalendar(dataDir))
  const given = new ContentProvenance()
  const locks = new ContentLocks()
  const meter = new BandwidthMeter(systemClock, (await readMeasured(dataDir)).bandwidth)
  const admission = new Admission(slots, { ...state.owner.allowance, runShare: runShareOf(state) })
  admission.gpuCount = () => gpus.devices().length
  gpus.isLent = () => admission.lendsGpus
  const peers = new PeerContent({ transport, mayUpload: () => !hasNoTrafficLeft(state), log })
  opened.add('peer content', peers)
  const beforeResult =
    options.ephemeral?.signalReachesTasks === true ? opened.add('signals', watchStopWarning()).beforeResult : undefined
  const commands = await CommandWorker.open(
    { dataDir, isolation, state, closing: data.closing.signal, admission, gpus, peers, log, beforeResult },
    calendar
  )
  opened.add('commands', commands)
  const inbox = new LeaseInbox({ state, blobs, locks, given, log, post })
  const buckets = new BucketTransfers({
    blobs,
    log,
    isOwn: peer => coordinatorPolicy(state, peer).hasOwnerAccess,
    isAllowed: () => state.owner.rules?.buckets !== false && !hasNoTrafficLeft(state),
    takesWork: () => state.owner.allowance.takesWork,
    isRevealedTo: (peer, sha256) => state.attempts.isRevealedTo(peer, sha256),
    routers: () => transport().seenAt()
  })
  opened.add('bucket transfers', buckets)
  const trees = await openTreeCache(data, calendar, post, () => transport().seenAt())
  const content = { buckets, caches, given, locks, meter, peers, inbox, trees }
  const upgrades = new UpgradeNotices(state, VERSION)
  return { ...content, upgrades, platforms, post, admission, beforeResult, commands, calendar }
}

function transportOptions(
  { options, state, blobs }: WorkerData,
  { commands, peers, inbox, post, buckets, upgrades }: Shared,
  loop: () => WorkerLoop
): TransportOptions {
  const isOwn = (peer: string): boolean => state.config.own?.has(peer) === true
  const base = baseTransportOptions('worker', options)
  return {
    ...base,
    hello: () => ({ ...base.hello(), signedRequests: true }),
    buckets,
    blobs,
    commands,
    granted: peers.granted,
    isAllowlisted: isOwn,
    isKnown: peer => !isNew(state, peer),
    isHeldUp: () => loop().isHeldUp,
    hasNoTrafficLeft: () => hasNoTrafficLeft(state),
    authorize: (peer, sha256) =>
      (state.attempts.isRevealedTo(peer, sha256) || isCheckpointFor(state, peer, sha256)) &&
      (isOwn(peer) || !hasNoTrafficLeft(state)),
    events: {
      onHello: (peer, hello) => {
        const lines = upgrades.record(peer, hello)?.lines ?? []
        if (hello.version > PROTOCOL_VERSION && lines.length > 0)
          options.log.warn({ peer, lines }, `${TRUST_NOTICE} To upgrade, paste these lines`)
      },
      onPeerUp: (peer, hello, host, shared) => {
        if (hello.name !== undefined) state.advertisedNames.set(peer, coordinatorName(hello.name))
        const network = host ?? shared
        post({ kind: 'peer-up', peer, role: hello.role, ...(network === undefined ? {} : { network }) })
      },
      onPeerDown: peer => post({ kind: 'peer-down', peer }),
      onFrame: async frame => {
        buckets.noteLeases(frame)
        inbox.receive(frame)
        await loop().waitForCapacity(frame.bytes)
      }
    }
  }
}

/** Starts what runs the chunks of partitioned jobs. */
function startTasks({ options, opened, state, blobs, slots }: WorkerData, shared: Shared, transport: Transport) {
  const { platforms, post, locks, meter, admission, peers, beforeResult, buckets } = shared
  const hook = options.hook?.(slots) ?? {}
  const onUnused = (content: readonly string[]): void => post({ kind: 'unused', content })
  const fetcher = taskFetcher({ state, transport, buckets, peers, blobs, locks, meter, onUnused }, options.beside)
  opened.add('shared blobs', fetcher)
  const largeFiles = new WorkerFiles({
    ...shared.trees,
    ...{ state, transport, peers, meter },
    colocated: options.beside ?? [],
    date: shared.calendar.date,
    log: options.log
  })
  const common = { blobs, locks, admission, executors: platforms.executors, hook, log: options.log }
  const runner = new TaskRunner({
    ...common,
    given: shared.given,
    caches: shared.caches,
    gpus: platforms.gpus,
    transport: { ...transport, fetch: fetcher.fetch },
    random: systemRandom,
    bounds: () => boundsOf(state),
    unwanted: image => imageDenied(state, image),
    policyOf: coordinator => coordinatorPolicy(state, coordinator),
    onWait: (key, wait) => post({ kind: 'content-wait', key, wait }),
    onPause: (key, isPaused) => post({ kind: 'task-paused', key, isPaused }),
    checkpoints: { post, graceMs: checkpointGraceMs(options), afterExit: beforeResult },
    largeFiles,
    onDownloads: downloads => post({ kind: 'downloads', downloads }),
    onUnused
  })
  const isNeeded = (sha256: string, size?: number): boolean => state.attempts.isReferenced(sha256, size)
  const previews = new Previews(blobs)
  const holdResult = async (result: TaskResult, task: LeasedTask): Promise<void> => {
    await previews.take(result, task)
    if (!result.ok && (result.code === 'SANDBOX_CRASHED' || result.exitCode > 128)) await delay(SIGNAL_LAG_MS)
    await beforeResult?.()
  }
  const effectRunner = new WorkerEffectRunner({
    ...common,
    transport,
    runner,
    beforeResult: holdResult,
    runPriceScript,
    isNeeded,
    post
  })
  opened.add('tasks', effectRunner)
  return { hook, runner, effectRunner, previews }
}

function startLoop(data: WorkerData, { commands, calendar }: Shared, { hook, effectRunner }: Tasks): WorkerLoop {
  const { options, opened, state, store } = data
  const loop = new EventLoop<WorkerEvent, WorkerTurn>({
    core: {
      begin: now => new WorkerTurn(state, now, calendar),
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
    log: options.log,
    onFatal: data.fail
  })
  return opened.add('loop', loop)
}

function keepAwake({ state }: WorkerData, { commands }: Shared): KeepAwake {
  // Tasks that the owner's rules have suspended are no reason to stay awake.
  const hasWork = (): boolean =>
    !state.owner.allowance.suspended && state.attempts.unfinished.size + commands.running().length > 0
  return new KeepAwake('The worker runs tasks', hasWork, () => state.owner.rules?.keepAwake === true)
}

function handleOf(
  { options, opened, closing, failed, identity, isolation, slots, state }: WorkerData,
  parts: Shared & Tasks & { transport: Transport; loop: WorkerLoop; history: WorkHistory }
): WorkerNode {
  const { transport, loop, history, commands, effectRunner, platforms, calendar, previews } = parts
  const { dataDir, ownerSettings } = options
  const lending = opened.add('lending', new LendingUpdates({ dataDir, state, platforms, transport, loop }))
  // A pause that was given in this process keeps its length when the clock is set.
  let given: OwnerCommand | null = null
  calendar.onJump = byMs => {
    if (given?.kind !== 'pause' || given.until === undefined || given.until <= calendar.date() - byMs) return
    given = { ...given, until: given.until + byMs }
    loop.post({ kind: 'owner', news: { command: given } })
  }
  return {
    peerId: identity.peerId,
    addresses: transport.addresses,
    reachability: transport.reachability,
    platforms: state.offered.platforms,
    failedSelfTests: () => platforms.selfTests.failures(),
    isolation: isolation ?? 'container',
    slots,
    failed,
    setOwnerCommand: async command => {
      // first, so that an earlier jump does not move it
      calendar.date()
      given = command
      await loop.request({ kind: 'owner', news: { command } })
    },
    drain: async () => await loop.request({ kind: 'drain' }),
    reloadLending: async () => await lending.reload(),
    lendingEnded: lending.ended,
    status: () => ({
      ...workerStatus(state, systemClock.now(), commands.running(), calendar.date()),
      upgrades: parts.upgrades.list()
    }),
    preview: () => previews.latest,
    coordinatorAccounts: () => coordinatorAccounts(state, systemClock.now()),
    daysOfWork: () => daysOfWork(state),
    history: () => history.jobs(),
    ...(ownerSettings === undefined ? {} : { ownerFile: ownerFile(dataDir, ownerSettings) }),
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
}
