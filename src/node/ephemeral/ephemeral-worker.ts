import { setTimeout as delay } from 'node:timers/promises'
import { ensurePrivateDirectory } from '../../fs/private-directory.ts'
import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { loadIdentity } from '../../network/identity.ts'
import { coordinatorAddresses, type JoinCode } from '../../network/join-code.ts'
import { writeNetworkKey } from '../../network/network-key.ts'
import { NO_CONTAINERS } from '../../runtime/containers/owner-settings.ts'
import { readHardware } from '../../runtime/hardware/hardware.ts'
import type { Logger } from '../../util/logger.ts'
import { clampToHardware } from '../machine-watch.ts'
import { networkKeyFile } from '../own-cluster.ts'
import { startWorker } from '../worker-node.ts'
import { joinWithBackoff, renewMembership } from './membership.ts'

/** How long running tasks may continue after a stop signal. */
const DRAIN_MS = 15_000
/** The end of the lifetime is reserved for the handover and for deleting data; at most a quarter of it. */
const SHUTDOWN_MS = 9000
/** Memory for the worker process, which counts against the allocation; at most a quarter of it. */
const OWN_MEMORY_MIB = 256
const POLL_MS = 250

export interface EphemeralWorkerOptions {
  readonly code: JoinCode
  readonly dataDir: string
  readonly name: string
  /** upper bounds, in addition to the CPU affinity and cgroups */
  readonly cores: number
  readonly memoryMiB: number
  /** when the process must have exited, in milliseconds since the epoch; or Infinity */
  readonly endsAt: number
  readonly idleTimeoutMs: number
  readonly coordinatorTimeoutMs: number
  readonly isUnsandboxed: boolean
  /** whoever stops this worker signals all of its processes, as Slurm does */
  readonly signalReachesTasks: boolean
  readonly log: Logger
  /** starts the drain */
  readonly stop: AbortSignal
  /** cuts the drain short */
  readonly hurry: AbortSignal
}

export type EphemeralExit = 'signal' | 'idle' | 'lifetime'

/**
 * Joins a coordinator, works for it, and hands its tasks back.
 * @throws NS_E_JOIN if the credential is refused or revoked; NS_E_UNREACHABLE if the coordinator stays away
 */
export async function runEphemeralWorker(options: EphemeralWorkerOptions): Promise<EphemeralExit> {
  const { code, dataDir, name, endsAt, coordinatorTimeoutMs, signalReachesTasks, log, stop, hurry } = options
  const workUntil = Math.floor(endsAt - Math.min(SHUTDOWN_MS, (endsAt - Date.now()) / 4))
  await ensurePrivateDirectory(dataDir)
  const joining = { identity: await loadIdentity(dataDir), name, ephemeral: true, signal: stop }
  const joinTimeoutMs = Math.min(coordinatorTimeoutMs, workUntil - Date.now())
  const coordinator = await joinWithBackoff(code, joining, joinTimeoutMs, log).catch((error: unknown) => {
    if (!stop.aborted) throw error
  })
  if (coordinator === undefined) return 'signal'

  let failure: Error | undefined
  let busyAt = 0
  const resources = await offeredResources(options)
  const node = await startWorker({
    ...(await networkOptions(options, coordinator.peer)),
    ...resources,
    dataDir,
    name,
    log,
    own: [coordinator.peer],
    // a container engine would start tasks outside the allocation
    containers: { ...NO_CONTAINERS, enabled: !options.isUnsandboxed, socket: 'none' },
    allowProcessIsolation: false,
    unsandboxedForOwner: options.isUnsandboxed,
    skipBenchmark: true,
    ephemeral: { workUntil, signalReachesTasks },
    onBusy: () => (busyAt = performance.now()),
    onConnection: connection => {
      if (connection.remotePeer.toString() === coordinator.peer)
        void renewMembership(connection, code, joining).then(refusal => (failure ??= refusal))
    }
  })
  void node.failed.then(error => (failure ??= error))
  log.info({ peer: node.peerId, ...resources, isolation: node.isolation }, `working for ${coordinator.name}`)

  const nextPoll = async () => await delay(POLL_MS, undefined, { signal: stop }).catch(() => undefined)
  try {
    for (let seenAt = (busyAt = performance.now()); ; await nextPoll()) {
      const now = performance.now()
      if (node.status().coordinators.some(({ admitted }) => admitted)) seenAt = now
      // an outage is not idleness: work may be waiting
      else busyAt = now
      if (failure !== undefined) throw failure
      if (stop.aborted) return 'signal'
      if (Date.now() >= workUntil) return 'lifetime'
      if (now - busyAt >= options.idleTimeoutMs) return 'idle'
      if (now - seenAt >= coordinatorTimeoutMs) throw coordinatorLost(coordinator.name, coordinatorTimeoutMs)
    }
  } finally {
    const wantsResults = failure === undefined && !signalReachesTasks
    const drainMs = wantsResults ? Math.max(0, Math.min(DRAIN_MS, workUntil - Date.now())) : 0
    await node.close({ drain: true, drainMs, hurry })
  }
}

async function offeredResources(options: EphemeralWorkerOptions) {
  const { cores, memoryMiB } = clampToHardware(options, await readHardware(options.dataDir, undefined, { gpus: [] }))
  return {
    cores,
    slots: Math.max(1, Math.min(LIMITS.workerSlots, Math.floor(cores))),
    memoryMiB: Math.floor(memoryMiB - Math.min(OWN_MEMORY_MIB, memoryMiB / 4))
  }
}

async function networkOptions({ code, dataDir }: EphemeralWorkerOptions, coordinator: string) {
  if (code.networkKey !== undefined) await writeNetworkKey(networkKeyFile(dataDir), code.networkKey)
  return {
    listen: ['/ip4/0.0.0.0/tcp/0'],
    peers: coordinatorAddresses(code, coordinator),
    profile: 'open' as const,
    mdns: false,
    reach: { dht: false, networkKey: code.networkKey && networkKeyFile(dataDir) }
  }
}

function coordinatorLost(name: string, timeoutMs: number): NightshiftError {
  return new NightshiftError(
    'NS_E_UNREACHABLE',
    `the coordinator ${name} has been unreachable for ${timeoutMs / 1000} s`,
    { remedy: 'check it with "nightshift status" there, or raise --coordinator-timeout' }
  )
}
