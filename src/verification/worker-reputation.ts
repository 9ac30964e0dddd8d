import { createSha256 } from '#crypto'
import type { Calibrations } from '../market/estimate.ts'
import { type Block, resultCheckerOf, usesBuiltinComparator } from '../model/block.ts'
import { comparePaths } from '../model/paths.ts'
import type { Reason } from '../model/reasons.ts'
import { ALL_JOBS } from '../model/restriction.ts'
import { checkedFilesOf, type ComparedSpec } from '../model/job-comparison.ts'

/**
 * A coordinator's record of one worker, keyed by peer ID. Not by operator name, which anyone could claim to get that
 * operator banned or borrow its reputation.
 */
export interface WorkerReputation {
  readonly peer: string
  /** times of strikes, oldest first */
  readonly strikes: readonly number[]
  /** the latest accuser (see `accuserOf`) and its count */
  readonly struckBy?: Accusation
  /** other members that accused it since that strike */
  readonly alsoBy?: readonly Accusation[]
  /** right results that have not yet offset a strike; see `RESULTS_PER_STRIKE` */
  readonly spareResults?: number
  /** how many of its current strikes they have offset */
  readonly offsetStrikes?: number
  /** when it last lost its passes for an app without a strike */
  readonly caughtAt?: number
  /** verified results since the last strike */
  readonly passes: number
  readonly attempts: number
  readonly successes: number
  /** jobs on which its node failed since its last success, and members who had such jobs */
  readonly failedJobs: readonly string[]
  /** by class of app: verified results since the last strike, and the time of the last one */
  readonly apps: Readonly<Record<string, AppPasses>>
  /** oldest first */
  readonly exclusions?: readonly Exclusion[]
  /** time of its node's last failure */
  readonly nodeFailedAt?: number
  /** how its times compare with their estimates */
  readonly calibration?: Calibrations
}

interface AppPasses {
  readonly passes: number
  readonly at: number
  /** the coordinator's owner runs this app, so its passes may count for the owner's other apps and versions */
  readonly carriesOver?: true
}

/** Work that a machine no longer gets, through no fault of its owner. */
export interface Exclusion {
  readonly jobId: string
  /** the job's app and settings at the time */
  readonly terms: string
  readonly reason: Reason
  /** set if it covers other jobs on the same terms */
  readonly until?: number
}

interface Accusation {
  readonly user: string
  readonly times: number
}

/** Two strikes inside this window ban a worker, unless right results offset one. */
export const STRIKE_WINDOW_MS = 30 * 24 * 3600 * 1000
const STRIKES_TO_BAN = 2
/** Right results that offset one strike. A machine that errs once in 10,000 has twenty times as many. */
const RESULTS_PER_STRIKE = 500
/** So a machine that breaks or begins to cheat is banned at its sixth strike at the latest. */
const MAX_SPARE_RESULTS = 4 * RESULTS_PER_STRIKE
/** A worker whose node failed on this many jobs since its last success gets no leases for a while. */
const CIRCUIT_JOBS = 3
/** Cooldown before the circuit breaker half-opens. A verified result then closes it; a failure reopens it. */
export const CIRCUIT_OPEN_MS = 10 * 60_000
/** The success rate covers about this many attempts; older ones fade. */
const REMEMBERED_ATTEMPTS = 200
/** Passes for an app expire when no other followed within this time. */
const DECAY_MS = 30 * 24 * 3600 * 1000
/** Apps remembered per worker, the latest ones. */
const REMEMBERED_APPS = 32
/** Older apps kept by pass count, so that a member's tiny jobs cannot evict a worker's reputation. */
const REMEMBERED_BEST_APPS = 16
/** Members whose accusations are remembered per worker, the latest ones. */
const REMEMBERED_MEMBERS = 16
/** Verified results per pass on a penalized host. */
const RESULTS_PER_PASS = 20
/** Verified results of the owner's new app or version, after which the passes of the owner's others count for it. */
const NEW_APP_CHECKS = 2
const REMEMBERED_EXCLUSIONS = 8

export function newWorkerReputation(peer: string): WorkerReputation {
  return { peer, strikes: [], passes: 0, attempts: 0, successes: 0, failedJobs: [], apps: {} }
}

/** Time of the last update, milliseconds; 0 if unknown. */
export function lastChange({ strikes, apps, calibration, nodeFailedAt = 0 }: WorkerReputation): number {
  return Math.max(nodeFailedAt, calibration?.all.at ?? 0, ...strikes, ...Object.values(apps).map(({ at }) => at))
}

/** Verified results of a worker for an app since its last strike. */
export function passesOf(reputation: WorkerReputation, app: string, now: number): number {
  const found = reputation.apps[app]
  return found === undefined || now - found.at > DECAY_MS ? 0 : found.passes
}

/** Records an accepted but unverified result, which shows reliability but not correctness. */
export function withSuccess(reputation: WorkerReputation): WorkerReputation {
  return withOutcome({ ...reputation, passes: reputation.passes + 1, failedJobs: [] }, true)
}

export function withPass(reputation: WorkerReputation, app: string, at: number): WorkerReputation {
  return withRightResult(withPasses(reputation, app, passesOf(reputation, app, at) + 1, at))
}

function withRightResult(reputation: WorkerReputation): WorkerReputation {
  return withSuccess({ ...reputation, spareResults: Math.min(MAX_SPARE_RESULTS, (reputation.spareResults ?? 0) + 1) })
}

/**
 * A verified result in a job of the coordinator's owner. Members' apps never carry over, or a member could prove a
 * worker for a hard app with an easy one.
 * @param host the record of the worker's host, whose penalty must not end with an app or version
 */
export function withOwnersPass(
  reputation: WorkerReputation,
  app: string,
  at: number,
  host: WorkerReputation | undefined
): WorkerReputation {
  const passes = passesOf(reputation, app, at) + 1
  const inherits = passes === NEW_APP_CHECKS && !wasCaught(reputation, host, at)
  const others = inherits
    ? Object.keys(reputation.apps).filter(it => it !== app && reputation.apps[it]?.carriesOver)
    : []
  const inherited = Math.max(0, ...others.map(other => passesOf(reputation, other, at)))
  return withRightResult(withPasses(reputation, app, passes + inherited, at, { carriesOver: true }))
}

function wasCaught(
  { caughtAt = -Infinity }: WorkerReputation,
  host: WorkerReputation | undefined,
  now: number
): boolean {
  if (now - caughtAt <= DECAY_MS) return true
  return host !== undefined && Object.keys(host.apps).some(app => hasRecordOf(host, app, now))
}

function withPasses(
  reputation: WorkerReputation,
  app: string,
  passes: number,
  at: number,
  marks: Pick<AppPasses, 'carriesOver'> = {}
): WorkerReputation {
  const latest = Object.entries({ ...reputation.apps, [app]: { passes, at, ...marks } }).sort(
    ([, a], [, b]) => b.at - a.at
  )
  const best = latest
    .splice(REMEMBERED_APPS)
    .sort(([a], [b]) => passesOf(reputation, b, at) - passesOf(reputation, a, at))
    .slice(0, REMEMBERED_BEST_APPS)
  return { ...reputation, apps: Object.fromEntries([...latest, ...best]) }
}

/** The worker has to prove itself for this app again, without the help of other apps or versions. */
export function withoutPasses(reputation: WorkerReputation, app: string, at: number): WorkerReputation {
  const { [app]: _, ...apps } = reputation.apps
  return { ...reputation, apps, caughtAt: at }
}

export function withExclusion(reputation: WorkerReputation, exclusion: Exclusion): WorkerReputation {
  return { ...reputation, exclusions: [...(reputation.exclusions ?? []), exclusion].slice(-REMEMBERED_EXCLUSIONS) }
}

export function withPardon(reputation: WorkerReputation): WorkerReputation {
  const { struckBy: _, alsoBy: __, exclusions: ___, ...rest } = reputation
  return { ...rest, strikes: [], offsetStrikes: 0, failedJobs: [] }
}

const HOST = 'host '

export function hostName(network: string): string {
  return `${HOST}${network}`
}

export function isHostName(name: string): boolean {
  return name.startsWith(HOST)
}

/** Penalizes a host whose key failed an audit, resetting its passes for the app. */
export function withHostPenalty(host: WorkerReputation, app: string, at: number, accuser: string): WorkerReputation {
  // one batch may fail many audits
  const isSameApp = hasRecordOf(host, app, at) && host.struckBy?.user === accuser && strikesInWindow(host, at) > 0
  return withPasses(isSameApp ? host : { ...addStrike(host, at, accuser), apps: host.apps }, app, 0, at)
}

function hasRecordOf(host: WorkerReputation, app: string, now: number): boolean {
  return now - (host.apps[app]?.at ?? -Infinity) <= DECAY_MS
}

/**
 * True if a host's penalty covers this app. Like a ban, it covers all apps only after two accuse it, since one may be
 * faulty. Two apps of one member cover all of theirs, and two versions of an owner's app cover that app; otherwise
 * each would be a fresh start.
 * @param accuser of the job in question
 */
export function isPenalizedFor(host: WorkerReputation, app: string, now: number, accuser?: string): boolean {
  return hasRecordOf(host, app, now) || isBanned(host, now, accuser)
}

/**
 * Cap on the passes of any key at a host. Between penalties an attacker lands up to one wrong result per four passes,
 * and finished jobs keep them. So after a penalty, twenty results earn one pass.
 */
export function maxPassesAt(host: WorkerReputation | undefined, app: string, now: number, accuser?: string): number {
  if (host === undefined || !isPenalizedFor(host, app, now, accuser)) return Infinity
  return Math.floor(passesOf(host, app, now) / RESULTS_PER_PASS)
}

const OWNERS_APP = 'app '

/**
 * Identifies who accuses a worker: the member, whose apps may be malicious, or the owner's app, which may be flaky or
 * have a faulty checker. All versions of an app are one accuser.
 */
export function accuserOf({ user, app }: { readonly user: string; readonly app: string }, owner: string): string {
  return user === owner ? `${OWNERS_APP}${app}` : user
}

/**
 * Records a strike. If it would ban the worker, spare right results offset it; its other consequences remain.
 * @param accuser undefined for the coordinator itself. Repeat accusations do not affect other accusers' jobs
 */
export function withStrike(reputation: WorkerReputation, at: number, accuser?: string): WorkerReputation {
  const { spareResults = 0 } = reputation
  const offsetStrikes = offsetStrikesOf(reputation, at)
  const struck = { ...addStrike(reputation, at, accuser), offsetStrikes }
  if (spareResults < RESULTS_PER_STRIKE || !isBanned(struck, at, accuser)) return struck
  return { ...struck, offsetStrikes: offsetStrikes + 1, spareResults: spareResults - RESULTS_PER_STRIKE }
}

/** An offset expires with the strikes. */
function offsetStrikesOf(reputation: WorkerReputation, now: number): number {
  const { offsetStrikes = 0, struckBy, alsoBy = [] } = reputation
  const strikes = offsetStrikes === 0 ? 0 : strikesInWindow(reputation, now)
  if (strikes === 0) return 0
  return Math.min(offsetStrikes, Math.max(strikes, struckBy?.times ?? 0, ...alsoBy.map(({ times }) => times)))
}

function addStrike(reputation: WorkerReputation, at: number, accuser?: string): WorkerReputation {
  const { struckBy, alsoBy = [], ...rest } = reputation
  const strikes = reputation.strikes.filter(time => time > at - STRIKE_WINDOW_MS)
  const times = strikes.length === 0 ? 0 : timesStruckBy(reputation, accuser)
  const by = accuser === undefined ? {} : { struckBy: { user: accuser, times: times + 1 } }
  // members share one strike, or two could ban every worker for all users. Hosts are only audited more, not banned
  const areMembers = isMember(accuser) && isMember(struckBy?.user) && !isHostName(reputation.peer)
  if (struckBy === undefined || strikes.length === 0 || (times === 0 && !areMembers))
    return withOutcome({ ...rest, ...by, passes: 0, apps: {}, strikes: [...strikes, at] }, false)
  const others = [...alsoBy, struckBy].filter(({ user }) => user !== accuser).slice(-REMEMBERED_MEMBERS)
  const unproven = times === 0 ? { passes: 0, apps: {} } : {}
  return withOutcome({ ...rest, ...by, ...unproven, ...(others.length === 0 ? {} : { alsoBy: others }) }, false)
}

function isMember(accuser: string | undefined): boolean {
  return accuser !== undefined && !accuser.startsWith(OWNERS_APP)
}

function timesStruckBy({ struckBy, alsoBy = [] }: WorkerReputation, accuser: string | undefined): number {
  return [struckBy, ...alsoBy].find(by => by?.user === accuser)?.times ?? 0
}

/** An attempt that ended by the node's own fault: no strike, but it counts against its success rate and its circuit. */
export function withNodeFailure(reputation: WorkerReputation, jobId: string, at: number): WorkerReputation {
  const failedJobs = reputation.failedJobs.includes(jobId)
    ? reputation.failedJobs
    : [...reputation.failedJobs, jobId].slice(-CIRCUIT_JOBS)
  return withOutcome({ ...reputation, failedJobs, nodeFailedAt: at }, false)
}

export function strikesInWindow(reputation: WorkerReputation, now: number): number {
  return reputation.strikes.filter(time => time > now - STRIKE_WINDOW_MS).length
}

/** True while a strike applies to this user's jobs. Other members' accusations do not. */
export function isStruckFor(reputation: WorkerReputation, now: number, user: string): boolean {
  const strikes = strikesInWindow(reputation, now)
  return strikes > 1 || (strikes === 1 && (!isMember(reputation.struckBy?.user) || timesStruckBy(reputation, user) > 0))
}

/** @param accuser include bans scoped to this accuser; omit for global bans only */
export function isBanned(reputation: WorkerReputation, now: number, accuser?: string): boolean {
  const strikes = strikesInWindow(reputation, now)
  const toBan = STRIKES_TO_BAN + offsetStrikesOf(reputation, now)
  return strikes >= toBan || (strikes > 0 && timesStruckBy(reputation, accuser) >= toBan)
}

/** A worker's current bans, each with its scope in words and its end. */
export function bansOf(
  reputation: WorkerReputation,
  now: number
): readonly { scope: string; until: number; strikes: number }[] {
  const { strikes, struckBy, alsoBy = [] } = reputation
  const toBan = STRIKES_TO_BAN + offsetStrikesOf(reputation, now)
  const expiryOf = (fromEnd: number): number => (strikes.at(-fromEnd) ?? 0) + STRIKE_WINDOW_MS
  if (isBanned(reputation, now))
    return [{ scope: ALL_JOBS, until: expiryOf(toBan), strikes: strikesInWindow(reputation, now) }]
  return [...alsoBy, ...(struckBy === undefined ? [] : [struckBy])]
    .filter(({ user }) => isBanned(reputation, now, user))
    .map(({ user, times }) => ({
      scope: isMember(user) ? "one member's jobs" : `the ${user}`,
      until: expiryOf(1),
      strikes: times
    }))
}

/** Circuit breaker state. closed: healthy. open: no leases. half-open: one probe lease at a time. */
export function circuitOf(reputation: WorkerReputation, now: number): 'closed' | 'open' | 'half-open' {
  if (reputation.failedJobs.length < CIRCUIT_JOBS) return 'closed'
  return now < circuitReopensAt(reputation) ? 'open' : 'half-open'
}

/** When a worker whose circuit is open is tried again, milliseconds. */
export function circuitReopensAt(reputation: WorkerReputation): number {
  return (reputation.nodeFailedAt ?? 0) + CIRCUIT_OPEN_MS
}

/** Laplace estimate of the chance that an attempt fails: `1 − (successes+1)/(attempts+2)` over the last 200. */
export function failureChance(reputation: WorkerReputation): number {
  return 1 - (reputation.successes + 1) / (reputation.attempts + 2)
}

function withOutcome(reputation: WorkerReputation, success: boolean): WorkerReputation {
  const fade = reputation.attempts >= REMEMBERED_ATTEMPTS ? 1 - 1 / REMEMBERED_ATTEMPTS : 1
  return {
    ...reputation,
    attempts: reputation.attempts * fade + 1,
    successes: reputation.successes * fade + (success ? 1 : 0)
  }
}

/** Decides how a worker's chunks are checked; see `reputationLevel`. */
export type ReputationLevel = 'trusted' | 'established' | 'probation' | 'banned'

/** Assumed share of malicious workers among untrusted ones (F0). */
export const BAD_SHARE = 0.2
/** Maximum replicas of a chunk. Beyond that a reference run decides, or the chunk fails. */
export const MAX_REPLICAS = 7
export const MIN_AUDIT_RATE = 0.05
export const MAX_AUDIT_RATE = 0.25
/** Share of a job that workers on probation may have once half of the pool is established. */
export const UNPROVEN_SHARE = 0.1

/** Parameters derived from a job's confidence. */
export interface Policy {
  /** largest share of wrong results that the job accepts */
  readonly epsilon: number
  /** passes after which a worker's chunks run unreplicated: `K1 = ceil(F0 / ε)` */
  readonly establishedAfter: number
}

/** Percent. Without `--confidence`, votes must be this credible, and a sampled checker aims at it. */
export const BASE_CONFIDENCE = 99

/** @param confidence percent */
export function policyOf(confidence = BASE_CONFIDENCE): Policy {
  const epsilon = Math.max(1e-6, 1 - confidence / 100)
  return { epsilon, establishedAfter: Math.ceil(BAD_SHARE / epsilon - 1e-9) }
}

/**
 * | level | who | how its chunks run |
 * |---|---|---|
 * | trusted | named by the coordinator's owner | once |
 * | established | enough passes for this app | twice; under sampling once, in batches of which some are audited |
 * | probation | everyone else | with others, until they are credible together |
 * | banned | two strikes that are not offset | not at all |
 */
export function reputationLevel(
  reputation: WorkerReputation,
  passes: number,
  policy: Policy,
  now: number,
  trusted: boolean
): ReputationLevel {
  if (trusted) return 'trusted'
  if (isBanned(reputation, now)) return 'banned'
  return passes >= policy.establishedAfter ? 'established' : 'probation'
}

/** Chance that a worker's unaudited result is wrong: `F0 / k` after k passes (Sarmenta 2001). */
export function badChance(passes: number): number {
  return BAD_SHARE / Math.max(1, passes)
}

/** Share of an established worker's results that is audited: `clamp(0.25·K1/k, 0.05, 0.25)` after k passes. */
export function auditRate(passes: number, policy: Policy): number {
  const rate = (MAX_AUDIT_RATE * policy.establishedAfter) / Math.max(1, passes)
  return Math.min(MAX_AUDIT_RATE, Math.max(MIN_AUDIT_RATE, rate))
}

/**
 * The key under which workers earn reputation for an app. It is content-based, or a submitter could build reputation
 * for a hard app with an easy one of the same name.
 * @param imageDigest of the container image, if any
 * @param config the job's own comparison settings
 */
export function appClass(
  { manifest, files }: Pick<Block, 'manifest' | 'files'>,
  imageDigest?: string,
  { tolerance = 0, compare, determinism, check }: ComparedSpec['config'] = {}
): string {
  const content = [...files]
    .sort((a, b) => comparePaths(a.path, b.path))
    .map(({ path, size, sha256 }) => [path, size, sha256])
  // include the checker: one that accepts everything would give free reputation
  const checker = resultCheckerOf(manifest)
  const checking = checker === undefined ? [] : [manifest.determinism, checker]
  const rules = usesBuiltinComparator(manifest) ? [manifest.compare ?? {}] : []
  const checked = checkedFilesOf({ app: { manifest }, config: { check } })
  const own = [tolerance === 0 ? undefined : tolerance, compare, determinism, checked].filter(it => it !== undefined)
  const comparing = [...rules, ...own]
  const hash = createSha256()
    .update('nightshift/app-class/1\0')
    .update(
      JSON.stringify([manifest.platform, manifest.entrypoint, imageDigest ?? '', content, ...checking, ...comparing])
    )
    .digest('hex')
  // the name is for readability
  return `${manifest.name}:${hash.slice(0, 32)}`
}
