import { billingPolicy } from '../billing/policy.ts'
import { mayRunWarm } from '../verification/warm-runs.ts'
import type { WaitingJob } from '../../market/job-queue.ts'
import { moveChunk } from '../../model/states.ts'
import { attemptKey } from '../../model/task.ts'
import { refToWire } from '../../protocol/codec.ts'
import { once } from '../../util/once.ts'
import { canSkipCommitment, prepareVerification } from '../verification/pipeline/lease-setup.ts'
import { decidesItsClass, isAdaptive, isOnProbation, verificationPolicy } from '../verification/policy.ts'
import { lotHash, auditSecretOf } from '../../verification/audit-draw.ts'
import { type Attempt, revealedAttempts } from '../attempt.ts'
import { agreementFor, holdPayment } from '../billing/agreements.ts'
import type { Award } from '../awards.ts'
import type { Chunk, Job } from '../job-state.ts'
import type { WorkerView } from '../state.ts'
import type { Turn } from '../turn.ts'
import { slotsOf } from '../workers.ts'
import { comparesByClass, workerClass } from '../verification/comparability.ts'
import { decisiveClasses } from '../verification/collusion/decisive-classes.ts'
import { MIN_DURATION_SAMPLES, estimateOf, valuePerMs, workMs } from './estimates.ts'
import { spendLease } from './lease-quota.ts'
import { countHosts } from '../verification/collusion/missing-hosts.ts'
import { provenAwards } from '../verification/collusion/verifiers.ts'
import { nextChunk } from './next-chunk.ts'
import { canTakeLease, selectAward } from './placement.ts'
import { queuedJobClaims } from './work-left.ts'
import { LeaseCandidates } from './candidates.ts'
import { poolFact } from './pool-scans.ts'
import { grantCheckpoints } from '../checkpoints.ts'
import { currentRevision, replacedTaskOf } from './task.ts'
import { chunkSeed } from './chunk-seed.ts'
import { ignoresPosition } from '../../model/chunk-position.ts'
import { machineTraits, pinnedCpus } from '../verification/machine-traits.ts'
import { countExecution, indexOpenChunk } from '../job-counts.ts'
import { useCurrentApp } from '../job-app.ts'

/** A job that could lease chunks in this turn. */
interface SchedulableJob extends WaitingJob {
  readonly job: Job
  readonly candidates: LeaseCandidates
  /** see `decisiveClasses` */
  readonly classes: () => ReadonlySet<string>
  readonly proven: () => readonly WorkerView[]
  /** value of a millisecond, units */
  readonly value: number
  /** expected cost of a chunk, by worker */
  readonly costs: Map<string, number>
}

/** Keeps turns short. Remaining chunks are leased in the next turn. */
const MAX_LEASES_PER_TURN = 256

/**
 * Leases chunks to awarded workers. Jobs share free capacity fairly, and each chunk goes to the best of three randomly
 * sampled workers.
 */
export function leaseChunks(turn: Turn): void {
  const { jobs, jobQueue } = turn.state
  const all = queuedJobClaims(turn.state, turn.now)
  jobQueue.setActive(all)
  let queue = all.flatMap(({ jobId }) => schedulableJob(turn, jobs.get(jobId) as Job) ?? [])
  let leased = 0
  for (const candidate of queue.length > 1 ? queue : [])
    for (const award of drawnAwards(candidate)) {
      if (leased === MAX_LEASES_PER_TURN || !leaseCheck(turn, candidate, award)) continue
      jobQueue.charge(queue, candidate)
      leased++
    }
  while (leased < MAX_LEASES_PER_TURN) {
    const next = jobQueue.next(queue)
    if (next === undefined) return
    if (leaseNext(turn, next)) {
      jobQueue.charge(queue, next)
      leased++
    } else queue = queue.filter(candidate => candidate !== next)
  }
}

/** Awards of workers that have capacity and were drawn to verify a chunk. */
function drawnAwards({ job, candidates }: SchedulableJob): readonly Award[] {
  const drawn = new Set([...job.live.drawnVerifiers.values()].map(({ peer }) => peer))
  return candidates.current().filter(({ worker }) => drawn.has(worker))
}

/**
 * Leases a proven worker its drawn check ahead of the job queue. Otherwise other jobs keep it busy until it is
 * skipped, which costs another run. Unproven workers mostly run checks, so they would starve the first job.
 */
function leaseCheck(turn: Turn, { job, proven }: SchedulableJob, award: Award): boolean {
  const worker = turn.state.workers.get(award.worker)
  if (worker === undefined || isOnProbation(turn, job, worker) || !canTakeLease(turn, job, award)) return false
  const chunk = nextChunk(turn, job, worker, proven, false)
  if (chunk !== undefined) lease(turn, job, chunk, award, worker)
  return chunk !== undefined
}

function schedulableJob(turn: Turn, job: Job): SchedulableJob | undefined {
  const candidates = new LeaseCandidates(turn, job)
  const open = candidates.current()
  if (open.length === 0) return undefined
  // recount now: hosts may have left since the last tick, and colluders need less than a tick
  if (job.record.mostHosts !== undefined) countHosts(turn, job)
  const classes = once(() => poolFact(turn.state, job, decisiveClasses, () => decisiveClasses(turn, job)))
  if (!open.some(({ worker }) => decidesItsClass(turn, job, worker)) && classes().size === 0) return undefined
  const value = valuePerMs(job, job.live.awards.slots, turn.now)
  return {
    jobId: job.record.id,
    user: job.record.user,
    runMs: workMs(job),
    job,
    candidates,
    classes,
    proven: once(() => provenAwards(turn, job)),
    value,
    costs: new Map()
  }
}

/** Leases one chunk; false when no worker can have one. */
function leaseNext(turn: Turn, { job, candidates, classes, proven, value, costs }: SchedulableJob): boolean {
  for (let open = candidates.current(); open.length > 0; open = candidates.current()) {
    const index = selectAward(turn, job, open, value, costs)
    const award = open[index] as Award
    const worker = turn.state.workers.get(award.worker)
    const chunk =
      worker === undefined || !canTakeLease(turn, job, award)
        ? undefined
        : nextChunk(
            turn,
            job,
            worker,
            proven,
            decidesItsClass(turn, job, worker.peer) || classes().has(workerClass(job, worker))
          )
    if (worker !== undefined && chunk !== undefined) {
      lease(turn, job, chunk, award, worker)
      // its queue is longer now
      costs.delete(award.worker)
      candidates.sample()
      return true
    }
    candidates.remove(index)
  }
  return false
}

export function lease(
  turn: Turn,
  job: Job,
  chunk: Chunk,
  award: Award,
  worker: WorkerView,
  how: Pick<Attempt, 'isExtra'> = {}
): void {
  const verification = verificationPolicy(turn.state, job, worker.peer, turn.now)
  const billing = billingPolicy(turn.state, job, worker.peer)
  // with nothing to compare or pay, the worker may skip the commitment
  const isFastPath = verification === 'trusted' && !billing.usesEscrow
  useCurrentApp(job, chunk)
  const task = replacedTaskOf(job, chunk)?.task ?? job.task?.ref
  prepareVerification(turn, job, chunk, worker, verification)
  spendLease(turn, job, worker)
  chunk.epoch++
  const id = { jobId: job.record.id, chunk: chunk.index, epoch: chunk.epoch }
  const { terms, held } = agreementFor(turn, job, award)
  const attempt: Attempt = {
    epoch: chunk.epoch,
    worker: worker.peer,
    ...(worker.network === undefined ? {} : { network: worker.network }),
    trusted: verification === 'trusted',
    ...(comparesByClass(job) ? { numericClass: workerClass(job, worker) } : {}),
    ...currentRevision(job, chunk),
    ...machineTraits(turn.state, job, worker),
    ...held,
    ...billing.attemptFields,
    ...(isFastPath && canSkipCommitment(job, chunk) ? { showsAtOnce: true } : {}),
    ...(isAdaptive(job) && revealedAttempts(chunk).length > 0 ? { isCheck: true } : {}),
    ...(verification === 'probation' ? { ofNewcomer: true } : {}),
    ...(mayRunWarm(job, chunk, worker.peer, verification === 'trusted') ? { mayBeWarm: true } : {}),
    ...how,
    holdId: billing.holdId(id),
    leasedAt: turn.now,
    ahead: worker.inFlight.size / slotsOf(worker),
    // an unmeasured estimate is useless for calibration
    ...(job.durations.count < MIN_DURATION_SAMPLES
      ? {}
      : { expectedMs: Math.round(estimateOf(turn.state, job, worker, chunk.input.size).plainMs) }),
    state: 'LEASED',
    expiresAt: turn.now + turn.state.config.leaseTtlMs
  }
  const checkpoints = grantCheckpoints({ job, chunk, attempt })
  holdPayment(turn, job, id, attempt)
  chunk.attempts = [...chunk.attempts, attempt]
  chunk.state = moveChunk(`${job.record.id}/${chunk.index}`, chunk.state, 'ACTIVE')
  indexOpenChunk(job, chunk)
  countExecution(job, turn.state.ownMachines.has(worker.peer) ? 'own worker' : 'volunteer')
  worker.inFlight.add(attemptKey(id), chunk.input.sha256, slotsOf(worker), turn.now, workMs(job))
  turn.saveChunk(job, chunk)
  turn.send(worker.peer, {
    lease: {
      attempt: id,
      incarnation: turn.state.incarnation,
      spec: task === undefined ? undefined : refToWire(task),
      input: refToWire(chunk.input),
      ...terms,
      chunkSeed: chunkSeed(job.record, chunk.index, chunk.input.sha256),
      ...(ignoresPosition(job.record.spec) ? { hidesPosition: true } : {}),
      lotHash: lotHash(auditSecretOf(job.record.seed, id)),
      ...(attempt.mayBeWarm === true ? { warm: true } : {}),
      cpus: pinnedCpus(turn.state, job),
      checkpoints,
      ...(billing.usesEscrow ? {} : { priority: job.record.spec.config.priority }),
      ...(attempt.showsAtOnce === true ? { showAtOnce: true } : {})
    }
  })
}
