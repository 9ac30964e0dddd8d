import { join } from 'node:path'
import { createWasmExecutor } from '../../src/runtime/wasm/wasm-executor.ts'
import { readHardware } from '../../src/runtime/hardware/hardware.ts'
import { BASE_CREDIT } from '../../src/ledger/payment-channel.ts'
import { loadIdentity } from '../../src/network/identity.ts'
import { openTransport } from '../../src/network/transport.ts'
import { systemClock, systemRandom } from '../../src/node/system-services.ts'
import { EventLoop } from '../../src/node/event-loop.ts'
import { nodeSigner } from '../../src/protocol/signing.ts'
import { ContentLocks } from '../../src/storage/content-locks.ts'
import { createLogger } from '../../src/util/logger.ts'
import { LeaseInbox, WorkerEffectRunner } from '../../src/worker/effect-runner.ts'
import { ContentProvenance } from '../../src/storage/content-provenance.ts'
import { boundsOf } from '../../src/worker/leases.ts'
import { Admission } from '../../src/worker/owner/admission.ts'
import { loadWorker } from '../../src/worker/restore.ts'
import { type WorkerEvent, WorkerTurn } from '../../src/worker/state.ts'
import { TaskRunner } from '../../src/worker/task-runner.ts'
import { finishWorkerTurn, handleWorkerEvent, isQuiet } from '../../src/worker/worker.ts'
import { memoryBlobs } from '../network/support/memory-blobs.ts'
import { answer } from './peer-process.ts'
import { coordinatorPolicy } from '../../src/worker/coordinator-policy.ts'
import { memoryStore } from '../support/memory-store.ts'
import { PROTOCOL_VERSION } from '../../src/model/versions.ts'

/**
 * Hosts many real workers in one process, each with its own connection. They use in-memory stores and share one
 * sandbox.
 */
const [folder = '', coordinator = '', ...addresses] = process.argv.slice(2)
const log = createLogger('error')
const hardware = { ...(await readHardware(folder)), gpus: [] }
const sandbox = await createWasmExecutor({ slots: 1 })
const closers: (() => Promise<void>)[] = []

answer(
  async ({ from, to }) => {
    // Start in batches so that handshakes do not time out.
    for (let next = Number(from); next < Number(to); next += 20)
      await Promise.all(
        Array.from({ length: Math.min(20, Number(to) - next) }, async (_, i) => {
          await startWorker(join(folder, String(next + i)))
        })
      )
  },
  async () => {
    await Promise.all(
      closers.map(async close => {
        await close()
      })
    )
    await sandbox.close()
    process.exit()
  }
)

/** Resolves when the coordinator has admitted it. */
async function startWorker(dataDir: string): Promise<void> {
  const identity = await loadIdentity(dataDir)
  const store = memoryStore()
  const blobs = { ...memoryBlobs(), sync: () => Promise.resolve() }
  const locks = new ContentLocks()
  const hook = {}
  const executors = new Map<string, typeof sandbox>([[sandbox.platform, sandbox]])
  const config = {
    slots: 1,
    priceLevel: 1000,
    isolation: sandbox.isolation,
    operator: '',
    own: new Set([coordinator]),
    hardware,
    memoryMiB: 1024,
    cores: 1,
    creditLimit: BASE_CREDIT
  }
  const state = await loadWorker(store, nodeSigner(identity.peerId, identity.privateKey.raw), config, {
    platforms: [sandbox.platform],
    runtimes: [],
    egress: false
  })
  const post = (event: WorkerEvent): void => {
    loop.post(event)
  }
  const given = new ContentProvenance()
  const inbox = new LeaseInbox({ state, blobs, locks, given, log, post })
  const transport = await openTransport({
    dataDir,
    listen: [],
    peers: addresses,
    mdns: false,
    profile: 'local',
    role: 'worker',
    hello: () => ({ version: PROTOCOL_VERSION, role: 'worker', agent: 'bench' }),
    blobs,
    authorize: (peer, sha256) => state.attempts.isRevealedTo(peer, sha256),
    events: {
      onPeerUp: (peer, { role }) => {
        post({ kind: 'peer-up', peer, role })
      },
      onPeerDown: peer => {
        post({ kind: 'peer-down', peer })
      },
      onFrame: frame => {
        inbox.receive(frame)
      }
    },
    log
  })
  const admission = new Admission(1, { tasks: 1, memoryMiB: 1024, suspended: false, release: false })
  const runner = new TaskRunner({
    blobs,
    locks,
    given,
    transport,
    executors,
    random: systemRandom,
    log,
    hook,
    bounds: () => boundsOf(state),
    admission,
    unwanted: () => undefined,
    policyOf: peer => coordinatorPolicy({ config: { own: new Set([coordinator]) } }, peer),
    onWait: (key, wait) => {
      post({ kind: 'content-wait', key, wait })
    },
    onUnused: content => {
      post({ kind: 'unused', content })
    }
  })
  const effects = new WorkerEffectRunner({
    blobs,
    locks,
    transport,
    runner,
    admission,
    executors,
    hook,
    log,
    isNeeded: (sha256, size) => state.attempts.isReferenced(sha256, size),
    post
  })
  const loop = new EventLoop<WorkerEvent, WorkerTurn>({
    core: {
      begin: now => new WorkerTurn(state, now),
      handle: handleWorkerEvent,
      finish: finishWorkerTurn,
      runEffects: async turn => {
        await effects.runEffects(turn)
      }
    },
    store,
    now: systemClock.now,
    log,
    onFatal: error => {
      throw error
    }
  })
  let ticks = 0
  const ticker = setInterval(() => {
    if (!isQuiet(state) || ++ticks % 4 === 0) post({ kind: 'tick' })
  }, 250)
  closers.push(async () => {
    clearInterval(ticker)
    await loop.close()
    await effects.close()
    await transport.close()
  })
  while (state.coordinators.get(coordinator)?.admitted !== true) await new Promise(resolve => setTimeout(resolve, 100))
}
