import { cp, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { handleCoordinatorEvent } from '../../src/coordinator/coordinator.ts'
import { LedgerKeeper } from '../../src/coordinator/io/ledger-keeper.ts'
import { channelOf, issueReceipts, postedTo, saveChannel } from '../../src/coordinator/billing/receipts.ts'
import { loadCoordinator } from '../../src/coordinator/restore.ts'
import type { Chunk, JobRecord } from '../../src/coordinator/job-state.ts'
import type { CoordinatorState } from '../../src/coordinator/state.ts'
import { CHUNKS, JOB_SPECS, JOBS } from '../../src/coordinator/tables.ts'
import { Turn } from '../../src/coordinator/turn.ts'
import { escrowAccount, MINT, peerAccount } from '../../src/ledger/accounts.ts'
import { CHECKPOINT_ENTRIES, checkpointIsDue } from '../../src/ledger/checkpoint.ts'
import { carriedOver, owe } from '../../src/ledger/payment-channel.ts'
import type { Store } from '../../src/model/services.ts'
import { loadIdentity } from '../../src/network/identity.ts'
import { STARTUP_STAGES } from '../../src/node/coordinator-data.ts'
import { yieldOrSleep } from '../../src/node/ledger-maintenance.ts'
import { nodeSigner } from '../../src/protocol/signing.ts'
import { openDurableStore } from '../../src/storage/durable-store.ts'
import { archiveDirs, openJournalArchive } from '../../src/storage/journal-archive.ts'
import { Api, startNode } from '../support/nodes.ts'
import { type Measurement, median } from './measurement.ts'

const ENTRIES = 100_000
const OPEN_CHUNKS = 10_000
const WORKERS = 20
const ROUNDS = 5
const JOB = 'j-aaaaaaaaaaaaaaaa'
const CONFIG = { trusted: new Set<string>(), user: 'local', defaultBudget: 0n, leaseTtlMs: 10_000, platforms: ['wasm'] }
const QUIET = ['--no-containers', '--log-level', 'debug']

/** Startup time with a long journal and a running job, compared with an empty data directory. */
export async function benchRecovery(): Promise<readonly Measurement[]> {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-bench-recovery-'))
  try {
    const [full, whole, empty] = [join(dir, 'full'), join(dir, 'whole'), join(dir, 'empty')]
    for (const folder of [full, whole, empty]) await startAndStop(folder)
    await fill(full, true)
    await fill(whole, false)
    const starts = { full: [] as Start[], whole: [] as Start[], empty: [] as Start[] }
    for (let i = 0; i < ROUNDS; i++) {
      starts.empty.push(await startAndStop(empty))
      for (const [which, folder] of [
        ['full', full],
        ['whole', whole]
      ] as const) {
        // Use a fresh copy, because startup modifies the data.
        const copy = join(dir, 'copy')
        await cp(folder, copy, { recursive: true })
        starts[which].push(await startAndStop(copy, true))
        await rm(copy, { recursive: true })
      }
    }
    const [ours, nothing, first] = [medianStart(starts.full), medianStart(starts.empty), medianStart(starts.whole)]
    return [
      {
        name: `recovery: process start to serving, ${ENTRIES} entries and ${OPEN_CHUNKS} open chunks`,
        value: `${formatStart(ours)}, an empty folder ${formatStart(nothing)}`,
        baseline: 'goal 3 s',
        ratio: 3 / ours.seconds,
        goal: 1
      },
      {
        name: 'recovery without a checkpoint (full replay)',
        value: formatStart(first),
        baseline: 'goal 3 s',
        ratio: 3 / first.seconds,
        goal: 1
      }
    ]
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
}

interface Start {
  readonly seconds: number
  readonly steps: Readonly<Record<keyof typeof STARTUP_STAGES, number>>
}

/** Seconds from spawn to readiness and to each startup step. With `job`, also asserts that the job was restored. */
async function startAndStop(folder: string, job = false): Promise<Start> {
  const [start, startedAt] = [performance.now(), Date.now()]
  const node = await startNode('coordinator', folder, QUIET)
  try {
    const seconds = (performance.now() - start) / 1000
    if (job) {
      const view = (await (await Api.of(folder)).job(JOB)) as { chunks: { total: number; active: number } }
      if (view.chunks.total !== OPEN_CHUNKS || view.chunks.active !== OPEN_CHUNKS)
        throw new Error(`not everything came back: ${JSON.stringify(view)}`)
    }
    const lines = node
      .log()
      .split('\n')
      .filter(line => line.startsWith('{'))
      .map(line => JSON.parse(line) as { time: number; msg: string })
    const until = (step: keyof typeof STARTUP_STAGES): number =>
      ((lines.find(({ msg }) => msg === STARTUP_STAGES[step])?.time ?? NaN) - startedAt) / 1000
    return { seconds, steps: { store: until('store'), ledger: until('ledger'), machine: until('machine') } }
  } finally {
    await node.stop('SIGKILL')
  }
}

function medianStart(starts: readonly Start[]): Start {
  const of = (step: keyof typeof STARTUP_STAGES): number => median(starts.map(({ steps }) => steps[step]))
  return {
    seconds: median(starts.map(({ seconds }) => seconds)),
    steps: { store: of('store'), ledger: of('ledger'), machine: of('machine') }
  }
}

function formatStart({ seconds, steps }: Start): string {
  return (
    `${seconds.toFixed(2)} s (database until ${steps.store.toFixed(2)}, ` +
    `ledger and jobs ${steps.ledger.toFixed(2)}, platforms tried ${steps.machine.toFixed(2)})`
  )
}

/** Writes a journal and a job to a data directory. With `checkpointed`, also checkpoints and archives old entries. */
async function fill(folder: string, checkpointed: boolean): Promise<void> {
  const store = await openDurableStore({
    dir: join(folder, 'state'),
    mirrorDir: join(folder, 'mirror'),
    log: () => undefined
  })
  const { peerId, privateKey } = await loadIdentity(folder)
  const state = await loadCoordinator(
    store,
    { signer: nodeSigner(peerId, privateKey.raw), bootId: '0'.repeat(32) },
    CONFIG,
    0
  )
  const archive = await openJournalArchive(archiveDirs(folder), () => undefined)
  const turn = async (act: (turn: Turn) => void): Promise<void> => {
    const made = new Turn(state, 1)
    act(made)
    if (checkpointed && checkpointIsDue(state.ledger, 1, CHECKPOINT_ENTRIES)) made.checkpoint()
    await store.batch(made.writes())
  }
  const keeper = new LedgerKeeper({
    state,
    store,
    archive,
    pause: yieldOrSleep,
    request: async event => {
      await turn(made => {
        handleCoordinatorEvent(made, event)
      })
    }
  })
  await turn(made => {
    made.book({
      key: 'fund',
      transfers: [{ kind: 'direct', debit: MINT, credit: escrowAccount(JOB), amount: 10n ** 12n, ref: {} }]
    })
  })
  while (state.ledger.head.seq < ENTRIES)
    await turn(made => {
      for (let i = 0; i < 500 && state.ledger.head.seq < ENTRIES; i++) book(made, state.ledger.head.seq)
    })
  await turn(made => {
    for (let i = 0; i < WORKERS; i++)
      saveChannel(
        made,
        owe(channelOf(state, workerOf(i)), [carriedOver(state.self, workerOf(i), 0, postedTo(state, workerOf(i)))])
      )
    issueReceipts(made)
  })
  await putJob(store, state)
  if (checkpointed) await keeper.round(new AbortController().signal)
  await store.close()
}

/** Holds of chunks that were paid, and at the end those of the chunks that are open. */
function book(turn: Turn, i: number): void {
  const worker = peerAccount(workerOf(Math.floor(i / 2)))
  const open = ENTRIES - i <= OPEN_CHUNKS
  const chunk = open ? ENTRIES - i - 1 : i
  const ref = { job: JOB, chunk, epoch: 1 }
  const posts = !open && turn.state.ledger.view.holds.size > 0
  if (posts) turn.book({ key: `post:${i}`, transfers: [{ kind: 'post', holdId: holdOf(i - 1), ref }] })
  else
    turn.book({
      key: `lease:${i}`,
      transfers: [
        {
          kind: 'hold',
          holdId: open ? holdOf(ENTRIES + chunk) : holdOf(i),
          debit: escrowAccount(JOB),
          credit: open ? peerAccount(workerOf(chunk)) : worker,
          amount: 1000n,
          ref
        }
      ]
    })
}

const workerOf = (i: number): string => `worker-${i % WORKERS}`
const holdOf = (i: number): string => i.toString(16).padStart(32, '0')

async function putJob(store: Store, state: CoordinatorState): Promise<void> {
  const record = jobRecord(state)
  await store.batch([JOBS.put(record.id, record), JOB_SPECS.put(record.id, record.spec)])
  for (let i = 0; i < OPEN_CHUNKS; i += 500)
    await store.batch(Array.from({ length: 500 }, (_, j) => CHUNKS.put([record.id, i + j], chunk(i + j))))
}

function jobRecord(state: CoordinatorState): JobRecord {
  const manifest = {
    name: 'a',
    version: '1.0',
    type: 'app' as const,
    description: '',
    entrypoint: 'a.wasm',
    platform: 'wasm' as const,
    platform_config: {},
    device_requirements: {},
    determinism: 'bitwise' as const
  }
  return {
    id: JOB,
    createdAt: Date.now(),
    startedAt: Date.now(),
    stateSince: Date.now(),
    times: {},
    budget: 10n ** 12n,
    maxPrice: 1000n,
    user: 'local',
    seed: '0'.repeat(64),
    state: 'RUNNING',
    chunkCount: OPEN_CHUNKS,
    outputs: 0,
    spent: 0n,
    ownWork: 0n,
    ownUncounted: {},
    runMs: [],
    executions: OPEN_CHUNKS,
    disputes: 0,
    referenceRuns: 0,
    strikes: 0,
    strangers: 0,
    checks: { batches: 0, audits: 0, revoked: 0, comparisons: 0, disagreements: 0 },
    failed: 0,
    risk: 0,
    verified: 0,
    decided: 0,
    spec: {
      name: `bench of ${state.self}`,
      description: '',
      app: { manifest, files: [], hash: '0'.repeat(64) },
      partitioner: { builtin: 'passthrough' },
      assembler: { builtin: 'passthrough' },
      params: { partitioner: {}, app: {}, assembler: {} },
      source: [],
      config: {
        taskTimeout: 300,
        jobTimeout: 0,
        retries: 5,
        replicas: 2,
        confidence: 99,
        trust: 'open',
        allowWasm: false,
        allowPartial: false,
        estimate: 1,
        isolation: 'process',
        isTestJob: false
      }
    }
  }
}

function chunk(index: number): Chunk {
  const worker = workerOf(index)
  return {
    index,
    input: { sha256: 'a'.repeat(64), size: 100 },
    state: 'ACTIVE',
    epoch: 1,
    quorum: 2,
    excluded: [],
    appFailures: [],
    nodeFailures: [],
    disputed: false,
    attempts: [
      {
        epoch: 1,
        worker,
        trusted: false,
        price: 1000n,
        holdId: holdOf(ENTRIES + index),
        leasedAt: Date.now(),
        ahead: 0,
        state: 'RUNNING',
        expiresAt: 0
      }
    ]
  }
}
