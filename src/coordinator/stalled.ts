import { resultCheckerOf } from '../model/block.ts'
import { type Reason, reason, REASON_CODES, type ReasonCode } from '../model/reasons.ts'
import { independentAmong } from './verification/collusion/hosts.ts'
import { canRunReference, mayRunReference, runsHere, canRunChecker } from './verification/local-checks.ts'
import { decidesAlone, fixedReplicas, isAdaptive } from './verification/policy.ts'
import { reachableCredibility } from './verification/reachable-credibility.ts'
import { attemptsIn } from './attempt.ts'
import { setState } from './job-end.ts'
import { canAfford } from './billing/agreements.ts'
import { noFundsReason } from './billing/funds.ts'
import { persistentFirst, reportedObstacles } from './reported-obstacles.ts'
import { changeClass } from './verification/collusion/class-changes.ts'
import {
  byNumericClass,
  chunkNumericClass,
  comparesByClass,
  coordinatorClass,
  ownClass
} from './verification/comparability.ts'
import { mostlyDiffers } from './verification/tallies.ts'
import { waitsForCredit } from './verification/collusion/credit.ts'
import { decisiveClasses } from './verification/collusion/decisive-classes.ts'
import { awardedWorkers, canBeTaken, mayRun } from './scheduling/eligibility.ts'
import { tooManyExcluded, excludesTooManyHosts } from './verification/collusion/excluded-hosts.ts'
import { HOSTS_MISSING, hostsAreMissing } from './verification/collusion/missing-hosts.ts'
import { mayCheck, checksAwaitFunds } from './verification/collusion/verifiers.ts'
import { whyClosed } from './scheduling/filters.ts'
import { canBeginFresh } from './scheduling/next-chunk.ts'
import { isProven } from './verification/trust.ts'
import type { Award } from './awards.ts'
import { type Chunk, chunksAt, type Job } from './job-state.ts'
import { pendingChunks } from './scheduling/work-left.ts'
import type { CoordinatorState, WorkerView } from './state.ts'
import type { Turn } from './turn.ts'
import { whyBatchesWait } from './verification/pipeline/audits.ts'
import { whyFilesAreHeld } from './verification/pipeline/awaited-files.ts'
import { failAbandonedChunks } from './verification/pipeline/failures.ts'
import { startReferenceRun } from './verification/pipeline/reference-runs.ts'
import { mayBeSabotage } from './verification/collusion/unable-hosts.ts'
import { lacksChecks, whyChecksWait } from './verification/collusion/votes.ts'
import { pausedReason } from '../model/job-history.ts'
import { MAX_REPLICAS } from '../verification/worker-reputation.ts'
import { priceRemedy } from './billing/prices.ts'
import { resubmission } from './remedies.ts'
import { canCheckResults, hasOwnChecker } from './verification/pipeline/checker-verdicts.ts'
import { differenceAdvice } from './verification/pipeline/advice.ts'
import { awaitedFault } from './passing-faults.ts'

/** A running job that makes no progress for this long is stalled. */
const GRACE_MS = 1500

/** Moves a blocked job to STALLED with a reason, and back to RUNNING once it progresses. */
export function reviewStalled(turn: Turn, job: Job): void {
  const { record } = job
  if (record.state !== 'RUNNING' && record.state !== 'STALLED') return
  if (record.pausedAt !== undefined) {
    if (record.reason?.code === 'JOB_PAUSED') return
    clearStall(turn, job)
    return setState(turn, job, 'STALLED', pausedReason(record.id))
  }
  const why = job.active.size > 0 && hasAttemptInProgress(turn.state, job) ? undefined : whyStalled(turn, job)
  if (why === undefined) {
    clearStall(turn, job)
    return
  }
  job.idleSince ??= turn.now
  if (turn.now - job.idleSince < GRACE_MS) return
  if (why.code === 'TOO_FEW_WORKERS' && moveStuckChunks(turn, job)) return
  if (why.code === 'NUMERIC_CLASS_DIFFERS' && restartStuckChunk(turn, job)) {
    clearStall(turn, job)
    return
  }
  if (record.state === 'RUNNING') {
    setState(turn, job, 'STALLED', why)
    const about = { job: record.id, code: why.code }
    turn.warn(`job stalled: ${why.text}`, about)
  } else if (record.reason?.text !== why.text) {
    record.reason = why
    turn.saveJob(job)
  }
}

export function clearStall(turn: Turn, job: Job): void {
  delete job.idleSince
  if (job.record.state === 'STALLED') setState(turn, job, 'RUNNING')
}

function hasAttemptInProgress(state: CoordinatorState, job: Job): boolean {
  if (job.live.resultChecksDue.size > 0 && canCheckResults(state, job) && whyNotChecked(state, job) === undefined)
    return true
  return chunksAt(job, job.active).some(
    chunk =>
      chunk.state === 'VERIFIED' ||
      attemptsIn(chunk, 'LEASED', 'RUNNING').length > 0 ||
      attemptsIn(chunk, 'COMMITTED').some(({ reveal }) => reveal.askedAt !== undefined)
  )
}

function whyNotChecked(state: CoordinatorState, job: Job): Reason | undefined {
  return job.resultCheckFailure ?? whyFilesAreHeld(state, job)
}

/** The main reason why a job is blocked; undefined if it is merely between steps. */
export function whyStalled(turn: Turn, job: Job): Reason | undefined {
  const { state } = turn
  if (job.record.pausedAt !== undefined) return pausedReason(job.record.id)
  if (job.live.resultChecksDue.size > 0 && hasOwnChecker(job) && !canRunChecker(state, job)) {
    return reason(
      'PLATFORM_NOT_OFFERED',
      `the app's own ${resultCheckerOf(job.record.spec.app.manifest) ?? 'result checker'} ` +
        `checks its results on this coordinator, which cannot run ${job.needs.platform}`
    )
  }
  const notChecked = whyNotChecked(state, job)
  if (notChecked !== undefined) return notChecked
  if (pendingChunks(job) === 0) return whyBatchesWait(turn, job) ?? whyChecksWait(state, job)
  const closed = whyClosed(state) ?? awaitedFault(state, job)
  if (closed !== undefined) return closed
  if (!runsHere(state, job))
    return withPoolNotice(state, job, withDifference(job, whyNoWorkerRuns(turn, job))) ?? whyChecksWait(state, job)
  if (canRunReference(state, job)) return undefined
  return reason(
    'PLATFORM_NOT_OFFERED',
    `the job runs on this coordinator alone (--trust local), which cannot run ${job.needs.platform}`
  )
}

const CAUSED_BY_DIFFERENCES: readonly ReasonCode[] = ['TOO_FEW_WORKERS', 'NUMERIC_CLASS_DIFFERS', 'NO_MATCHING_WORKER']

function withDifference({ record }: Job, why: Reason | undefined): Reason | undefined {
  const advice = why !== undefined && CAUSED_BY_DIFFERENCES.includes(why.code) ? differenceAdvice(record) : undefined
  return why === undefined || advice === undefined ? why : { ...advice, ...why, text: `${why.text}; ${advice.text}` }
}

function withPoolNotice(state: CoordinatorState, job: Job, why: Reason | undefined): Reason | undefined {
  const notice = state.poolNotices?.get(job.record.id)
  if (why === undefined || notice === undefined) return why
  return { ...why, text: why.code === 'NO_WORKERS' ? notice : `${notice}; ${why.text}` }
}

function whyNoWorkerRuns(turn: Turn, job: Job): Reason | undefined {
  const { state, now } = turn
  const connected = [...state.workers.values()].filter(worker => worker.connected)
  if (connected.length === 0 && state.atGate.size > 0)
    return reason(
      'NO_WORKERS',
      'only workers that nobody has let in are connected: "nightshift node admit" lists them, and lets them in'
    )
  if (connected.length === 0)
    return reason(
      'NO_WORKERS',
      'no worker is connected: start one with "nightshift up" or "nightshift cluster up", ' +
        'or invite volunteers with "nightshift invite"'
    )
  const blocked = connected.map(worker => ({ worker, why: reportedObstacles(state, job, worker, now) }))
  const fitting = blocked.filter(({ why }) => why.length === 0).map(({ worker }) => worker)
  if (fitting.length === 0) {
    const obstaclesOfAll = blocked.flatMap(({ why }) => why)
    return noneFits(job, obstaclesOfAll, connected)
  }
  const tooFew = tooFewToAgree(state, job, fitting, now)
  if (tooFew !== undefined) return tooFew
  const extra = job.live.awards.size === 0 ? [...job.live.extraAwards.values()] : []
  if (extra.length > 0 && !extra.some(award => canAfford(turn, job, award)))
    return noFundsReason(turn, job, cheapestOf(extra))
  if (job.live.awards.size > 0 && decisiveClasses(turn, job).size > 0) return noChunkToLease(turn, job)
  if (job.live.awards.size > 0 && hostsAreMissing(job)) return HOSTS_MISSING
  const awarded = awardedWorkers(state, job)
  const spansClasses = job.live.round === undefined && byNumericClass(job, awarded).size > 1
  return noBidFits(state, job) ?? (spansClasses ? classesDiffer(job, awarded) : undefined)
}

/** Workers are eligible, but too few to get a result accepted even if all agree. */
function tooFewToAgree(
  state: CoordinatorState,
  job: Job,
  fitting: readonly WorkerView[],
  now: number
): Reason | undefined {
  if (isAdaptive(job)) {
    const credible = reachableCredibility(state, job, fitting, now)
    if (credible < 1 - job.policy.epsilon) {
      const mayBeOfOwnClass = ({ peer }: WorkerView): boolean =>
        comparesByClass(job) && (isProven(state, job, peer, now) || mostlyDiffers(job.live.tallies.get(peer)))
      const isForClass = byNumericClass(job, fitting).size > 1 || fitting.some(mayBeOfOwnClass)
      return isForClass ? classesDiffer(job, fitting) : notCredible(job, fitting, credible)
    }
  }
  const needed = fixedReplicas(job) ?? 1
  const classes = [...byNumericClass(job, fitting).values()]
  const maxIndependent = Math.max(...classes.map(members => independentAmong(members)))
  if (maxIndependent >= needed || fitting.some(worker => decidesAlone(state, job, worker.peer, now))) return undefined
  if (classes.length > 1) return classesDiffer(job, fitting)
  const { text, command } = resubmission(job.record, `--replicas ${Math.max(1, maxIndependent)}`)
  return reason(
    'TOO_FEW_WORKERS',
    `${needed} independent workers must agree on each chunk, ${maxIndependent} can run this job: ` +
      `start more, or ${text}${sameHostHint(fitting)}`,
    command
  )
}

/** Workers have awards, but the job lacks funds or a chunk that they may take. */
function noChunkToLease(turn: Turn, job: Job): Reason | undefined {
  const { state } = turn
  const awards = [...job.live.awards.values()]
  const unaffordable = awards.filter(award => !canAfford(turn, job, award))
  if (unaffordable.length === awards.length) return noFundsReason(turn, job, cheapestOf(awards))
  const afforded = awards.flatMap(award =>
    unaffordable.includes(award) ? [] : (state.workers.get(award.worker) ?? [])
  )
  const mayOpenFresh = canBeginFresh(turn, job, afforded)
  if (!mayOpenFresh && canBeginFresh(turn, job, awardedWorkers(state, job)))
    return noFundsReason(turn, job, cheapestOf(unaffordable))
  if (!mayOpenFresh && hostsAreMissing(job)) return HOSTS_MISSING
  const mayLackMoney = !mayOpenFresh && unaffordable.length > 0 && job.needsAttempt.size > 0
  if (mayLackMoney && awardedWorkers(state, job).some(worker => checksAwaitFunds(turn, job, worker)))
    return noFundsReason(turn, job, cheapestOf(unaffordable))
  if (!mayOpenFresh && (waitsForCredit(state, job) || areCandidatesBlocked(turn, job)))
    return reason(
      'CREDIT_LIMIT',
      'most workers are awaiting payment, and too few remain to verify results: start more, ' +
        'trust one with "coordinator --trust <peer>", or submit with smaller chunks'
    )
  const stuck = mayOpenFresh ? undefined : firstStuck(state, job)
  if (stuck === undefined) {
    // own workers are free, but may already have run the chunk
    const takers = mayOpenFresh ? [] : awards.filter(({ worker }) => mayTakeFirst(turn, job, worker))
    const isForMoney = takers.length > 0 && takers.every(award => unaffordable.includes(award))
    return isForMoney ? noFundsReason(turn, job, cheapestOf(takers)) : undefined
  }
  // ignore past exclusions: if those hosts are back, the chunk can continue in their numeric class
  if (excludesTooManyHosts(state, job, { ...stuck, leftOutShare: 0 })) return tooManyExcluded(state, job)
  const begun = chunkNumericClass(stuck)
  if (comparesByClass(job) && begun !== undefined && !canContinueInClass(turn, job, begun)) {
    if (job.live.guests?.areNeeded === true) return classesDiffer(job, awardedWorkers(state, job))
    return reason(
      'NUMERIC_CLASS_DIFFERS',
      `chunk ${stuck.index} was begun on numeric class "${begun}", ` +
        'and no other worker of that class is left to check it'
    )
  }
  if (lacksChecks(state, job, stuck)) return whyChecksWait(state, job)
  if (canRunReference(state, job) && !mayRunReference(state, job))
    return reason(
      'TOO_FEW_WORKERS',
      `chunk ${stuck.index} waits for a run on the coordinator, whose cores or memory are in use`
    )
  return reason(
    'TOO_FEW_WORKERS',
    `chunk ${stuck.index} needs another independent worker: all connected ones have run it`
  )
}

/**
 * True for the coordinator's class if reference runs can verify it or no other class can decide. Untrusted workers can
 * claim any class.
 */
function canContinueInClass(turn: Turn, job: Job, numericClass: string): boolean {
  if (numericClass !== coordinatorClass(turn.state, job)) return false
  const classes = decisiveClasses(turn, job)
  if (canRunReference(turn.state, job)) return isAdaptive(job) || classes.has(numericClass)
  return classes.has(numericClass) && classes.size === 1
}

/** Whether the waiting chunks have eligible workers, but all are blocked until others are paid. */
function areCandidatesBlocked(turn: Turn, job: Job): boolean {
  const workers = awardedWorkers(turn.state, job)
  const chunks = chunksAt(job, job.needsAttempt)
  const isTaken = (chunk: Chunk): boolean =>
    workers.some(worker => mayRun(job, chunk, worker, Infinity) && mayCheck(turn, job, chunk, worker))
  return !chunks.some(isTaken) && chunks.some(chunk => canBeTaken(turn.state, job, chunk))
}

function cheapestOf(awards: readonly Award[]): bigint {
  return awards.map(({ price }) => price).reduce((min, price) => (price < min ? price : min))
}

/** Whether this worker is connected and may take the oldest waiting chunk, now or later. */
function mayTakeFirst({ state }: Turn, job: Job, peer: string): boolean {
  const [first] = job.needsAttempt
  const chunk = job.chunks[first ?? -1]
  const worker = state.workers.get(peer)
  return chunk !== undefined && worker?.connected === true && mayRun(job, chunk, worker, Infinity)
}

/** There are enough workers, but not within one numeric class. */
function classesDiffer(job: Job, fitting: readonly WorkerView[]): Reason {
  const classes = [...byNumericClass(job, fitting, ownClass)]
  const listed = classes.slice(0, 5).map(([numericClass, members]) => `${members.length} of "${numericClass}"`)
  const maxIndependent = Math.max(...classes.map(([, members]) => independentAmong(members)))
  const { text, command } = resubmission(job.record, `--replicas ${maxIndependent}`)
  return reason(
    'NUMERIC_CLASS_DIFFERS',
    'results of the app compare only within one numeric class, and no class has enough workers to verify ' +
      `each other: ${listed.join(', ')}; start more of one kind, trust a worker with "coordinator --trust <peer>", ` +
      `or ${text}, which accepts any that agree`,
    command
  )
}

function notCredible(job: Job, fitting: readonly WorkerView[], credible: number): Reason {
  const percent = (share: number): string => `${Math.floor(share * 1000) / 10} %`
  const { text, command } = resubmission(job.record, `--replicas ${Math.min(MAX_REPLICAS, independentAmong(fitting))}`)
  const cause =
    independentAmong(fitting) < 2
      ? 'only one host can run this job, and no other can check its results'
      : `${fitting.length} unproven workers that agree give a confidence of ${percent(credible)}, ` +
        `${percent(1 - job.policy.epsilon)} is required`
  return reason(
    'TOO_FEW_WORKERS',
    `${cause}: start more workers, trust one with "coordinator --trust <peer>", or ${text}${sameHostHint(fitting)}`,
    command
  )
}

function sameHostHint(workers: readonly WorkerView[]): string {
  if (independentAmong(workers) === workers.length) return ''
  return '; workers of one host count as one, and so do all that come through relays'
}

/** Reasons that can exclude every worker, with their remedies. */
const COMMON_OBSTACLES: readonly (readonly [ReasonCode, string])[] = [
  ['BANNED', 'connect other workers, or lift a ban with "nightshift node pardon PEER"'],
  ['APP_FAILS_HERE', 'connect other workers, or let one try again with "nightshift node pardon PEER"'],
  ['CIRCUIT_OPEN', 'wait, connect other workers, or repair these: "nightshift job logs" shows how they failed'],
  ['LEASES_EXPIRED', 'wait, connect other workers, or check these: they take leases but return no results']
]

const CONTAINER_OPT_IN =
  'a worker that is not yours runs containers only with --containers-of-others, as a hostile one can freeze its ' +
  'machine; "nightshift status" there says what is missing'

/** What the workers say about the containers that they do not offer. */
function containerRefusals(workers: readonly WorkerView[]): readonly string[] {
  const lacking = workers.filter(({ offer }) => offer?.platforms.includes('docker') === false)
  return [...new Set(lacking.map(({ offer }) => offer?.whyNoContainers ?? CONTAINER_OPT_IN))].slice(0, 3)
}

function notOffered(platform: string, workers: readonly WorkerView[]): string {
  if (platform === 'host')
    return 'none of your machines runs its own programs for jobs: "nightshift doctor" on one of them says what it lacks'
  if (platform !== 'docker') return `no connected worker offers platform ${platform}`
  return (
    `no connected worker offers platform docker: ${containerRefusals(workers).join('; ')} ` +
    '(an app on a stock python image that needs only the standard library also runs with --allow-wasm)'
  )
}

function noneFits(job: Job, why: readonly Reason[], workers: readonly WorkerView[]): Reason {
  const { platform } = job.needs
  const someLackPlatform = why.some(({ code }) => code === 'PLATFORM_MISSING')
  if (someLackPlatform && !workers.some(({ offer }) => offer?.platforms.includes(platform) === true))
    return reason('PLATFORM_NOT_OFFERED', notOffered(platform, workers))
  for (const [code, remedy] of COMMON_OBSTACLES) {
    const matching = why.filter(entry => entry.code === code)
    if (matching.length > 0 && matching.length === why.length) {
      return reason(
        code,
        `of ${matching.length} connected, none may run this job: ${matching[0]?.text ?? ''}; ${remedy}`
      )
    }
  }
  const texts = [...new Set(persistentFirst(why).map(entry => entry.text))].slice(0, 5)
  if (platform === 'docker' && containerRefusals(workers).includes(CONTAINER_OPT_IN)) texts.push(CONTAINER_OPT_IN)
  if (platform === 'docker' && why.some(({ code }) => code === 'NETWORK_REFUSED'))
    texts.push('a worker gives network access with --egress and a container engine')
  return reason('NO_MATCHING_WORKER', `no connected machine takes it: ${texts.join('; ')}`)
}

/**
 * Codes that a worker must not be able to inject: they make `reviewStalled` change chunks, or tell the user to pay
 * more.
 */
const RESERVED_CODES: readonly ReasonCode[] = [
  'TOO_FEW_WORKERS',
  'NUMERIC_CLASS_DIFFERS',
  'PURSE_EMPTY',
  'MONTHLY_LIMIT',
  'BUDGET_EXHAUSTED'
]

function noBidFits(state: CoordinatorState, job: Job): Reason | undefined {
  if (job.live.round !== undefined && job.record.state !== 'STALLED') return undefined
  const why = [...job.live.explanations.values()].flat()
  const code = why[0]?.code ?? 'NO_MATCHING_WORKER'
  if (why.length === 0) return undefined
  const { text, command } = priceRemedy(state, job)
  return reason(
    RESERVED_CODES.includes(code) || !REASON_CODES.includes(code) ? 'NO_MATCHING_WORKER' : code,
    `no bid fits: ${[...new Set(persistentFirst(why).map(entry => entry.text))].slice(0, 5).join('; ')}${text}`,
    command
  )
}

/**
 * The oldest waiting chunk, or a started one, that no connected worker can ever take. Unproven workers start no more
 * chunks while theirs are stuck.
 */
function firstStuck(state: CoordinatorState, job: Job): Chunk | undefined {
  const [first = -1] = job.needsAttempt
  const waiting = [first, ...job.active].filter(index => job.needsAttempt.has(index))
  return chunksAt(job, waiting).find(chunk => !canBeTaken(state, job, chunk))
}

function moveStuckChunks(turn: Turn, job: Job): boolean {
  if (referenceRunStuckChunk(turn, job)) return true
  // hosts too few to decide a chunk must not fail it either: the others may be offline for the day
  const mayFail = !canRunReference(turn.state, job) && decisiveClasses(turn, job).size > 0
  return (mayFail && failAbandonedChunks(turn, job)) || allowSameHostRetries(turn, job)
}

/** Starts a reference run for a chunk that failed on every available worker. */
function referenceRunStuckChunk(turn: Turn, job: Job): boolean {
  if (!canRunReference(turn.state, job)) return false
  const chunk = firstStuck(turn.state, job)
  if (chunk === undefined || chunk.excluded.length === 0) return false
  startReferenceRun(turn, job, chunk)
  return true
}

/**
 * A chunk that failed on a worker is normally barred from its whole host, which may have one owner. If no other host
 * is left or expected back, lifts that bar; each failed worker then counts as its own host.
 */
function allowSameHostRetries(turn: Turn, job: Job): boolean {
  if (firstStuck(turn.state, job) === undefined) return false
  let found = false
  for (const chunk of chunksAt(job, job.needsAttempt)) {
    const failed = attemptsIn(chunk, 'FAILED').filter(({ network }) => network !== undefined)
    if (failed.length === 0 || mayBeSabotage(turn, job, chunk)) continue
    for (const attempt of failed) {
      delete attempt.network
      turn.saveChunk(job, chunk)
      found = true
    }
  }
  return found
}

function restartStuckChunk(turn: Turn, job: Job): boolean {
  const chunk = firstStuck(turn.state, job)
  return chunk !== undefined && changeClass(turn, job, chunk)
}
