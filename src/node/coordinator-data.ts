import { join } from 'node:path'
import { JobLogs } from '../coordinator/io/job-logs.ts'
import { sandboxSlots } from '../coordinator/io/run-block.ts'
import { preloadPrograms } from '../coordinator/io/run-engine.ts'
import { loadCoordinator, openingTransfer } from '../coordinator/restore.ts'
import { LEASE_TTL_MS } from '../coordinator/scheduling/live-leases.ts'
import type { CoordinatorState } from '../coordinator/state.ts'
import { parseByc } from '../model/bytechip.ts'
import type { Hardware } from '../model/machine.ts'
import type { Store } from '../model/services.ts'
import type { Executor } from '../model/task.ts'
import { DAY_MS } from '../model/units.ts'
import { loadIdentity } from '../network/identity.ts'
import { nodeSigner } from '../protocol/signing.ts'
import { passesSelfTest } from '../runtime/containers/engine-watch.ts'
import { createContainerExecutor, NO_CONTAINERS } from '../runtime/containers/owner-settings.ts'
import { closeExecutors, openExecutors } from '../runtime/executors.ts'
import { GpuPool } from '../runtime/gpus/pool.ts'
import { readHardware } from '../runtime/hardware/hardware.ts'
import { detectIsolation } from '../runtime/sandbox/isolation.ts'
import { UserCaches } from '../runtime/user-caches.ts'
import { Snapshots } from './backup/snapshots.ts'
import type { CoordinatorOptions } from './coordinator-options.ts'
import { claimDataDir, openNodeBlobs, openNodeStore, requireOwnContent, invalidLedgerError } from './data-dir.ts'
import { ownNumericClass } from './machine-watch.ts'
import type { NodeStart } from './resource-stack.ts'
import { SelfTests } from './self-tests.ts'
import { systemClock, systemRandom } from './system-services.ts'
import { NodeCalendar } from './node-calendar.ts'

export const STARTUP_STAGES = {
  store: 'database and mirror agree',
  ledger: 'ledger and jobs are read',
  machine: 'what this machine can run is known'
} as const
const DEFAULT_BUDGET = '100'
const DEFAULT_OPENING = '1000'
/** Fraction of this machine's memory that a block may use. */
const MEMORY_SHARE = 0.9

export type CoordinatorData = Awaited<ReturnType<typeof openCoordinatorData>>

/** Loads a coordinator's state from its data directory, and finds out what it can run itself. */
export async function openCoordinatorData(start: NodeStart<CoordinatorOptions>) {
  const { options, opened } = start
  const { dataDir, log } = options
  const { signal } = start.closing
  await claimDataDir(dataDir)
  const identity = await loadIdentity(dataDir)
  if (options.isForCommands !== true) preloadPrograms()
  const selfTests = new SelfTests()
  const probing = startProbe(start, selfTests)
  const database = opened.add('store', await openNodeStore(dataDir, identity, log, { signal }))
  log.debug({}, STARTUP_STAGES.store)
  const stored = opened.add('blobs', await openNodeBlobs(dataDir, log, signal))
  await requireOwnContent(database, stored, dataDir)
  const snapshots = await Snapshots.open(dataDir, database, stored)
  const calendar = opened.add('calendar', new NodeCalendar(dataDir))
  const logs = opened.add(
    'logs',
    new JobLogs(join(dataDir, 'logs'), err => log.error({ err }, 'a job log could not be written'))
  )
  const boot = {
    signer: nodeSigner(identity.peerId, identity.privateKey.raw),
    bootId: Buffer.from(systemRandom.bytes(16)).toString('hex'),
    chance: systemRandom.fraction
  }
  const config = configFor(options)
  const state = await loadCoordinator(database, boot, config, systemClock.now()).catch((error: unknown) => {
    throw invalidLedgerError(error, dataDir)
  })
  log.debug({ entries: state.ledger.head.seq, jobs: state.jobs.size }, STARTUP_STAGES.ledger)
  await issueOpeningBalance(options, database, state)
  const machine = await probing
  const caches = opened.add('user caches', await UserCaches.open(dataDir, log))
  const { containers, executors } = await openContainers(start, identity.peerId, machine)
  const { hardware } = machine
  const memoryMiB = Math.floor(hardware.memoryMiB * MEMORY_SHARE)
  const { gpus, cores } = hardware
  Object.assign(config, { platforms: [...executors.keys()], gpus, cores, memoryMiB, containers: containers.features })
  selfTests.onChange = () => (config.platforms = selfTests.usable(executors.keys()))
  config.numericClass = await ownNumericClass(hardware)
  log.debug({ platforms: config.platforms }, STARTUP_STAGES.machine)
  const parts = { identity, database, stored, snapshots, logs, calendar, state, caches, containers, executors }
  return { ...start, ...parts, memoryMiB }
}

function configFor(options: CoordinatorOptions) {
  return {
    trusted: new Set(options.trusted),
    own: options.own ?? [],
    needsInvitation: options.admit !== 'anyone',
    admitted: options.admitted ?? [],
    ownOnly: options.ownCluster?.ownOnly === true,
    isPrivate: options.reach?.networkKey !== undefined,
    user: 'local',
    defaultBudget: parseByc(DEFAULT_BUDGET),
    autoTopup: options.autoTopup === true,
    leaseTtlMs: LEASE_TTL_MS,
    keepJobsMs: (options.keepJobsDays ?? 0) * DAY_MS,
    keepResultsBytes: (options.keepResultsGiB ?? 10) * 1024 ** 3,
    // both are filled in before the first event
    platforms: [] as readonly string[],
    numericClass: '',
    adoptReceipts: options.adoptReceipts === true
  }
}

async function issueOpeningBalance(options: CoordinatorOptions, store: Store, state: CoordinatorState): Promise<void> {
  const opening = parseByc(options.openingBalance ?? DEFAULT_OPENING)
  const isOpened = await openingTransfer(store, state, opening, systemClock.now())
  if (!isOpened && options.openingBalance !== undefined)
    options.log.warn(
      {},
      'the opening balance has no effect after the first start: "nightshift wallet topup AMOUNT" adds money'
    )
}

interface ProbedMachine {
  readonly hardware: Hardware
  readonly sandboxes: ReadonlyMap<string, Executor>
}

/** Probes the machine while the ledger loads. A failure surfaces when the result is awaited. */
function startProbe({ options, opened }: NodeStart<CoordinatorOptions>, selfTests: SelfTests): Promise<ProbedMachine> {
  const probeAbort = new AbortController()
  const machine = probeMachine(options, selfTests, probeAbort.signal)
  opened.onClose('executors', async () => {
    probeAbort.abort()
    const found = await machine.catch(() => undefined)
    if (found !== undefined) await closeExecutors(found.sandboxes)
  })
  machine.catch(() => undefined)
  return machine
}

/** Detects the hardware and opens the sandboxes that pass their self-test. */
async function probeMachine(
  { dataDir, allowProcessIsolation, unsandboxedForOwner, isForCommands, log }: CoordinatorOptions,
  { record: onSelfTest }: SelfTests,
  signal: AbortSignal
): Promise<ProbedMachine> {
  const [isolation, hardware] = await Promise.all([detectIsolation(), readHardware(dataDir)])
  if (isForCommands === true) return { hardware, sandboxes: new Map<string, Executor>() }
  if (isolation === 'process' && allowProcessIsolation !== true && unsandboxedForOwner !== true) {
    log.warn(
      {},
      'this coordinator runs no apps to check results, because nothing would isolate them: ' +
        'see "nightshift doctor", or add --allow-process-isolation when you trust every app as yourself'
    )
    return { hardware, sandboxes: new Map<string, Executor>() }
  }
  const gpus = new GpuPool(hardware.gpus)
  const slots = sandboxSlots(hardware.cores)
  // each run may use all cores
  const cores = slots * hardware.cores
  return {
    hardware,
    sandboxes: await openExecutors({ isolation, slots, cores, gpus, ready: 0, dataDir, signal, onSelfTest, log })
  }
}

/** Containers are among the executors only if they pass their self-test. */
async function openContainers(
  { options, opened, closing }: NodeStart<CoordinatorOptions>,
  node: string,
  { hardware, sandboxes }: ProbedMachine
) {
  const { dataDir, log, containers: containerOptions = NO_CONTAINERS } = options
  const containers = createContainerExecutor(containerOptions, {
    dataDir,
    node,
    slots: sandboxSlots(hardware.cores),
    cores: hardware.cores,
    coresPerSlot: hardware.cores,
    gpus: new GpuPool(hardware.gpus),
    gpusNeedEngine: containerOptions.ofOthers === true,
    log
  })
  opened.add('containers', containers)
  const executors = new Map(sandboxes)
  if (containerOptions.enabled && (await passesSelfTest(containers, log, closing.signal)))
    executors.set(containers.platform, containers)
  return { containers, executors }
}
