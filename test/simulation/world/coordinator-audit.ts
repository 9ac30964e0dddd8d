import { type Attempt, attemptsIn, countedValue, isPaid } from '../../../src/coordinator/attempt.ts'
import { attemptsWanted } from '../../../src/coordinator/scheduling/eligibility.ts'
import { type Chunk, compactChunk, type Job, type JobRecord } from '../../../src/coordinator/job-state.ts'
import type { CoordinatorState } from '../../../src/coordinator/state.ts'
import { CHUNKS, JOBS, RESULTS } from '../../../src/coordinator/tables.ts'
import { balance, escrowAccount, type Hold, peerAccount } from '../../../src/ledger/accounts.ts'
import type { Entry } from '../../../src/ledger/journal-entry.ts'
import { LEDGER_KEYS } from '../../../src/ledger/ledger.ts'
import { resultHash } from '../../../src/model/files.ts'
import type { Write } from '../../../src/model/services.ts'
import { attemptIsOpen, jobEnded, jobFinal } from '../../../src/model/states.ts'
import { attemptKey } from '../../../src/model/task.ts'
import { LedgerAudit } from './ledger-audit.ts'
import { auditChannels } from './channel-audit.ts'
import type { SimulatedCoordinator, Submission } from './coordinator.ts'
import { isRight } from './truth.ts'
import { must } from './violation.ts'
import { auditIndexes } from './index-audit.ts'
import { auditSteering } from './steering-audit.ts'
import { WarmPayAudit } from './warm-pay-audit.ts'

/** Turns between comparisons of memory and disk. */
const DISK_CHECK_INTERVAL = 8

/** Checks one coordinator's invariants across restarts: in memory after every turn, and on every disk write. */
export class CoordinatorAudit {
  readonly #node: SimulatedCoordinator
  readonly #ledger: LedgerAudit
  readonly #warmPay = new WarmPayAudit()
  #turns = 0
  #incarnation = 0
  /** Units granted to each worker. */
  readonly entitled = new Map<string, bigint>()
  readonly #granted = new Set<string>()
  /** Chunks (`jobId/chunk`) decided wrongly by a quorum of malicious workers. */
  readonly wrong = new Set<string>()

  readonly #outvoted = new Set<string>()

  constructor(node: SimulatedCoordinator) {
    this.#node = node
    this.#ledger = new LedgerAudit(node.name)
  }

  /** On start, no accepted job may be lost and the incarnation must be new. */
  onLoaded(state: CoordinatorState): void {
    must(
      state.incarnation > this.#incarnation,
      'an incarnation is used once',
      () => `${this.#node.name} starts as ${state.incarnation} after ${this.#incarnation}`
    )
    this.#incarnation = state.incarnation
    this.#warmPay.onRestart()
    for (const { record, accepted } of this.#node.submissions.values()) {
      must(
        !accepted || state.jobs.has(record.id),
        'an accepted job is kept',
        () => `${record.id} is gone after a restart`
      )
    }
  }

  /** Runs after a turn is written and before its messages are sent. */
  onTurn(state: CoordinatorState): void {
    if (++this.#turns % DISK_CHECK_INTERVAL === 0) {
      for (const job of state.jobs.values()) this.#onDisk(job)
      this.#ledger.onDisk(state.ledger, key => this.#node.disk.peek(key))
    }
    this.#ledger.onTurn(state.ledger)
    auditIndexes(state)
    auditSteering(state)
    auditChannels(this.#node.world, state)
    const holds = new Map([...state.ledger.holds()].map(hold => [hold.id, hold]))
    const inFlight = new Set<string>()
    const unpaid = new Map<string, bigint>()
    for (const job of state.jobs.values()) {
      must(
        state.unfinishedJobs.has(job) !== jobEnded(job.record.state),
        'a job is open until it ends',
        () => `${job.record.id} is ${job.record.state}`
      )
      this.#job(state, job, holds, inFlight, unpaid)
    }
    must(
      holds.size === 0,
      'every hold has an attempt',
      () => `hold ${[...holds.keys()].join()} belongs to no open attempt`
    )
    for (const worker of state.workers.values()) {
      for (const key of worker.inFlight)
        must(
          inFlight.delete(`${worker.peer} ${key}`),
          'what is in flight is live',
          () => `${worker.peer} is thought to have ${key}`
        )
    }
    must(inFlight.size === 0, 'what is live is in flight', () => `${[...inFlight].join()} takes no place at its worker`)
    for (const [worker, amount] of unpaid) {
      must(
        state.unpaid.get(worker) === amount,
        'what is owed is known',
        () => `${worker} is owed ${amount}, the sum kept is ${state.unpaid.get(worker) ?? 0n}`
      )
    }
    must(
      unpaid.size === state.unpaid.size,
      'what is owed is known',
      () => `sums are kept for ${[...state.unpaid.keys()].join()}, ${[...unpaid.keys()].join()} are owed`
    )
  }

  #job(
    state: CoordinatorState,
    job: Job,
    holds: Map<string, Hold>,
    inFlight: Set<string>,
    unpaid: Map<string, bigint>
  ): void {
    const { record } = job
    const ended = jobEnded(record.state)
    if (ended) {
      const left = state.ledger.account(escrowAccount(record.id))
      must(
        balance(left) === 0n && left.debitsPending === 0n,
        'I4 the escrow of an ended job is empty',
        () => `${record.id} keeps ${balance(left)}`
      )
      must(
        record.state !== 'FAILED' || (record.error?.message ?? '') !== '',
        'every end has a reason',
        () => `${record.id} failed and does not say why`
      )
    }
    if (jobFinal(record)) return
    let verified = 0
    let decided = 0
    let failed = 0
    for (const chunk of job.chunks) {
      if (chunk.state === 'DECIDED') decided++
      if (chunk.state === 'DECIDED' || (chunk.state === 'VERIFIED' && chunk.storedAt !== undefined)) verified++
      if (chunk.state === 'FAILED') failed++
      if (!ended) this.#notLost(job, chunk)
      for (const attempt of chunk.attempts) this.#attempt(job, chunk, attempt, holds, inFlight, unpaid)
    }
    if (record.state === 'PARTITIONING' || record.state === 'SUBMITTED') return
    const counted = `${verified}/${decided}/${failed}`
    const kept = `${record.verified}/${record.decided}/${record.failed}`
    must(
      counted === kept,
      'chunks are counted right',
      () => `${record.id}: verified/decided/failed are ${counted}, the record says ${kept}`
    )
  }

  /** Checks that durable state matches the disk, ignoring fields that a restart may lose. */
  #onDisk(job: Job): void {
    const { record } = job
    const stored = this.#node.disk.peek(JOBS.key(record.id))
    const told = stored === undefined ? 'nothing' : jobFingerprint({ ...JOBS.decode(stored), spec: record.spec })
    must(
      told === jobFingerprint(record),
      'what is decided is on the disk',
      () => `${record.id} is ${jobFingerprint(record)}, the disk says ${told}`
    )
    if (jobEnded(record.state)) return
    for (const chunk of job.chunks) {
      const text = this.#node.disk.peek(CHUNKS.key([record.id, chunk.index]))
      if (chunk.state === 'DECIDED' && text !== undefined && CHUNKS.decode(text).state === 'DECIDED') continue
      const is = text === undefined ? 'nothing' : chunkFingerprint(compactChunk(job, CHUNKS.decode(text)))
      must(
        is === chunkFingerprint(chunk),
        'what is decided is on the disk',
        () => `${record.id}/${chunk.index} is ${chunkFingerprint(chunk)}, the disk says ${is}`
      )
    }
  }

  /** Checks that every unfinished chunk is tracked by some index. */
  #notLost(job: Job, chunk: Chunk): void {
    const where = (what: string) => (): string => `${job.record.id}/${chunk.index} is ${chunk.state}, and ${what}`
    const open = chunk.attempts.some(attempt => attemptIsOpen(attempt.state))
    const isHad = open || chunk.audit === 'trusted'
    if (chunk.state === 'ACTIVE')
      must(
        isHad && job.active.has(chunk.index),
        'no chunk is lost',
        where(isHad ? 'nothing watches it' : 'nobody has it')
      )
    if (chunk.state === 'VERIFIED')
      must(
        chunk.storedAt === undefined ? job.active.has(chunk.index) : job.unpaid.has(chunk.index),
        'no chunk is lost',
        where('nothing settles it')
      )
    if (chunk.index < job.freshFrom && attemptsWanted(chunk) > 0)
      must(
        job.needsAttempt.has(chunk.index) || job.live.earlyFailure?.deferred.has(chunk.index) === true,
        'no chunk is lost',
        where('nothing offers it')
      )
    if (chunk.state === 'DECIDED' || chunk.state === 'FAILED')
      must(!open && !job.needsAttempt.has(chunk.index), 'no finished chunk runs again', where('it is open'))
  }

  #attempt(
    job: Job,
    chunk: Chunk,
    attempt: Attempt,
    holds: Map<string, Hold>,
    inFlight: Set<string>,
    unpaid: Map<string, bigint>
  ): void {
    if (!attemptIsOpen(attempt.state)) return
    const key = attemptKey({ jobId: job.record.id, chunk: chunk.index, epoch: attempt.epoch })
    if (attempt.own === true && (attempt.state === 'LEASED' || attempt.state === 'RUNNING'))
      inFlight.add(`${attempt.worker} ${key}`)
    if (attempt.own === true && attempt.state === 'VERIFIED' && chunk.storedAt !== undefined)
      this.#entitle(key, attempt.worker, attempt.price)
    if (attempt.holdId === '') return
    const hold = holds.get(attempt.holdId)
    must(
      hold !== undefined && hold.amount === attempt.price && hold.credit === peerAccount(attempt.worker),
      'an open attempt has its hold',
      () => `${key} of ${attempt.worker}, ${attempt.state}`
    )
    holds.delete(attempt.holdId)
    if (attempt.state === 'LEASED' || attempt.state === 'RUNNING') inFlight.add(`${attempt.worker} ${key}`)
    if (attempt.state === 'VERIFIED' && chunk.storedAt !== undefined && chunk.state === 'VERIFIED') {
      if (attempt.price > 0n) unpaid.set(attempt.worker, (unpaid.get(attempt.worker) ?? 0n) + attempt.price)
      this.#entitle(attempt.holdId, attempt.worker, attempt.price)
    }
    // Its pay was set and announced, then another late result reopened the dispute in the same turn.
    if (attempt.state === 'REVEALED' && chunk.disputed && attempt.mostMs === undefined)
      this.#entitle(attempt.holdId, attempt.worker, attempt.price)
  }

  /** An own worker's result that was set aside counts as its work, but has no transfer of its own. */
  #entitleWithdrawn(jobId: string, chunk: Chunk): void {
    for (const { own, epoch, worker, price } of attemptsIn(chunk, 'REVOKED').filter(isPaid))
      if (own === true) this.#entitle(`${jobId}/${chunk.index}/${epoch}`, worker, price)
  }

  #entitle(holdId: string, worker: string, price: bigint): void {
    if (this.#granted.has(holdId)) return
    this.#granted.add(holdId)
    this.entitled.set(worker, (this.entitled.get(worker) ?? 0n) + price)
  }

  /** Checks that a written batch moves funds only once, and only for the decided value or as `WarmPayAudit` allows. */
  onApplied(writes: readonly Write[]): void {
    const chunks = new Map<string, Chunk>()
    for (const { key, value } of writes) {
      if (!key.startsWith('chunk/') || value === undefined) continue
      const chunk = CHUNKS.decode(value)
      chunks.set(`${key.split('/')[1]}/${chunk.index}`, chunk)
      this.#warmPay.onChunk(key.split('/')[1] ?? '', chunk)
      this.#entitleWithdrawn(key.split('/')[1] ?? '', chunk)
      if (chunk.state === 'DECIDED') this.#decided(key.split('/')[1] ?? '', chunk)
      if (chunk.value !== undefined) this.#noteValue(key.split('/')[1] ?? '', chunk)
    }
    for (const { key, value } of writes) {
      if (!key.startsWith(LEDGER_KEYS.entry) || value === undefined) continue
      const entry = JSON.parse(value) as Entry
      this.#ledger.onEntry(entry)
      this.#paid(entry, chunks)
    }
    this.#ledger.onReceipts(writes, this.#node.signer)
  }

  #noteValue(jobId: string, { index, value }: Chunk): void {
    const app = this.#node.submissions.get(jobId)?.app
    if (app !== undefined && !isRight(jobId, index, app, value)) this.#outvoted.add(`${jobId}/${index}`)
  }

  /** True once colluders have won a vote, so that honest workers were rejected with evidence. */
  get wasFooled(): boolean {
    return this.#outvoted.size > 0
  }

  /** True for a chunk of which a wrong value was once agreed. */
  outvoted(jobId: string, chunk: number): boolean {
    return this.#outvoted.has(`${jobId}/${chunk}`)
  }

  #paid(entry: Entry, chunks: ReadonlyMap<string, Chunk>): void {
    for (const { kind, holdId = '', ref } of entry.transfers) {
      // Own workers are posted in aggregate. Their results are counted when each chunk is decided.
      if (kind !== 'post' || ref.note === 'own machine') continue
      const chunk = chunks.get(`${ref.job ?? ''}/${ref.chunk ?? -1}`)
      const attempt = chunk?.attempts.find(one => one.epoch === ref.epoch)
      const isDecided =
        chunk?.state === 'DECIDED' && attempt?.state === 'SETTLED' && countedValue(attempt) === chunk.value
      const app = this.#node.submissions.get(ref.job ?? '')?.app
      const record = this.#node.state?.jobs.get(ref.job ?? '')?.record
      const setAside =
        !isDecided && record !== undefined && app?.isWarm === true
          ? this.#warmPay.onPaid(record, ref.chunk ?? -1, ref.epoch ?? -1, app)
          : undefined
      must(
        isDecided || setAside !== undefined,
        'I5 only the decided value is paid',
        () =>
          `${ref.job ?? ''}/${ref.chunk ?? -1}/${ref.epoch ?? -1} is paid as ` +
          `${attempt?.state ?? 'nothing'} of a chunk that is ${chunk?.state ?? 'unknown'}`
      )
      if (setAside !== undefined && record?.leftoverState?.isProved === true)
        this.#node.world.stats.count('result paid for proved state')
      const worker = (setAside ?? attempt)?.worker ?? ''
      const copied =
        this.#node.world.behaviourOf(worker)?.name === 'copier' &&
        !this.wrong.has(`${ref.job ?? ''}/${ref.chunk ?? -1}`)
      must(
        !copied,
        'no copier is paid',
        () => `${worker} is paid for ${ref.job ?? ''}/${ref.chunk ?? -1}/${ref.epoch ?? -1}`
      )
      this.#entitle(holdId, worker, this.#ledger.amountOf(holdId))
    }
  }

  /** A wrong value may be decided only by a quorum of malicious workers without a trusted vote. */
  #decided(jobId: string, chunk: Chunk): void {
    for (const { own, state, epoch, worker, price } of chunk.attempts)
      if (own === true && state === 'SETTLED') this.#entitle(`${jobId}/${chunk.index}/${epoch}`, worker, price)
    if (chunk.reused !== undefined) this.#node.world.stats.count('result reused')
    const submission = this.#node.submissions.get(jobId)
    if (submission === undefined || isRight(jobId, chunk.index, submission.app, chunk.value)) return
    const votes = chunk.reused?.by ?? chunk.attempts.filter(attempt => attempt.state === 'SETTLED')
    const attackers = votes.every(vote => !vote.trusted && this.#node.world.behaviourOf(vote.worker)?.lies === true)
    must(
      votes.length > 0 && attackers && votes.length >= Math.min(2, submission.record.spec.config.replicas ?? 1),
      'a wrong value needs a quorum of liars',
      () => `${jobId}/${chunk.index} by ${votes.map(vote => vote.worker).join()}`
    )
    this.wrong.add(`${jobId}/${chunk.index}`)
  }

  /** Checks that the stored result of each chunk is correct, or already recorded as wrong. */
  onAssembled(
    jobId: string,
    { app, chunks, record }: Submission,
    peek: (key: string) => string | undefined,
    has: (sha256: string) => boolean
  ): void {
    for (let index = 0; index < chunks; index++) {
      const chunk = peek(CHUNKS.key([jobId, index]))
      const stored = peek(RESULTS.key([jobId, index]))
      if (stored === undefined) {
        must(
          record.leftOut?.ranges.some(([first, last]) => first <= index && index <= last) ??
            (record.spec.config.allowPartial && chunk !== undefined && CHUNKS.decode(chunk).state === 'FAILED'),
          'a complete job has every result',
          () => `${jobId}/${index} has none`
        )
        continue
      }
      const files = JSON.parse(stored) as { path: string; size: number; sha256: string }[]
      for (const file of files)
        must(
          has(file.sha256),
          'what was verified is here',
          () => `${jobId}/${index}: the content of ${file.path} is not`
        )
      if (this.wrong.has(`${jobId}/${index}`)) continue
      must(
        isRight(jobId, index, app, resultHash({ exitCode: 0, files })),
        'the output is the reference output',
        () => `${jobId}/${index} has other files`
      )
    }
  }
}

function jobFingerprint({
  state,
  chunkCount,
  verified,
  decided,
  failed,
  spent,
  disputes,
  executions,
  reason,
  error
}: JobRecord): string {
  return [
    state,
    chunkCount,
    verified,
    decided,
    failed,
    spent,
    disputes,
    executions,
    reason?.text ?? '',
    error?.message ?? ''
  ].join(' ')
}

function chunkFingerprint({
  verdicts,
  state,
  epoch,
  value,
  storedAt,
  quorum,
  excluded,
  disputed,
  appFailures,
  nodeFailures,
  attempts
}: Chunk): string {
  const tries = attempts.map(attempt =>
    [
      attempt.epoch,
      attempt.worker,
      attempt.state === 'RUNNING' ? 'LEASED' : attempt.state,
      attempt.commitment?.hash ?? '',
      attempt.result?.value ?? ''
    ].join(':')
  )
  return [
    state,
    epoch,
    value ?? '',
    storedAt !== undefined,
    quorum,
    excluded.join(),
    disputed,
    appFailures.join(),
    nodeFailures.join(),
    Object.entries(verdicts ?? {}).join(),
    ...tries
  ].join(' ')
}
