// Builds the worker in a tab. Its counterpart under Node is node/worker-node.ts.
import { generateKeyPairFromSeed } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { delay } from '#timers'
import type { Store } from '../model/services.ts'
import type { TabChoices, TabStatus } from '../model/tab.ts'
import { EventLoop } from '../node/event-loop.ts'
import { systemClock, systemRandom } from '../node/system-services.ts'
import { nodeSigner } from '../protocol/signing.ts'
import { ContentLocks } from '../storage/content-locks.ts'
import { ContentProvenance } from '../storage/content-provenance.ts'
import { BoundedMap } from '../util/bounded-map.ts'
import type { Logger } from '../util/logger.ts'
import { neededContent } from '../worker/attempt-lifecycle.ts'
import type { LeasedTask } from '../worker/attempts.ts'
import { owesResults } from '../worker/availability.ts'
import { isCheckpointFor, owesCheckpoints } from '../worker/checkpoints.ts'
import { coordinatorPolicy } from '../worker/coordinator-policy.ts'
import { LeaseInbox, WorkerEffectRunner } from '../worker/effect-runner.ts'
import { boundsOf } from '../worker/leases.ts'
import { Admission } from '../worker/owner/admission.ts'
import { IDLE_CONDITIONS } from '../worker/owner/allowance.ts'
import { Previews } from '../worker/previews.ts'
import { loadWorker } from '../worker/restore.ts'
import { type TaskResult, type WorkerEvent, type WorkerState, WorkerTurn } from '../worker/state.ts'
import { TaskRunner } from '../worker/task-runner.ts'
import { finishWorkerTurn, handleWorkerEvent } from '../worker/worker.ts'
import { TabBlobStore } from './blob-store.ts'
import { type LabConnection, openConnection } from './connection.ts'
import type { TabDatabase, Writer } from './database.ts'
import { DownloadTracker } from './downloads.ts'
import { resourcesFor, TAB_RULES, tabConfig } from './machine.ts'
import type { WorkerSettings } from './messages.ts'
import type { Platforms } from './platforms.ts'
import { loadSeed, openStateStore } from './state-store.ts'
import { tabStatus } from './status.ts'

const TICK_MS = 250
const MAX_TIMED_JOBS = 100
/** How long a stopping tab waits for the coordinator to collect its results and checkpoints. */
const HANDOVER_MS = 2000
const HANDOVER_POLL_MS = 50

export interface TabWorkerInit {
  readonly settings: WorkerSettings
  readonly database: TabDatabase
  readonly write: Writer
  readonly platforms: Platforms
  readonly log: Logger
  readonly onStatus: (status: Partial<TabStatus>) => void
  readonly onFatal: (error: Error) => void
}

export interface TabWorker {
  readonly choose: (choices: TabChoices) => void
  readonly stop: () => Promise<void>
}

type Loop = EventLoop<WorkerEvent, WorkerTurn>

interface Parts extends TabWorkerInit {
  readonly state: WorkerState
  readonly store: Store
  readonly blobs: TabBlobStore
  readonly locks: ContentLocks
  readonly given: ContentProvenance
  readonly downloads: DownloadTracker
  /** by job, of its latest task */
  readonly runMs: BoundedMap<string, number>
  readonly post: (event: WorkerEvent) => void
}

export async function startTabWorker(init: TabWorkerInit): Promise<TabWorker> {
  const { settings, database, write, platforms, log } = init
  const seed = await loadSeed(database, write)
  const privateKey = await generateKeyPairFromSeed('Ed25519', seed)
  const signer = nodeSigner(peerIdFromPrivateKey(privateKey).toString(), seed)
  const store = await openStateStore(database, write)
  const offered = { platforms: [...platforms.executors.keys()], runtimes: [], egress: false }
  const state = await loadWorker(store, signer, tabConfig(settings), offered)
  const blobs = await TabBlobStore.open(database, write, neededContent(state))
  const post = (event: WorkerEvent): void => loop.post(event)
  let { memberJobs } = settings.choices
  const applyRules = (): void => {
    const apps = { allow: [], deny: [...downloads.refused.keys()] }
    post({ kind: 'owner', news: { rules: { ...TAB_RULES, memberJobs, apps } } })
  }
  const downloads = new DownloadTracker(blobs, applyRules)
  const content = { blobs, downloads, locks: new ContentLocks(), given: new ContentProvenance() }
  const parts = { ...init, ...content, state, store, post, runMs: new BoundedMap<string, number>(MAX_TIMED_JOBS) }
  const inbox = new LeaseInbox(parts)
  const connection = await openConnection({
    settings,
    privateKey,
    signer,
    blobs,
    log,
    clock: systemClock,
    random: systemRandom,
    authorize: (peer, sha256) => state.attempts.isRevealedTo(peer, sha256) || isCheckpointFor(state, peer, sha256),
    events: {
      onPeerUp: (peer, { role }) => post({ kind: 'peer-up', peer, role }),
      onPeerDown: peer => post({ kind: 'peer-down', peer }),
      onFrame: async frame => {
        inbox.receive(frame)
        await loop.waitForCapacity(frame.bytes)
      }
    }
  })
  const { runner, effects } = openTasks(parts, connection)
  const loop = startLoop(parts, effects)
  applyRules()
  if (settings.choices.isFinishing) post({ kind: 'drain' })
  const report = statusReporter(parts, connection)
  const ticker = setInterval(() => {
    if (blobs.bytes !== state.owner.seen.diskBytes) {
      loop.postPeriodic({ kind: 'owner', news: { seen: { ...IDLE_CONDITIONS, diskBytes: blobs.bytes } } })
      runner.evictUnusedBundles()
    }
    loop.postPeriodic({ kind: 'tick' })
    report()
  }, TICK_MS)
  connection.start()
  report()
  return {
    choose: choices => {
      memberJobs = choices.memberJobs
      if (choices.largeDownloads) downloads.allowLarge()
      applyRules()
      post({ kind: 'public-names', names: choices.names })
      post({ kind: 'machine', machine: resourcesFor(choices.slots) })
      if (choices.isFinishing && state.draining === undefined) post({ kind: 'drain' })
    },
    stop: async () => {
      clearInterval(ticker)
      await loop.request({ kind: 'drain', stops: true })
      // one more turn, so that tasks with checkpoints have been told to save them
      await loop.request({ kind: 'tick' })
      await effects.close()
      await handOver(state, loop)
      await loop.close()
      init.onStatus({ ...tabStatus(parts, systemClock.now(), []), warnings: [] })
      await connection.close()
    }
  }
}

function openTasks(parts: Parts, transport: LabConnection) {
  const { state, blobs, locks, given, post, platforms, log } = parts
  const admission = new Admission(state.config.slots, state.owner.allowance)
  const common = { blobs, locks, admission, transport, log, executors: platforms.executors, hook: {} }
  const runner = new TaskRunner({
    ...common,
    given,
    download: parts.downloads.run,
    random: systemRandom,
    bounds: () => boundsOf(state),
    unwanted: () => undefined,
    policyOf: coordinator => coordinatorPolicy(state, coordinator),
    onWait: (key, wait) => post({ kind: 'content-wait', key, wait }),
    onUnused: content => post({ kind: 'unused', content }),
    // a runner has already sent its latest checkpoint
    checkpoints: { post, graceMs: 0 }
  })
  const isNeeded = (sha256: string, size?: number): boolean => state.attempts.isReferenced(sha256, size)
  const previews = new Previews(blobs)
  const beforeResult = async (result: TaskResult, task: LeasedTask): Promise<void> => {
    if (result.ok) parts.runMs.set(task.id.jobId, result.usage.wallMs)
    await previews.take(result, task)
    parts.onStatus({ preview: previews.latest })
  }
  return { runner, effects: new WorkerEffectRunner({ ...common, runner, isNeeded, post, beforeResult }) }
}

function startLoop({ state, store, log, onFatal }: Parts, effects: WorkerEffectRunner): Loop {
  const core = {
    begin: (now: number) => new WorkerTurn(state, now),
    handle: handleWorkerEvent,
    finish: finishWorkerTurn,
    runEffects: async (turn: WorkerTurn) => await effects.runEffects(turn)
  }
  return new EventLoop({ core, store, now: systemClock.now, log, onFatal })
}

function statusReporter(parts: Parts, connection: LabConnection): () => void {
  let reported = ''
  return () => {
    const why = connection.dialError()
    const unreachable = why === undefined ? [] : [{ code: 'UNREACHABLE', message: `The lab cannot be reached: ${why}` }]
    const status = tabStatus(parts, systemClock.now(), [...parts.platforms.warnings, ...unreachable])
    const text = JSON.stringify(status)
    if (text !== reported) parts.onStatus(status)
    reported = text
  }
}

async function handOver(state: WorkerState, loop: Loop): Promise<void> {
  const end = performance.now() + HANDOVER_MS
  do {
    await loop.request({ kind: 'tick' })
    await delay(HANDOVER_POLL_MS)
  } while ((owesResults(state) || owesCheckpoints(state)) && performance.now() < end)
}
