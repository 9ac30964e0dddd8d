// What a worker observes by itself: its owner, its machine, its container engine and the time.
import type { BandwidthMeter } from '../network/bandwidth-meter.ts'
import type { Transport } from '../protocol/transport.ts'
import type { UserCaches } from '../runtime/user-caches.ts'
import type { WorkerEvent, WorkerTurn } from '../worker/state.ts'
import type { TaskRunner } from '../worker/task-runner.ts'
import { isQuiet } from '../worker/worker.ts'
import type { EventLoop } from './event-loop.ts'
import { MachineWatch, ToolsWatch } from './machine-watch.ts'
import { OwnerWatch } from './owner-watch.ts'
import type { WorkerData } from './worker-data.ts'
import type { WorkerPlatforms } from './worker-platforms.ts'
import { pick } from '../util/pick.ts'

const TICK_MS = 250
/**
 * An idle worker handles only every Nth tick. Time-based changes, such as a schedule window opening, still apply
 * within a second.
 */
const IDLE_TICK_DIVISOR = 4

export type WorkerLoop = EventLoop<WorkerEvent, WorkerTurn>

interface Watched {
  readonly loop: WorkerLoop
  readonly platforms: WorkerPlatforms
  readonly transport: Transport
  readonly caches: UserCaches
  readonly meter: BandwidthMeter
  readonly buckets: { readonly trafficBytes: number }
  readonly trees: { readonly cache: { readonly presentBytes: number }; readonly origins: Watched['buckets'] }
  readonly runner: TaskRunner
}

export async function startWorkerWatches(data: WorkerData, watched: Watched): Promise<void> {
  await watchOwner(data, watched)
  await watchMachine(data, watched)
  startTicker(data, watched.loop)
  watched.platforms.watchEngine()
}

async function watchOwner({ options, opened, settings }: WorkerData, watched: Watched): Promise<void> {
  if (settings === undefined) return
  const { loop, transport, caches, runner } = watched
  const { containers } = watched.platforms
  const { cache, origins } = watched.trees
  const watch = await OwnerWatch.start({
    dataDir: options.dataDir,
    settings,
    traffic: () => transport.traffic() + containers.trafficBytes + watched.buckets.trafficBytes + origins.trafficBytes,
    containersBytes: () => containers.diskBytes + caches.bytes,
    assetBytes: () => cache.presentBytes,
    containersCpuMs: () => containers.cpuMs,
    log: options.log,
    post: news => {
      if (news.seen === undefined) loop.post({ kind: 'owner', news })
      else loop.postPeriodic({ kind: 'owner', news })
      // an untrusted peer's unused apps could fill the quota so that no task runs to evict them
      runner.evictUnusedBundles()
    }
  })
  opened.add('owner watch', watch)
}

async function watchMachine({ options, opened, hardware }: WorkerData, watched: Watched): Promise<void> {
  const { dataDir, log } = options
  const { loop, platforms, meter } = watched
  const watch = await MachineWatch.start({
    dataDir,
    hardware,
    wanted: pick(options, ['cores', 'memoryMiB']),
    skipBenchmark: options.skipBenchmark,
    log,
    bandwidth: () => meter.bytesPerSecond,
    post: machine => loop.post({ kind: 'machine', machine }),
    onGpus: found => {
      platforms.gpus.replace(found)
      platforms.selfTests.onChange()
    }
  })
  opened.add('machine watch', watch)
  const host = platforms.executors.get('host')
  // only the owner's apps can require installed programs
  if (host !== undefined && (options.own ?? []).length > 0)
    opened.add('tools watch', new ToolsWatch(host, log, tools => loop.post({ kind: 'machine', machine: { tools } })))
}

function startTicker({ opened, state }: WorkerData, loop: WorkerLoop): void {
  let skipped = 0
  opened.every('ticker', TICK_MS, () => {
    if (isQuiet(state) && ++skipped < IDLE_TICK_DIVISOR) return
    skipped = 0
    loop.postPeriodic({ kind: 'tick' })
  })
}
